//! Generates requests, and predicts what each queue must hold.

use std::collections::BTreeMap;
use std::sync::Arc;

use millpond_rules::id::MessageId;
use millpond_rules::queue::spec::QueueSpec;
use millpond_rules::queue::{CreateQueue, Data, DataKind, DeleteQueue, MessageContent};
use millpond_rules::topic::event::{
    DeleteSubscription, NewEvent, Publish, PutSubscription, SubscriptionSpec,
};
use millpond_rules::{Command, EventCommand, EventOutcome, Outcome};
use millpond_store::MemoryDump;

use crate::auditor::{Breach, Verdict, demand};
use crate::random::Random;

const TOPIC: &str = "t";
const QUEUES: [&str; 3] = ["a", "b", "c"];
const TYPES: [&str; 3] = ["order.paid", "order.sent", "user"];
/// Each filter with the types that it matches.
const FILTERS: [(&[&str], &[&str]); 5] = [
    (&[], &TYPES),
    (&["order.*"], &["order.paid", "order.sent"]),
    (&["order.*", "order.paid", "*"], &TYPES),
    (&["order", "user"], &["user"]),
    (&["order.paid"], &["order.paid"]),
];
const SOURCES: [&str; 2] = ["/x", "/y"];

#[derive(Default)]
pub(super) struct Model {
    /// Each subscription with the types that it matches.
    subscriptions: BTreeMap<u64, (SubscriptionSpec, &'static [&'static str])>,
    /// The events of the current topic, with their message IDs once they are known.
    events: BTreeMap<u128, (NewEvent, Option<MessageId>)>,
    /// The attributes that each queue must hold. They start with the number of their burst.
    expected: BTreeMap<Box<str>, Vec<Box<str>>>,
    bursts: u64,
}

fn create(name: &str) -> Command {
    Command::CreateQueue(CreateQueue {
        name: name.into(),
        start: Default::default(),
        spec: if QUEUES.contains(&name) { QueueSpec::default() } else { QueueSpec::topic() },
        annotations: "{}".into(),
        validate_only: false,
    })
}

impl Model {
    pub(super) fn set_up() -> Vec<Command> {
        QUEUES.into_iter().chain(["topics/t"]).map(create).collect()
    }

    /// Returns requests, to be made in turn, that replace some subscriptions or the whole topic.
    pub(super) fn change(&mut self, random: &mut Random) -> Vec<Command> {
        let mut requests = Vec::new();
        if random.chance(60) {
            let delete = DeleteQueue {
                name: "topics/t".into(),
                etag: None,
                allow_missing: true,
                force: true,
                validate_only: false,
            };
            requests.extend([Command::DeleteQueue(delete), create("topics/t")]);
            self.subscriptions.clear();
            self.events.clear();
        }
        for _ in 0..random.below(if self.subscriptions.len() < 4 { 8 } else { 2 }) {
            let id = random.below(14);
            let mut delete = DeleteSubscription::new(id.to_string());
            delete.allow_missing = true;
            let (types, matched) = FILTERS[random.size(0, FILTERS.len() - 1)];
            let mut spec = SubscriptionSpec::new(TOPIC, QUEUES[random.size(0, QUEUES.len() - 1)]);
            spec.types = types.iter().copied().map(Into::into).collect();
            spec.sources = SOURCES.into_iter().filter(|_| random.chance(300)).map(Into::into).collect();
            spec.paused = random.chance(150);
            let put = PutSubscription::new(id.to_string(), spec.clone());
            requests.extend(
                [EventCommand::DeleteSubscription(delete), EventCommand::PutSubscription(put)]
                    .map(Command::Event),
            );
            self.subscriptions.insert(id, (spec, matched));
        }
        requests
    }

    /// Returns concurrent publishes of new and repeated events.
    pub(super) fn burst(&mut self, random: &mut Random) -> Vec<Command> {
        self.bursts += 1;
        let publishes = (0..random.between(1, 4)).map(|_| {
            let events = (0..random.between(1, 3)).map(|_| self.event(random)).collect();
            Command::Event(EventCommand::Publish(Publish::new(TOPIC, events)))
        });
        publishes.collect()
    }

    fn event(&mut self, random: &mut Random) -> NewEvent {
        let number = self.events.len() as u64;
        let earlier = self.events.get(&u128::from(random.below(number + 1))).filter(|_| random.chance(250));
        if let Some((event, _)) = earlier {
            return event.clone();
        }
        let (kind, source) =
            (TYPES[random.size(0, TYPES.len() - 1)], SOURCES[random.size(0, SOURCES.len() - 1)]);
        let attributes: Box<str> =
            format!(r#"{{"id":"{:03}-{number}","source":"{source}","type":"{kind}"}}"#, self.bursts).into();
        for (spec, matched) in self.subscriptions.values() {
            let has_source = spec.sources.is_empty() || spec.sources.contains(&source.into());
            if !spec.paused && has_source && matched.contains(&kind) {
                self.expected.entry(spec.queue.clone()).or_default().push(attributes.clone());
            }
        }
        let content =
            MessageContent { attributes, data_kind: DataKind::Json, data: Data::Whole((*b"1").into()) };
        let event = NewEvent::new(Arc::new(content), number.into(), 0);
        self.events.insert(event.identity, (event.clone(), None));
        event
    }

    /// Checks that a publish succeeded, and that each event has always been the same message.
    pub(super) fn published(&mut self, publish: &Publish, outcome: &Outcome) -> Verdict {
        let Outcome::Event(EventOutcome::Published(published)) = outcome else {
            return Err(Breach(format!("a publish failed: {outcome:?}")));
        };
        demand!(published.len() == publish.events.len(), "{publish:?} returned {published:?}");
        for (event, own) in publish.events.iter().zip(published) {
            let first = self.events.get_mut(&event.identity).map(|(_, id)| *id.get_or_insert(own.message));
            demand!(
                first == Some(own.message),
                "event {} was stored as {first:?} and as {own:?}",
                event.identity
            );
        }
        Ok(())
    }

    /// Compares the queues with the prediction, and returns the number of messages in them.
    pub(super) fn check(&self, dump: &MemoryDump) -> Result<usize, Breach> {
        let contents: BTreeMap<_, _> =
            dump.messages.iter().map(|row| (row.sequence, &row.content.attributes)).collect();
        for queue in dump.queues.iter().filter(|queue| QUEUES.contains(&&*queue.name)) {
            let mut rows: Vec<_> = dump.deliveries.iter().filter(|row| row.queue == queue.number).collect();
            rows.sort_by_key(|row| row.sequence);
            let mut held: Vec<_> = rows.iter().map(|row| contents[&row.sequence].clone()).collect();
            demand!(
                held.iter().is_sorted_by_key(|own| own.split('-').next()),
                "{} is out of order: {held:?}",
                queue.name
            );
            let mut expected = self.expected.get(&queue.name).cloned().unwrap_or_default();
            held.sort();
            expected.sort();
            demand!(held == expected, "{} holds {held:?}, expected {expected:?}", queue.name);
        }
        Ok(self.expected.values().map(Vec::len).sum())
    }
}
