//! Recomputes every job entry, and which jobs are listed as ready or deferred, without the core's code, and compares them
//! with the store. Computing the unique entries also checks each policy.

use std::collections::{BTreeMap, BTreeSet};

use millpond_rules::id::QueueNumber;
use millpond_rules::job::{
    Aside, GroupCounts, JobId, JobRef, JobState, JobValue, Policy, Resumption, StepKind,
};
use millpond_rules::record::Record;

use super::rates;
use super::stored::{Job, Stored};
use super::tenants::group_counts;
use crate::auditor::{Breach, Verdict, demand};

#[derive(Default)]
struct Expected(BTreeMap<String, JobValue>);

fn key(job: &Job, rest: impl std::fmt::Display) -> String {
    format!("{:08x}/{rest}", job.delivery.queue.0)
}

/// Returns the key of an entry that ends with the job's order.
fn ordered(job: &Job, rest: impl std::fmt::Display) -> String {
    key(job, format_args!("{rest}{:012x}", job.order().0))
}

pub(super) fn lane(job: &Job) -> Option<String> {
    let group = job.row.group.as_ref();
    let key = match job.policy {
        Policy::KeyStrictFifo => return Some(format!("lane/{}\u{1}", job.key())),
        _ if matches!(job.aside(), Some(Aside::Cost(_))) => return None,
        Policy::Singleton | Policy::Stately => job.key(),
        _ if job.is_fair || job.row.needs_current_worker() || job.row.behind || job.aside().is_some() => "",
        _ if job.row.waits_for_key || job.row.workflow().is_some() || job.row.is_repaired() => "",
        _ => group.map(|_| "")?,
    };
    let (id, tier) = group.map_or(("", ""), |group| (&group.id, group.tier.as_deref().unwrap_or_default()));
    let failed = if job.row.needs_current_worker() { "/failed" } else { "" };
    let repaired = if job.row.is_repaired() { "/repaired" } else { "" };
    let resumed = if job.row.resumption == Some(Resumption::Apart) { "/resumed" } else { "" };
    let behind = if job.row.behind { "/behind" } else { "" };
    let waits = if job.row.waits_for_key { "/waits" } else { "" };
    let workflow = job.row.workflow().map(|own| format!("/{}/{}", own.version, own.name)).unwrap_or_default();
    Some(format!(
        "lane/{key}\u{1}{id}\u{1}{tier}\u{1}{}{failed}{repaired}{resumed}{behind}{waits}{workflow}\u{1}",
        job.delivery.priority
    ))
}

pub(super) fn is_parked(job: &Job, stored: &Stored) -> bool {
    job.group().zip(lane(job)).is_some_and(|(group, lane)| {
        let mark = key(job, format_args!("parked/{group}\u{1}{}", &lane["lane/".len()..lane.len() - 1]));
        stored.entries.contains_key(&*mark)
    })
}

/// Returns the prefix of the entry of a job that a limit or a hold keeps out of the ready index.
fn aside(job: &Job) -> Option<String> {
    match job.aside()? {
        Aside::Cost(cost) => Some(format!("aside/cost/{cost:016x}/")),
        Aside::Hold => Some(format!("aside/group/hold/{}\u{1}", job.group()?)),
        Aside::Place | Aside::Room => Some(format!("aside/group/room/{}\u{1}", job.group()?)),
        Aside::Ungrouped => None,
    }
}

fn place_in_lane(job: &Job) -> u64 {
    match job.policy {
        Policy::KeyStrictFifo => job.order().0,
        _ if job.keeps_key() => 0,
        _ => job.place().0,
    }
}

/// Returns the classes that allow only one job per key.
fn classes(job: &Job) -> Vec<String> {
    let (state, policy) = (job.state(), job.policy);
    let by_state = match policy {
        Policy::Short => state == JobState::Created,
        Policy::Singleton => state == JobState::Active,
        Policy::Stately => state <= JobState::Active,
        Policy::KeyStrictFifo => state == JobState::Failed && job.holds_key(),
        _ => false,
    };
    let holds = policy == Policy::Exclusive && state <= JobState::Active
        || policy == Policy::KeyStrictFifo && job.holds_key();
    let window = job.row.throttled_at.filter(|_| state != JobState::Cancelled);
    // A child that needs its own result waits without a place, but never runs without one.
    let has_place = !job.row.waits_for_key || state == JobState::Active;
    let task = job.row.throttled_task.as_ref().map(|task| format!(":{task}")).unwrap_or_default();
    let classes = [
        (by_state && has_place).then(|| state.word().to_owned()),
        job.keeps_key().then(|| "active".to_owned()),
        (holds && has_place).then(|| "holder".to_owned()),
        window.map(|at| format!("{}{task}", at.as_millis())),
    ];
    classes.into_iter().flatten().collect()
}

impl Expected {
    fn index(&mut self, key: String, job: &Job) -> Verdict {
        let own =
            JobRef { order: job.order(), delivery: job.delivery.sequence, priority: job.delivery.priority };
        demand!(!self.0.contains_key(&key), "two jobs share the unique key {key:?}, among them {job:?}");
        self.0.insert(key, JobValue::Ref(own));
        Ok(())
    }

    fn count(&mut self, key: String) {
        if let JobValue::Count(count) = self.0.entry(key).or_insert(JobValue::Count(0)) {
            *count += 1;
        }
    }

    fn count_in_group(&mut self, job: &Job, stored: &Stored) {
        let is_queued = job.state().is_queued() && job.order() < stored.queues[&job.queue].groups_counted_to;
        let Some(group) = job.group().filter(|_| is_queued || job.lease().is_some()) else { return };
        let entry = self.0.entry(key(job, format_args!("active/{group}")));
        if let JobValue::Group(counts) = entry.or_insert(JobValue::Group(GroupCounts::default())) {
            counts.queued += u64::from(is_queued);
            counts.ready += u64::from(job.is_ready());
            counts.active += u64::from(!is_queued);
        }
    }

    fn add(&mut self, job: &Job, stored: &Stored) -> Verdict {
        let state = job.state();
        let mut is_listed = false;
        for class in classes(job) {
            self.index(key(job, format_args!("unique/{class}/{}", job.key())), job)?;
        }
        if let Some((own, until)) = job.dedup() {
            let own = own.replace('%', "%25;").replace('\u{1}', "%1;");
            self.index(ordered(job, format_args!("dedup/{own}\u{1}{:016x}/", until.as_millis())), job)?;
        }
        if job.row.debounced && state != JobState::Cancelled {
            let kind = if state <= JobState::Active { "debounce" } else { "debounced" };
            self.index(ordered(job, format_args!("{kind}/{}\u{1}", job.key())), job)?;
        }
        if job.row.unblocked_at.is_some() && state.is_queued() {
            self.index(ordered(job, format_args!("unblocked/{}\u{1}", job.key())), job)?;
        }
        if job.row.waits_for_key && job.policy == Policy::Exclusive && !job.row.detached && state.is_queued()
        {
            self.index(ordered(job, "waiters/\u{1}"), job)?;
        }
        if job.row.report_bytes > 0 {
            let report = stored.entries.get(&*ordered(job, "report/"));
            demand!(matches!(report, Some(JobValue::Report(_))), "{job:?} has the report {report:?}");
            self.0.extend(report.map(|report| (ordered(job, "report/"), report.clone())));
        }
        if let Some(flow) = job.row.flow.as_ref().filter(|_| job.row.source.is_none()) {
            self.index(ordered(job, format_args!("flow/{}/", flow.id)), job)?;
        }
        if let Some(first) =
            job.row.sent_as.as_ref().filter(|_| job.row.source.is_none() && job.row.redriven_as().is_none())
        {
            self.index(ordered(job, format_args!("heir/{}/{}/", first.queue, first.id)), job)?;
        }
        if job.row.key.is_some() || job.policy == Policy::KeyStrictFifo {
            let kind = if state.is_queued() { "queued" } else { "started" };
            self.index(ordered(job, format_args!("{kind}/{}\u{1}", job.key())), job)?;
        }
        if state.is_queued() && job.row.pending_parents > 0 {
            demand!(!job.is_ready(), "a job is ready before its parents have completed: {job:?}");
            self.count(key(job, "blocked/"));
            if job.row.failed_parents > 0 {
                self.index(ordered(job, "stuck/"), job)?;
            }
        } else if job.is_ready() {
            if let Some(workflow) = job.row.workflow() {
                self.count(key(job, format_args!("workflow/{:08x}/{}", workflow.version, workflow.name)));
            }
            is_listed = !job.row.detached && self.add_ready(job, stored)?;
        } else if state.is_queued() {
            is_listed = true;
        } else if job.row.redriven_as().is_some() {
            self.count(key(job, "redriven/"));
        }
        self.count_in_group(job, stored);
        self.add_waits(job)?;
        demand!(job.delivery.listed == is_listed, "listed should be {is_listed}: {job:?}");
        let source_bytes = job.row.source.as_ref().map_or(0, |source| source.output_bytes);
        for (kind, bytes) in [("output/", job.row.output_bytes), ("source/", source_bytes)] {
            let Some(key) = (bytes > 0).then(|| ordered(job, kind)) else { continue };
            let text = stored.entries.get(&*key);
            let fits = matches!(text, Some(JobValue::Text(text)) if text.len() as u64 == bytes);
            demand!(fits, "{key} should have {bytes} bytes, but is {text:?}");
            self.0.extend(text.map(|text| (key, text.clone())));
        }
        Ok(())
    }

    fn add_waits(&mut self, job: &Job) -> Verdict {
        let awaited = job.row.suspension(&job.delivery);
        if awaited.is_some_and(|step| matches!(step.kind, StepKind::Call | StepKind::Wait)) {
            self.count(key(job, "waiting/"));
        }
        if let Some(workflow) = job.row.workflow().filter(|_| job.state().is_queued()) {
            let version = format!("{:08x}/{}", workflow.version, workflow.name);
            let steps = job.row.listed_step_count();
            let name = awaited.map_or("", |step| &step.name);
            self.count(key(job, format_args!("position_count/{version}")));
            self.index(
                ordered(job, format_args!("position/{version}\u{1}{steps:04x}\u{1}{name}\u{1}")),
                job,
            )?;
        }
        job.row
            .wait_lists
            .iter()
            .try_for_each(|list| self.index(ordered(job, format_args!("awaited/{:012x}/", list.0)), job))
    }

    /// Adds a due job, and returns whether a fetch considers it. Jobs are added by place, so the first of a lane is its
    /// head, unless a FIFO key is held.
    fn add_ready(&mut self, job: &Job, stored: &Stored) -> Result<bool, Breach> {
        let mut is_head = true;
        if let Some(lane) = lane(job) {
            let prefix = key(job, &lane);
            is_head = self.0.range(prefix.clone()..).next().is_none_or(|(key, _)| !key.starts_with(&prefix));
            is_head &= !is_parked(job, stored);
            self.index(format!("{prefix}{:012x}", place_in_lane(job)), job)?;
        }
        if job.policy == Policy::KeyStrictFifo {
            is_head = job.holds_key() || is_head && !stored.sharing_key(job).any(Job::holds_key);
        }
        if let Some(prefix) = aside(job) {
            is_head = false;
            self.index(ordered(job, prefix), job)?;
        }
        if job.row.resumption == Some(Resumption::Apart) {
            self.count(key(job, "resumed_count/"));
            if is_head {
                let rank = i32::MAX.abs_diff(job.delivery.priority);
                let turn = job.delivery.turn.unwrap_or(job.order()).0;
                self.index(ordered(job, format_args!("resumed/{rank:08x}/{turn:016x}/")), job)?;
            }
        }
        Ok(is_head)
    }
}

pub(super) fn check(stored: &Stored) -> Verdict {
    let mut held = BTreeSet::new();
    for job in stored.jobs.values() {
        let Some((key, _)) = job.dedup().filter(|(_, until)| *until > stored.now()) else { continue };
        demand!(held.insert((&job.queue, key)), "two jobs hold the deduplication key of {job:?}");
    }
    let mut expected = Expected::default();
    let mut jobs: Vec<_> = stored.jobs.values().collect();
    jobs.sort_by_key(|job| place_in_lane(job));
    jobs.into_iter().try_for_each(|job| expected.add(job, stored))?;
    check_turns(stored)?;
    let ids: BTreeSet<_> = stored.jobs.values().map(|job| (job.delivery.queue, job.row.id)).collect();
    demand!(ids.len() == stored.jobs.len(), "two jobs of a queue share an ID: {:?}", stored.jobs);
    crate::invariants::check_histories(&stored.dump)?;
    let mirrors = [
        check_mirrors(stored, "/awaited/")?,
        check_mirrors(stored, "/flow/")?,
        check_mirrors(stored, "/heir/")?,
    ];
    for (key, value) in &stored.entries {
        if matches!(value, JobValue::Batch(_) | JobValue::History(_))
            || mirrors.iter().any(|prefix| key.starts_with(prefix))
        {
            continue;
        }
        let queue = QueueNumber(u32::from_str_radix(&key[..8], 16).unwrap_or(u32::MAX));
        let kind = key.split('/').nth(1).unwrap_or_default();
        if queue == QueueNumber::NONE && ["awaiting", "call", "chore", "limit", "outcome"].contains(&kind) {
            continue;
        }
        if stored.name_of(queue).is_none() {
            let is_owed = stored.dump.records.contains(&Record::DeletedQueue(queue));
            demand!(is_owed, "{key:?} belongs to a deleted queue and will never be removed");
        } else if let JobValue::Edge(other, id) = value {
            if kind != "batch" {
                check_edge(stored, &ids, key, queue, (*other, *id))?;
            }
        } else if !matches!(
            value,
            JobValue::Forward(_) | JobValue::Page(_) | JobValue::Sample(_) | JobValue::Sources(_)
        ) && ![
            "called",
            "held",
            "hold_ends",
            "journal",
            "skipped",
            "source_journal",
            "step_index",
            "task",
            "unscheduled",
        ]
        .contains(&kind)
            && !rates::KINDS.contains(&kind)
        {
            let value = if kind == "active" { &JobValue::Group(group_counts(value)) } else { value };
            let wanted = expected.0.remove(&**key);
            demand!(wanted.as_ref() == Some(value), "{key:?} is {value:?}, but should be {wanted:?}");
        }
    }
    demand!(expected.0.is_empty(), "entries are missing: {:?}", expected.0);
    let orphan = stored.schedules.values().find(|row| !stored.queues.contains_key(&*row.queue));
    demand!(orphan.is_none(), "a schedule has no queue: {orphan:?}");
    Ok(())
}

/// Checks that jobs in the ready index have a turn there: their own, or in a fair queue one that no other lane has. The
/// only other job with a turn is a fair lane's head that waits for a named limit.
fn check_turns(stored: &Stored) -> Verdict {
    let mut taken = BTreeSet::new();
    for job in stored.jobs.values() {
        let is_right = match job.delivery.turn {
            turn @ Some(_) if job.is_fair && matches!(job.aside(), Some(Aside::Place | Aside::Room)) => {
                taken.insert(turn)
            }
            turn if !(job.is_ready() && job.delivery.listed) => turn.is_none(),
            turn if job.is_fair => turn.is_some() && taken.insert(turn),
            turn => turn == job.row.turn,
        };
        demand!(is_right, "a job has the wrong turn: {job:?}");
    }
    Ok(())
}

/// Checks that the entries of a kind outside any queue are exactly those within the queues. Returns their prefix.
fn check_mirrors(stored: &Stored, kind: &str) -> Result<String, Breach> {
    let prefix = format!("{:08x}{kind}", QueueNumber::NONE.0);
    let entries = |is_mirror: bool| -> BTreeMap<_, _> {
        let of_kind = stored.entries.iter().filter(|(key, _)| key[8..].starts_with(kind));
        of_kind
            .filter(|(key, _)| key.starts_with(&prefix) == is_mirror)
            .map(|(key, job)| (&key[8..], job))
            .collect()
    };
    let (mirrors, originals) = (entries(true), entries(false));
    demand!(mirrors == originals, "the mirrors are {mirrors:?}, but queues have {originals:?}");
    Ok(prefix)
}

/// Checks that an edge belongs to a job, and has its reverse unless the other queue was deleted.
fn check_edge(
    stored: &Stored,
    ids: &BTreeSet<(QueueNumber, JobId)>,
    key: &str,
    queue: QueueNumber,
    other: (QueueNumber, JobId),
) -> Verdict {
    let mut fields = key.split('/').skip(1);
    let (kind, id) = (fields.next().unwrap_or_default(), fields.next().unwrap_or_default());
    let own = u128::from_str_radix(&id.replace('-', ""), 16).map(JobId);
    demand!(own.is_ok_and(|own| ids.contains(&(queue, own))), "the edge {key} has no job");
    let reverse = if kind == "parent" { "child" } else { "parent" };
    let reverse = format!("{:08x}/{reverse}/{}/{:08x}/{id}", other.0.0, other.1, queue.0);
    demand!(
        stored.name_of(other.0).is_none() || stored.entries.contains_key(&*reverse),
        "{key} has no reverse"
    );
    Ok(())
}
