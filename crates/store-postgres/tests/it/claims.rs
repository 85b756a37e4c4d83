//! Claims on leases that SQL can settle: how the owner acquires them, and their cleanup.

use millpond_rules::id::{LeaseGeneration, QueueNumber, Sequence};
use millpond_rules::queue::{DeliveryRow, DeliveryState, QueueRow};
use millpond_rules::time::Timestamp;
use millpond_rules::{Claim, LeaseKey, RowKey};
use millpond_store::StoreFactory as _;
use millpond_store_conformance::rows::{Owner, delivery, queue};
use millpond_test_postgres::Cluster;
use millpond_test_wait::eventually;

use crate::factory;

const DEFAULT: &str = "orgs/default/projects/default/envs/default";
const GENERATION: u64 = 9 << 20;
/// The number of leases that one open transaction settles.
const HELD: u64 = 1_000;
/// The number of other leases that the owner claims.
const FREE: u64 = 40;
/// Enough calls to reach every key, on any machine.
const CALLS_MAX: usize = 40;

fn leased(sequence: u64) -> DeliveryRow {
    DeliveryRow {
        queue: QueueNumber(1),
        state: DeliveryState::Leased,
        due_at: Timestamp::from_millis(4_000_000_000_000),
        lease_generation: LeaseGeneration(GENERATION),
        nonce: sequence,
        ..delivery(sequence)
    }
}

fn owner(factory: &millpond_store_postgres::PostgresFactory) -> Owner {
    let mut owner = Owner::open_named(factory, DEFAULT);
    owner.commit(|changes| {
        let row = QueueRow { name: "q".into(), settled_by_sql: true, deleted: false, ..queue(1) };
        changes.queues_put.push(row);
    });
    owner
}

/// Claims leases in one call.
fn claim(owner: &mut Owner, sequences: impl IntoIterator<Item = u64>) -> Vec<(u64, Claim)> {
    let key = |sequence| LeaseKey { delivery: Sequence(sequence), generation: LeaseGeneration(GENERATION) };
    let keys: Vec<_> = sequences.into_iter().map(|sequence| RowKey::Claim(key(sequence))).collect();
    let rows = owner.reader.read(&keys).expect("reads work");
    assert_eq!(rows.claims.len(), keys.len(), "each is answered");
    rows.claims.into_iter().map(|(key, claim)| (key.delivery.0, claim)).collect()
}

/// Retries the claims that are reported as held, until only `left` are.
fn claim_until(owner: &mut Owner, sequences: impl IntoIterator<Item = u64>, left: u64) -> Vec<(u64, Claim)> {
    let mut known = Vec::new();
    let mut asked: Vec<u64> = sequences.into_iter().collect();
    for _ in 0..CALLS_MAX {
        let results = claim(owner, asked.iter().copied());
        let (held, others): (Vec<_>, Vec<_>) =
            results.into_iter().partition(|(_, claim)| *claim == Claim::Held);
        known.extend(others);
        asked = held.into_iter().map(|(sequence, _)| sequence).collect();
        if asked.len() as u64 == left {
            known.sort_unstable_by_key(|(sequence, _)| *sequence);
            return known;
        }
    }
    panic!("{} are held after {CALLS_MAX} calls, in place of {left}", asked.len());
}

#[test]
fn one_call_waits_for_a_bounded_number_of_keys_however_many_leases_a_transaction_settles() {
    let cluster = Cluster::start().expect("PostgreSQL is installed");
    let url = cluster.url("postgres");
    let factory = factory(&url);
    let mut owner = owner(&factory);
    owner.send((1..=HELD + 2 * FREE).map(leased));
    // A sequence counts the owner's inserts even though they are rolled back.
    let count_inserts = "create sequence public.inserts; \
         create function public.count_insert() returns trigger language plpgsql \
         as $$ begin perform nextval('public.inserts'); return new; end $$; \
         create trigger count_insert before insert on millpond.settlement \
         for each row when (new.owner) execute function public.count_insert()";
    cluster.sql("postgres", count_inserts).expect("the trigger is created");
    let mut client = postgres::Client::connect(&url, postgres::NoTls).expect("the server runs");
    let mut open = client.transaction().expect("it begins");
    for sequence in 1..=HELD {
        let sql = format!("select millpond.complete('{}', {GENERATION})", leased(sequence).message_id());
        open.batch_execute(&sql).expect("it is held");
    }

    // Each insert of a held key waits for 1 ms, so the call's 200 ms end early. A slower machine tries even fewer.
    claim(&mut owner, 1..=HELD);
    let inserts =
        open.query_one("select last_value from public.inserts", &[]).expect("it exists").get::<_, i64>(0);
    assert!((2..HELD.cast_signed() / 2).contains(&inserts), "{inserts} inserts");

    let free = |from: u64| (from..from + FREE).map(|sequence| (sequence, Claim::Free)).collect::<Vec<_>>();
    let found = claim_until(&mut owner, 1..=HELD + FREE, HELD);
    assert_eq!(found, free(HELD + 1), "what is free is found among what is held");
    let found = claim_until(&mut owner, 1..=HELD, HELD);
    assert_eq!(found, []);
    // The held keys are known by now, so they do not delay the others.
    let results = claim(&mut owner, 1..=HELD + 2 * FREE);
    let found: Vec<_> = results.into_iter().filter(|(_, claim)| *claim != Claim::Held).collect();
    assert_eq!(found, [free(HELD + 1), free(HELD + 1 + FREE)].concat());

    open.commit().expect("it commits");
    let found = claim_until(&mut owner, 1..=HELD, 0);
    assert_eq!(found, (1..=HELD).map(|sequence| (sequence, Claim::Settled)).collect::<Vec<_>>());
}

#[test]
fn a_lock_on_a_table_delays_a_claim_and_does_not_count_as_holding_it() {
    let cluster = Cluster::start().expect("PostgreSQL is installed");
    let url = cluster.url("postgres");
    let factory = factory(&url);
    let mut owner = owner(&factory);
    owner.send([leased(1)]);
    let connect = || postgres::Client::connect(&url, postgres::NoTls).expect("the server runs");
    let mut locker = connect();
    // The lock with which a vacuum truncates a table.
    locker.batch_execute("begin; lock table millpond.settlement").expect("it is locked");
    let mut observer = connect();
    let unlocking = std::thread::spawn(move || {
        let waiting = "select from pg_locks where not granted and mode = 'AccessShareLock' \
                       and relation = 'millpond.settlement'::regclass";
        eventually("the claim waits without its short timeout", || {
            (!observer.query(waiting, &[]).expect("locks can be listed").is_empty()).then_some(())
        });
        locker.batch_execute("commit").expect("it commits");
    });
    assert_eq!(claim(&mut owner, [1]), [(1, Claim::Free)]);
    unlocking.join().expect("it does not panic");
}

#[test]
fn setting_an_unreadable_completion_aside_frees_its_claim() {
    let cluster = Cluster::start().expect("PostgreSQL is installed");
    let factory = factory(&cluster.url("postgres"));
    let mut owner = owner(&factory);
    owner.send([leased(1)]);
    let complete = format!("select millpond.complete('{}', {GENERATION})", leased(1).message_id());
    cluster
        .sql("postgres", &format!("{complete}; update millpond.intake set nonce = null"))
        .expect("it is held");
    assert_eq!(claim(&mut owner, [1]), [(1, Claim::Settled)]);
    assert_eq!(owner.reader.external(9).expect("reads work").commands, []);
    assert_eq!(claim(&mut owner, [1]), [(1, Claim::Free)]);
}

#[test]
fn a_savepoint_rollback_frees_a_claim_and_a_prepared_transaction_holds_it() {
    let cluster =
        Cluster::start_with(&[("max_prepared_transactions", "2")]).expect("PostgreSQL is installed");
    let url = cluster.url("postgres");
    let factory = factory(&url);
    let mut owner = owner(&factory);
    owner.send((1..=3).map(leased));
    let mut client = postgres::Client::connect(&url, postgres::NoTls).expect("the server runs");
    let complete =
        |sequence| format!("select millpond.complete('{}', {GENERATION})", leased(sequence).message_id());
    let sql = format!("begin; {}; savepoint one; {}", complete(1), complete(2));
    client.batch_execute(&sql).expect("they are held");
    assert_eq!(claim(&mut owner, [1, 2]), [(1, Claim::Held), (2, Claim::Held)]);
    client.batch_execute("rollback to one").expect("it is open");
    assert_eq!(claim(&mut owner, [1, 2, 3]), [(1, Claim::Held), (2, Claim::Free), (3, Claim::Free)]);
    client.batch_execute("prepare transaction 'two'").expect("it is open");
    drop(client);
    assert_eq!(claim(&mut owner, [1]), [(1, Claim::Held)]);
    cluster.sql("postgres", "commit prepared 'two'").expect("it is prepared");
    assert_eq!(claim(&mut owner, [1]), [(1, Claim::Settled)]);
}

/// Waits until `left` claims remain.
fn await_keys(cluster: &Cluster, left: &str) {
    eventually("the keys are swept", || {
        let rows = cluster.sql("postgres", "select count(*) from millpond.settlement").expect("it is there");
        rows == [[Some(left.to_owned())]]
    });
}

#[test]
fn claims_of_ended_leases_are_swept_promptly_however_many_there_are() {
    let cluster = Cluster::start().expect("PostgreSQL is installed");
    let factory = factory(&cluster.url("postgres"));
    let mut owner = owner(&factory);
    owner.send([leased(1)]);
    assert_eq!(claim(&mut owner, [1]), [(1, Claim::Free)]);
    // The first set is marked as ended, and the second is not. A sweep that deleted one page of 1,000 every ten seconds
    // would not finish before `eventually` gives up.
    let fill = "insert into millpond.settlement select 1, n, 7, false, '3' from generate_series(1, 20000) n; \
                insert into millpond.settlement select 1, n, 8, true, null from generate_series(1, 2500) n";
    cluster.sql("postgres", fill).expect("they are written");
    factory.watch(std::sync::Arc::new(|_: &str| {}));
    await_keys(&cluster, "1");
    assert_eq!(claim(&mut owner, [1]), [(1, Claim::Free)], "it is still held");
}

#[test]
fn claims_copied_from_another_cluster_are_swept() {
    let cluster = Cluster::start().expect("PostgreSQL is installed");
    let factory = factory(&cluster.url("postgres"));
    let mut first = owner(&factory);
    first.send([leased(1)]);
    drop(first);
    // Transaction IDs from the source cluster are far ahead of this one's.
    let copied = "insert into millpond.settlement values (1, 1, 7, false, '1000000000000'); \
                  update millpond.environment set system = 'another', database = 1";
    cluster.sql("postgres", copied).expect("it is written");
    drop(factory);
    let factory = crate::factory(&cluster.url("postgres"));
    let _second = Owner::open_named(&factory, DEFAULT);
    factory.watch(std::sync::Arc::new(|_: &str| {}));
    await_keys(&cluster, "0");
}
