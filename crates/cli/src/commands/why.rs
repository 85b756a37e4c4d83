//! `millpond why`: explains what needs attention, why a queue or group is not delivering, or what became of one
//! message, and suggests a fix. Advice never says only to send a message, or to do nothing, when work was lost or is
//! failing.

pub(super) mod advice;
mod app;
mod attention;
pub(super) mod findings;
mod holder;
mod limits;
mod missing;
mod related;
mod workflows;

use clap::builder::Resettable;
use clap::{ArgGroup, Args};
use millpond_client::app::AppQueue;
use millpond_client::diagnosis::{
    AttemptOutcome, Diagnosis, LastFailure, Loss, MessageDiagnosis, MessageReason,
};
use millpond_client::inspect::MessageDetail;
use millpond_client::overview::{Attention, OverviewItem};
use millpond_client::{Client, DeadLetterQuery, Error, ErrorCode, Why as Reason};
use serde::Serialize;

use super::job::id::is_uuid;
use super::job::state;
use super::reader::{GroupArguments, Reader};
use super::{Common, attempts, kind, subscription};
use crate::exit::{Exit, Failure, Outcome};
use crate::output::{DAMAGED_TYPE, count_of, notice, safe};

/// How many dead letters are checked for damage. Their payloads are read too.
const DAMAGE_SAMPLE: u32 = 20;

#[derive(Debug, Args)]
// Released scripts may pass --group with a queue, which gets a warning instead of an error.
#[command(
    group(ArgGroup::new("subject").args(["queue", "topic"]).multiple(true)),
    mut_arg("group", |group| group.requires(Resettable::<clap::Id>::Reset).requires("subject")),
)]
pub(crate) struct Why {
    /// ID or full name of the queue, or only the ID of a job or message; omit with --topic [default: every queue and group that needs attention]
    queue: Option<String>,

    /// ID of one message, or UUID of one job, to explain
    message: Option<String>,

    #[command(flatten)]
    group: GroupArguments,

    #[command(flatten)]
    common: Common,
}

#[derive(Serialize)]
#[serde(untagged)]
enum Subject<'a> {
    Queue { queue: &'a str },
    Group { topic: &'a str, group: &'a str },
}

#[derive(Serialize)]
struct Answer<'a> {
    #[serde(flatten)]
    subject: Subject<'a>,
    #[serde(flatten)]
    why: &'a Reason,
    advice: String,
    notes: &'a [String],
    losses: &'a [Loss],
    #[serde(skip_serializing_if = "Option::is_none")]
    last_failure: Option<&'a LastFailure>,
    #[serde(skip_serializing_if = "Option::is_none")]
    app: Option<&'a AppQueue>,
    #[serde(skip_serializing_if = "Option::is_none")]
    urgent: Option<&'a [Attention]>,
    #[serde(skip_serializing_if = "Option::is_none")]
    attention: Option<&'a [Attention]>,
}

#[derive(Serialize)]
struct MessageAnswer<'a> {
    #[serde(flatten)]
    found: &'a MessageDiagnosis,
    advice: &'a str,
}

/// The information that the other APIs add to a diagnosis.
#[derive(Default)]
struct Context {
    /// The advice for the reason.
    advice: String,
    /// Where missing messages may be. The reason omits this because none of it blocks delivery.
    pointers: Vec<String>,
    app: Option<AppQueue>,
}

impl Why {
    pub(crate) async fn run(&self) -> Outcome {
        let (reader, message) = self.group.with_message(self.queue.as_deref(), self.message.as_deref())?;
        let client = self.common.client()?;
        if self.queue.is_none() && !self.group.is_given() {
            return self.explain_all(&client).await;
        }
        if let Some(id) = message {
            return self.explain_message(&client, &reader, id).await;
        }
        let found = examine(&client, &reader).await;
        // A queue can be named like a job or message, and then takes precedence.
        if let (Reader::Queue(id), Err(error)) = (&reader, &found)
            && matches!(error.code(), Some(ErrorCode::QueueNotFound | ErrorCode::CredentialScope))
            && let Some(queue) = holder::queue_of(&client, id).await?
        {
            return self.explain_message(&client, &Reader::Queue(queue), id).await;
        }
        let (diagnosis, context) = found.map_err(|error| cannot_diagnose(&reader, &error))?;
        self.explain(&reader, &diagnosis, context, None)
    }

    async fn explain_all(&self, client: &Client) -> Outcome {
        let found = attention::find(client).await;
        let found = found.map_err(|error| Failure::call("list what needs attention", &error))?;
        for item in &found.items {
            let reader = attention::reader(item);
            match examine(client, &reader).await {
                Ok((diagnosis, context)) => {
                    self.explain(&reader, &diagnosis, context, Some(item))?;
                }
                // It has been deleted meanwhile.
                Err(Error::Refused(problem)) if problem.status == 404 => {}
                Err(error) => return Err(cannot_diagnose(&reader, &error)),
            }
        }
        let deferred = attention::deferred_sends(client).await;
        for line in &deferred {
            if self.common.format.json {
                notice(line)
            } else {
                self.common.format.show(line, || line.clone())?;
            }
        }
        if !found.is_complete {
            notice("more may need attention; search for them in the dashboard, or name a queue");
        } else if found.items.is_empty() && deferred.is_empty() && !self.common.format.json {
            notice("no queue or group needs attention");
        }
        Ok(Exit::Done)
    }

    /// Prints a diagnosis. `listed` is the overview's item, if the user named no queue.
    fn explain(
        &self,
        reader: &Reader,
        diagnosis: &Diagnosis,
        context: Context,
        listed: Option<&OverviewItem>,
    ) -> Outcome {
        let Context { mut advice, pointers, app } = context;
        let Diagnosis { why, notes, losses, last_failure, .. } = diagnosis;
        if why.reason == "no_consumer" && findings::is_dead_letter_queue(diagnosis) {
            advice = advice::on_dead_letter_queue(reader, &advice);
        }
        let on_evidence =
            advice::on_evidence(reader, diagnosis, app.as_ref().is_some_and(|own| own.consumer.is_some()));
        let is_superseded = match why.reason.as_str() {
            "empty" | "delivering" => !on_evidence.is_empty(),
            "all_leased" => findings::lacks_acks(diagnosis),
            _ => false,
        };
        if is_superseded {
            advice.clear();
        }
        let called = reader.called();
        let first = match app.as_ref().and_then(app::reason) {
            Some(reason) => format!("{called}: {reason}"),
            None => advice::compose(&called, why, &advice),
        };
        let rest =
            notes.iter().chain(&on_evidence).chain(&pointers).map(|line| format!("{called}: {}", safe(line)));
        let heading = listed.map(|item| format!("{called}: {}", attention::heading(item)));
        let text = heading.into_iter().chain([safe(&first)]).chain(rest).collect::<Vec<_>>().join("\n");
        let answer = Answer {
            subject: match reader {
                Reader::Group { topic, group, .. } => Subject::Group { topic, group },
                Reader::Queue(queue) => Subject::Queue { queue },
            },
            why,
            advice: if is_superseded { on_evidence.join("; ") } else { advice },
            notes,
            losses,
            last_failure: last_failure.as_ref(),
            app: app.as_ref(),
            urgent: listed.map(|item| item.urgent.as_slice()),
            attention: listed.map(|item| item.attention.as_slice()),
        };
        self.common.format.show(&answer, || text)?;
        Ok(Exit::Done)
    }

    async fn explain_message(&self, client: &Client, reader: &Reader, id: &str) -> Outcome {
        let found = match reader {
            Reader::Queue(queue) if is_uuid(id) => client.jobs().diagnose(queue, id).await,
            _ => client.diagnose_message(reader.source(), id).await,
        };
        let found =
            found.map_err(|error| Failure::call(&format!("diagnose {id} in {}", reader.titled()), &error))?;
        // The server refuses a replay while a dead-letter queue is set.
        let can_replay =
            found.reason == MessageReason::Dead && reader.dead_letter_queue(client).await.is_none();
        let on_job = match limits::on_job(&client.jobs(), &reader.words(), &found).await {
            Some(advice) => Some(advice),
            None => related::advice(&client.jobs(), &reader.words(), &found).await,
        };
        let mut advice = on_job.unwrap_or_else(|| advice::on_message(reader, &found, can_replay));
        if findings::mentions_missing_ack(&found.sentence) {
            advice = advice::on_missing_ack(&advice);
        }
        self.common.format.show(&MessageAnswer { found: &found, advice: &advice }, || {
            let text = attempts::append(safe(&found.sentence), &found.attempts);
            if advice.is_empty() { text } else { format!("{text}\nwhat to do: {}", safe(&advice)) }
        })?;
        Ok(Exit::Done)
    }
}

async fn examine(client: &Client, reader: &Reader) -> Result<(Diagnosis, Context), Error> {
    let mut diagnosis = client.diagnose(reader.source()).await?;
    let context = match job_context(client, reader, &mut diagnosis).await? {
        Some(context) => context,
        None => message_context(client, reader, &diagnosis).await,
    };
    Ok((diagnosis, context))
}

fn cannot_diagnose(reader: &Reader, error: &Error) -> Failure {
    let subject = match reader {
        Reader::Queue(name) if holder::is_id(name) => name.clone(),
        _ => reader.titled(),
    };
    Failure::call(&format!("diagnose {subject}"), error)
}

/// Returns the context of a job queue, and replaces `why` with the job API's, which accounts for keys, groups and
/// flows. Returns `None` for anything else.
async fn job_context(
    client: &Client,
    reader: &Reader,
    diagnosis: &mut Diagnosis,
) -> Result<Option<Context>, Error> {
    let Reader::Queue(queue) = reader else { return Ok(None) };
    let Some(found) = kind::unless_refused(client.jobs().get_queue(queue).await)? else { return Ok(None) };
    let failed_count = state::retriable_count(&found.status);
    let advice = advice::on_status(queue, &found);
    let mut context = Context { advice, pointers: limits::pointers(queue, &found, diagnosis), app: None };
    diagnosis.why = found.status.why;
    let why = &diagnosis.why;
    if why.reason == "worker_missing"
        && let Some(advice) = missing::on_queue(client, queue).await
    {
        context.advice = advice;
    }
    if failed_count > 0 && why.reason != "all_dead" {
        let count = count_of(failed_count, "failed job");
        context.pointers.push(format!("{count}: `millpond job list {queue} --state failed`"));
    }
    Ok(Some(context))
}

/// Returns the context of a plain queue or a group. The diagnosis stands without the parts that an older server or
/// a restricted key cannot supply.
async fn message_context(client: &Client, reader: &Reader, diagnosis: &Diagnosis) -> Context {
    let reason = diagnosis.why.reason.as_str();
    let mut context = Context { advice: advice::advice(reader, &diagnosis.why), ..Context::default() };
    if let Reader::Queue(queue) = reader {
        context.app = client.app().queue(queue).await.unwrap_or_default();
        context.pointers.extend(context.app.iter().flat_map(|declared| app::notes(queue, declared)));
    }
    let dead = reader.counts(client).await.map_or(0, |counts| counts.dead);
    if dead > 0 && reason != "all_dead" {
        context.pointers.push(format!(
            "{}: `millpond dead list {}`",
            count_of(dead, "dead letter"),
            reader.words()
        ));
    }
    match if dead > 0 { count_damaged(client, reader).await } else { 0 } {
        0 => {}
        damaged if damaged == dead && reason == "all_dead" => context.advice = advice::on_damage(reader),
        _ => context.pointers.push(format!("some dead letters are damaged; {}", advice::on_damage(reader))),
    }
    if reason == "empty"
        && diagnosis.losses.iter().all(|loss| loss.queue.is_none())
        && let Some(other) = reader.dead_letter_queue(client).await
    {
        context.pointers.push(format!("failed messages move to the queue {other}: `millpond peek {other}`"));
    }
    if let Reader::Queue(queue) = reader {
        context.pointers.extend(paused_subscriptions(client, queue).await.unwrap_or_default());
    }
    context
}

/// Returns how many of the oldest dead letters are damaged.
async fn count_damaged(client: &Client, reader: &Reader) -> u64 {
    let query = DeadLetterQuery { page_size: Some(DAMAGE_SAMPLE), ..DeadLetterQuery::default() };
    let Ok(page) = client.inspect_dead_letters(reader.source(), &query).await else { return 0 };
    let is_damaged = |detail: &&MessageDetail| {
        detail.message.event.kind == DAMAGED_TYPE
            || detail.attempts.last().is_some_and(|last| last.outcome == AttemptOutcome::Damaged)
    };
    page.messages.iter().filter(is_damaged).count() as u64
}

async fn paused_subscriptions(client: &Client, queue: &str) -> Option<Vec<String>> {
    let name = client.get_queue(queue).await.ok()?.name;
    let all = subscription::all(client).await.ok()?;
    let paused =
        all.iter().filter(|own| own.spec.paused == Some(true) && own.spec.queue.as_ref() == Some(&name));
    let notes = paused.map(|own| {
        let id = own.id();
        format!(
            "subscription {id} is paused and skips events: `millpond subscription update {id} --paused false`"
        )
    });
    Some(notes.collect())
}
