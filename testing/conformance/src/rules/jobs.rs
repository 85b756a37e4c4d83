//! Rules for the jobs that deliveries hold, and their indexes.

use std::sync::Arc;

use millpond_rules::command::WaiterId;
use millpond_rules::id::{QueueNumber, Sequence};
use millpond_rules::job::{
    IndexKey, JobId, JobIndex, JobOrder, JobRange, JobScan, JobSettings, ScanSource, Span,
};
use millpond_rules::queue::{DataKind, DeliveryRow, DeliveryState, DueKey, MessageContent, MessageRow};
use millpond_rules::{ChangeSet, DeliveryChange, MessageCopy, RowKey};
use millpond_store::persisted::JobColumns;

use crate::Place;
use crate::rows::{Owner, at, delivery};

const QUEUE: QueueNumber = QueueNumber(1);
const INDEXES: [JobIndex; 4] = [JobIndex::Deferred, JobIndex::Id, JobIndex::Order, JobIndex::Ready];

/// A job in which nothing has its default. Backups and SQL views depend on this text.
const DETAILS: &str = concat!(
    r#"{"key":"é'\"\\","throttled_at":2,"group":{"id":"g","tier":"t"},"settings":{"retry_limit":3,"retry_delay":4,"#,
    r#""retry_backoff":true,"retry_delay_max":5,"expire_in":6,"retention":7,"delete_after":0,"heartbeat":9,"#,
    r#""dead_letter":"d","retry_factor_permille":1500,"on_complete":"c","rerun_lost":true,"#,
    r#""on_failure":"f","on_failure_task":"t","cost":1000000000000},"retrying":true,"#,
    r#""stopping":true,"heartbeat_at":12,"grace":13,"outage_graces":1,"in_flow":true,"pending_parents":14,"#,
    r#""blocking":true,"output_bytes":15,"source":{"queue":"s","id":"00000000-0000-0000-0000-000000000001","#,
    r#""created_at":16,"retry_count":17,"output_bytes":18},"root":"00000000-0000-0000-0000-000000000002","#,
    r#""successor":{"queue":"n","id":"00000000-0000-0000-0000-000000000003"},"aside":{"cost":19}}"#,
);

fn columns(id: u128, details: Option<&str>) -> JobColumns {
    JobColumns {
        id: JobId(id),
        listed: true,
        start_at_ms: -1,
        keep_until_ms: i64::MAX,
        details: details.map(Into::into),
        turn: None,
    }
}

/// Returns a listed, ready job.
fn job(sequence: u64, id: u128, details: Option<&str>) -> DeliveryRow {
    columns(id, details).added_to(delivery(sequence)).expect("the details are valid")
}

fn insert(changes: &mut ChangeSet, row: &DeliveryRow) {
    let content =
        MessageContent { attributes: "{}".into(), data_kind: DataKind::None, data: Vec::new().into() };
    changes.messages.push(MessageRow { sequence: row.sequence, content: Arc::new(content), chunks: 0 });
    changes.deliveries.push(DeliveryChange::Insert(row.clone()));
}

fn read(owner: &mut Owner, ranges: &[JobRange<IndexKey>]) -> Vec<Vec<DeliveryRow>> {
    let keys: Vec<_> = ranges.iter().cloned().map(RowKey::JobIndex).collect();
    let (answered, found): (Vec<_>, _) =
        owner.reader.read(&keys).expect("ranges are read").indexed.into_iter().unzip();
    assert_eq!(answered, ranges);
    found
}

/// Returns the jobs in each of [`INDEXES`].
fn indexed(owner: &mut Owner) -> Vec<Vec<DeliveryRow>> {
    let all = |index| {
        let from = IndexKey::start(QUEUE, index);
        JobRange { from, until: from.end(), limit: usize::MAX }
    };
    read(owner, &INDEXES.map(all))
}

/// Returns the result of [`indexed`] if there is one job.
fn only(row: &DeliveryRow, listed_in: Option<JobIndex>) -> Vec<Vec<DeliveryRow>> {
    let has = |index| matches!(index, JobIndex::Id | JobIndex::Order) || Some(index) == listed_in;
    INDEXES.map(|index| has(index).then(|| row.clone()).into_iter().collect()).into()
}

pub(super) fn job_columns_keep_their_stored_format(_: &mut dyn Place) {
    for details in [None, Some(r#"{"settings":{"retry_limit":0}}"#), Some(DETAILS)] {
        assert_eq!(JobColumns::of(&job(1, 7, details)), Some(columns(7, details)));
    }
    let mut defaults = JobSettings::default();
    (defaults.retry_limit, defaults.retry_delay, defaults.retry_backoff) = (2, Span(0), false);
    (defaults.expire_in, defaults.retention) = (Span(900_000), Span(1_209_600_000));
    (defaults.delete_after, defaults.rerun_lost) = (Span(604_800_000), false);
    assert_eq!(job(1, 7, None).job.map(|job| job.settings.clone()), Some(defaults));
}

pub(super) fn every_field_of_a_job_round_trips(place: &mut dyn Place) {
    let mut owner = Owner::open(&*place.factory());
    let first = job(1, u128::MAX, None);
    owner.commit(|changes| insert(changes, &first));
    assert_eq!(indexed(&mut owner), only(&first, Some(JobIndex::Ready)));

    let detailed =
        DeliveryRow { priority: i32::MIN, turn: Some(Sequence(9)), ..job(1, u128::MAX, Some(DETAILS)) };
    let leased = DeliveryRow { state: DeliveryState::Leased, listed: false, turn: None, ..detailed.clone() };
    let deferred = DeliveryRow { state: DeliveryState::Delayed, expires_at: at(9), ..first.clone() };
    let completed = DeliveryRow { state: DeliveryState::Completed, expires_at: at(10), ..leased.clone() };
    for (row, index) in [
        (DeliveryRow { listed: false, ..first }, None),
        (detailed, Some(JobIndex::Ready)),
        (leased, None),
        (deferred, Some(JobIndex::Deferred)),
        (completed.clone(), None),
    ] {
        owner.commit(|changes| changes.deliveries.push(DeliveryChange::Update(row.clone())));
        assert_eq!(indexed(&mut owner), only(&row, index));
    }
    owner.close();
    place.back_up();
    place.restore();
    let mut owner = Owner::open(&*place.factory());
    assert_eq!(indexed(&mut owner), only(&completed, None));
    owner.commit(|changes| changes.deliveries.push(DeliveryChange::Remove(Sequence(1))));
    assert_eq!(indexed(&mut owner).concat(), []);
}

pub(super) fn a_plain_message_can_become_a_job(place: &mut dyn Place) {
    let mut owner = Owner::open(&*place.factory());
    owner.commit(|changes| insert(changes, &DeliveryRow { queue: QueueNumber(2), ..delivery(1) }));
    assert_eq!(indexed(&mut owner).concat(), []);
    let adopted = DeliveryRow { entered: Sequence(5), ..job(1, 7, None) };
    owner.commit(|changes| changes.deliveries.push(DeliveryChange::Update(adopted.clone())));
    assert_eq!(indexed(&mut owner), only(&adopted, Some(JobIndex::Ready)));
}

pub(super) fn a_job_with_a_copied_or_replaced_message_is_indexed(place: &mut dyn Place) {
    let mut owner = Owner::open(&*place.factory());
    owner.commit(|changes| insert(changes, &job(1, 7, None)));
    let replaced = DeliveryRow { entered: Sequence(1), ..job(2, 7, None) };
    owner.commit(|changes| {
        insert(changes, &replaced);
        insert(changes, &delivery(3));
        changes.deliveries.push(DeliveryChange::Remove(Sequence(1)));
    });
    assert_eq!(indexed(&mut owner), only(&replaced, Some(JobIndex::Ready)));

    let copy = job(4, 8, None);
    owner.commit(|changes| {
        changes.copies = [4, 5].map(|to| MessageCopy { from: Sequence(2), to: Sequence(to) }).into();
        changes.deliveries = [copy.clone(), delivery(5)].map(DeliveryChange::Insert).into();
        changes.deliveries.push(DeliveryChange::Remove(Sequence(2)));
    });
    assert_eq!(indexed(&mut owner), only(&copy, Some(JobIndex::Ready)));
}

pub(super) fn the_attributes_of_a_job_survive_in_its_copies(place: &mut dyn Place) {
    let attributes = JobId(7).attributes().into();
    let content = Arc::new(MessageContent { attributes, data_kind: DataKind::None, data: Vec::new().into() });
    let mut owner = Owner::open(&*place.factory());
    owner.commit(|changes| {
        [job(1, 7, None), job(2, 8, None), delivery(3)].iter().for_each(|row| insert(changes, row));
        changes.messages.iter_mut().for_each(|row| row.content = Arc::clone(&content));
    });
    owner.commit(|changes| {
        changes.copies = [4, 5].map(|to| MessageCopy { from: Sequence(1), to: Sequence(to) }).into();
        changes.deliveries = [job(4, 9, None), delivery(5)].map(DeliveryChange::Insert).into();
    });
    let found = owner.reader.contents(&[1, 2, 3, 4, 5].map(Sequence)).expect("they are read");
    assert_eq!(found, vec![Some(content); 5]);
}

pub(super) fn ranges_of_job_indexes_follow_key_order_and_limits(place: &mut dyn Place) {
    // IDs with the highest bit set sort last, which they would not as signed numbers.
    let ids = [u128::MAX, 0, 1 << 127, 1, (1 << 127) - 1, 1 << 64, 255, 256];
    let priorities = [i32::MIN, i32::MAX, 0, 0, -1, 0, i32::MAX, 1];
    let mut rows = Vec::new();
    for (number, (id, priority)) in (0..).zip(ids.into_iter().zip(priorities)) {
        let state = if number % 3 == 2 { DeliveryState::Delayed } else { DeliveryState::Ready };
        let entered = Sequence((1 << 47) + number * 5 % 8);
        // This puts the first job of the highest priority behind the second.
        let turn = (number == 1).then_some(Sequence(1 << 57));
        rows.push(DeliveryRow {
            priority,
            state,
            entered,
            turn,
            listed: number != 7,
            ..job(number + 1, id, None)
        });
    }
    let factory = place.factory();
    Owner::open_named(&*factory, "orgs/o/projects/p/envs/other")
        .commit(|changes| insert(changes, &job(1, 2, None)));
    let mut owner = Owner::open(&*factory);
    owner.commit(|changes| {
        rows.iter().for_each(|row| insert(changes, row));
        insert(changes, &DeliveryRow { queue: QueueNumber(2), ..job(20, 2, None) });
        insert(changes, &delivery(21));
    });

    let mut sorted: Vec<_> =
        rows.iter().flat_map(|row| row.job_keys().into_iter().flatten().zip([row; 3])).collect();
    sorted.sort_by_key(|(key, _)| *key);
    let end = |key: IndexKey| match key.index {
        JobIndex::Deferred | JobIndex::Ready => key.end_of_priority(),
        JobIndex::Id | JobIndex::Order => key.after(),
    };
    let keys = || sorted.iter().map(|(key, _)| *key);
    let mut ranges = Vec::new();
    for from in keys().flat_map(|key| [key, key.after(), end(key), IndexKey::start(QUEUE, key.index)]) {
        let ends =
            keys().map(end).chain([from.end()]).filter(|until| until.index == from.index && from < *until);
        ranges.extend(ends.flat_map(|until| [1, 2, usize::MAX].map(|limit| JobRange { from, until, limit })));
    }
    for (range, found) in ranges.iter().zip(read(&mut owner, &ranges)) {
        let within = sorted.iter().filter(|(key, _)| (range.from..range.until).contains(key));
        assert_eq!(
            found,
            within.map(|(_, row)| (*row).clone()).take(range.limit).collect::<Vec<_>>(),
            "{range:?}"
        );
    }
}

pub(super) fn scans_of_jobs_merge_their_queues(place: &mut dyn Place) {
    use DeliveryState::{Completed, Leased, Ready};
    // Finish times tie within a queue and across queues, and neither they nor the order follow the sequence.
    let row = |number: u32| DeliveryRow {
        queue: QueueNumber(1 + number % 5),
        state: [Ready, Completed, Completed, Leased][number as usize % 4],
        entered: Sequence((100 + number * 7 % 61).into()),
        due_at: at((number % 3).into()),
        listed: false,
        ..job(number.into(), (number / 5).into(), None)
    };
    let (rows, factory): (Vec<_>, _) = ((1..=60).map(row).collect(), place.factory());
    Owner::open_named(&*factory, "orgs/o/projects/p/envs/other").commit(|changes| insert(changes, &row(65)));
    let mut owner = Owner::open(&*factory);
    owner.commit(|changes| rows.iter().for_each(|row| insert(changes, row)));

    let sources =
        [ScanSource::Id(JobId(3)), ScanSource::State(Completed), ScanSource::State(Ready), ScanSource::All];
    let (call, queues): (_, Arc<[_]>) = (WaiterId(1), [1, 2, 4, 5, 9].map(QueueNumber).into());
    let orders = DueKey::default()..DueKey { sequence: Sequence(1_000), ..DueKey::default() };
    let [from, until] = [1, 9].map(|time| DueKey { due_at: at(time), ..DueKey::default() });
    let mut scans = Vec::new();
    for (order, sources, whole) in [
        (JobOrder::Oldest, &sources[..], orders.clone()),
        (JobOrder::Newest, &sources[..], orders),
        (JobOrder::LastFinished, &sources[..2], from..until),
    ] {
        let later = rows.iter().step_by(7).map(|row| order.after(whole.clone(), order.position(row)));
        for range in later.chain([whole.clone()]) {
            let (from, until) = (range.start, range.end);
            let scan =
                |source, limit| JobScan { call, source, queues: queues.clone(), order, from, until, limit };
            scans.extend(
                sources.iter().flat_map(|source| [1, 3, 4, 9, 100].map(|limit| scan(*source, limit))),
            );
        }
    }
    let keys: Vec<_> = scans.iter().cloned().map(Box::new).map(RowKey::JobScan).collect();
    let scanned = owner.reader.read(&keys).expect("scans are read").scanned;
    assert_eq!(scanned.len(), scans.len());
    assert_eq!(scanned.iter().map(|(_, found)| found.len()).max(), Some(48));
    for (scan, result) in scans.into_iter().zip(scanned) {
        assert_eq!(result, (scan.clone(), scan.select(rows.clone())));
    }
}
