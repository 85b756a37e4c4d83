//! Relayed connections on a real database: their contents, and how they end when something goes wrong.

use millpond_store::{Owner, Servers as _};
use millpond_store_postgres::{Candidate, PostgresSettings, RelayListener, Role};
use millpond_test_postgres::{Cluster, Loss, Relay};
use millpond_test_wait::{eventually, eventually_async};
use tokio::io::{AsyncRead, AsyncReadExt as _, AsyncWrite, AsyncWriteExt as _};
use tokio::runtime::Runtime;

use crate::failures::{DATABASE, ENVIRONMENT, cluster, sql, sql_despite_deadlocks, wait_for};

trait Stream: AsyncRead + AsyncWrite + Unpin {}

impl<S: AsyncRead + AsyncWrite + Unpin> Stream for S {}

/// An owner and a forwarder, which reach the database through a proxy that can inject faults.
struct Pair {
    listener: RelayListener,
    owner: Candidate,
    forwarder: Candidate,
    runtime: Runtime,
    proxy: Relay,
    cluster: Cluster,
}

impl Pair {
    fn start() -> Self {
        let (cluster, runtime) = (cluster(), Runtime::new().expect("a runtime"));
        let proxy = Relay::to(cluster.port()).expect("a port");
        let _inside = runtime.enter();
        let start = || Candidate::new(&proxy.url(DATABASE), PostgresSettings::default(), Role::Attached);
        let owner = start().expect("the database is reachable");
        owner.take().expect("the lease is free");
        let (listener, forwarder) = (owner.relay().listen(), start().expect("the database is reachable"));
        Self { listener, owner, forwarder, runtime, proxy, cluster }
    }

    /// Returns the forwarder's end of a new connection, and the owner's.
    fn connect(&mut self) -> (Box<dyn Stream>, Box<dyn Stream>) {
        let Self { listener, forwarder, owner, runtime, .. } = self;
        let connect = async || {
            let Owner::Other { id, .. } = forwarder.owner(ENVIRONMENT) else { return None };
            assert_eq!(id, owner.own_id());
            forwarder.relay().connect(&id).await.ok()
        };
        let accept = async {
            loop {
                if let Ok(stream) = listener.accept().await.await {
                    return stream;
                }
            }
        };
        let (near, far) =
            runtime.block_on(async { tokio::join!(eventually_async("it connects", connect), accept) });
        (Box::new(near), Box::new(far))
    }

    fn write(&self, stream: &mut dyn Stream, bytes: &[u8]) {
        self.runtime
            .block_on(async { stream.write_all(bytes).await.and(stream.flush().await) })
            .expect("it is open");
    }

    fn transfer(&self, from: &mut dyn Stream, to: &mut dyn Stream, bytes: &[u8]) {
        self.write(from, bytes);
        let mut received = vec![0; bytes.len()];
        self.runtime.block_on(to.read_exact(&mut received)).expect("it is open");
        assert!(received == bytes);
    }

    /// Returns what arrives until the connection ends.
    fn rest(&self, stream: &mut dyn Stream) -> Vec<u8> {
        let mut rest = Vec::new();
        self.runtime.block_on(stream.read_to_end(&mut rest)).expect_err("it ends without a TLS alert");
        rest
    }
}

#[test]
fn bytes_arrive_in_order_in_both_directions_and_their_frames_are_vacuumed() {
    let mut pair = Pair::start();
    let (mut near, mut far) = pair.connect();
    let bytes: Vec<u8> = (0..2_200_000_u32).flat_map(u32::to_le_bytes).collect();
    pair.transfer(&mut near, &mut far, &bytes);
    pair.transfer(&mut far, &mut near, &bytes);
    pair.write(&mut far, b"last");
    drop(far);
    assert_eq!(pair.rest(&mut near), b"last");
    wait_for(&pair.cluster, "not exists (select from millpond.relay_frame)");
    wait_for(&pair.cluster, "vacuum_count > 0 from pg_stat_user_tables where relname = 'relay_frame'");
}

#[test]
fn frames_arrive_without_notifications() {
    let mut pair = Pair::start();
    let (mut near, mut far) = pair.connect();
    pair.proxy.lose(Loss::Notifications);
    pair.transfer(&mut near, &mut far, b"request");
    eventually("a notification was lost", || pair.proxy.lost() > 0);
}

#[test]
fn a_lost_frame_ends_the_connection_before_later_ones_are_delivered() {
    let mut pair = Pair::start();
    let (mut near, mut far) = pair.connect();
    sql(
        &pair.cluster,
        "create table public.lost (); create function public.lose() returns trigger language plpgsql as $$ begin \
         if exists (select from public.lost) then return new; end if; \
         insert into public.lost default values; return null; end $$; \
         create trigger lose before insert on millpond.relay_frame for each row execute function public.lose()",
    );
    pair.write(&mut near, b"first");
    wait_for(&pair.cluster, "exists (select from public.lost)");
    pair.write(&mut near, b"second");
    assert_eq!((pair.rest(&mut far), pair.rest(&mut near)), (vec![], vec![]));
}

#[test]
fn a_database_crash_ends_the_connections_and_the_owner_stays() {
    let mut pair = Pair::start();
    let (mut near, mut far) = pair.connect();
    pair.cluster.kill().expect("it runs");
    pair.write(&mut near, b"unsent");
    assert_eq!((pair.rest(&mut far), pair.rest(&mut near)), (vec![], vec![]));
    pair.cluster.run().expect("it recovers");
    let (mut near, mut far) = pair.connect();
    pair.transfer(&mut near, &mut far, b"request");
    assert!(!pair.forwarder.is_dropped() && !pair.owner.should_yield());
}

#[test]
fn frames_that_waited_for_a_stalled_server_are_never_delivered() {
    let mut pair = Pair::start();
    let (mut near, mut far) = pair.connect();
    let terms = "select term from millpond.relay_server";
    let before = sql(&pair.cluster, terms);
    // The owner's next renewal blocks, so it reads nothing while the forwarder still writes.
    let mut blocker =
        postgres::Client::connect(&pair.cluster.url(DATABASE), postgres::NoTls).expect("it runs");
    let lock =
        format!("begin; select from millpond.relay_server where id = '{}' for update", pair.owner.own_id());
    blocker.batch_execute(&lock).expect("it runs");
    wait_for(&pair.cluster, "exists (select from pg_stat_activity where wait_event_type = 'Lock')");
    pair.write(&mut near, b"stale");
    assert_eq!((pair.rest(&mut far), pair.rest(&mut near)), (vec![], vec![]));
    drop(blocker);
    let (mut near, mut far) = pair.connect();
    pair.transfer(&mut near, &mut far, b"fresh");
    assert_ne!(sql(&pair.cluster, terms), before);
}

#[test]
fn the_lease_passes_on_when_its_holder_leaves_and_a_dropped_schema_is_noticed() {
    let mut pair = Pair::start();
    let (mut near, _far) = pair.connect();
    assert!(pair.forwarder.can_forward() && !pair.forwarder.should_take());
    pair.owner.release();
    pair.runtime.block_on(pair.owner.relay().leave());
    assert_eq!(pair.rest(&mut near), b"");
    eventually("the lease is free", || pair.forwarder.should_take());
    sql_despite_deadlocks(&pair.cluster, "drop schema millpond cascade");
    eventually("the forwarder notices", || pair.forwarder.is_dropped());
    assert!(!pair.forwarder.should_take());
}
