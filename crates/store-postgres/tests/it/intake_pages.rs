//! The size of intake pages, which bounds the server's memory during a bulk load from SQL.

use millpond_rules::external::ExternalCommand;
use millpond_rules::queue::QueueRow;
use millpond_store::EXTERNAL_REST_BYTES;
use millpond_store_conformance::rows::{Owner, queue};

use crate::factory;
use crate::failures::{DATABASE, ENVIRONMENT, cluster, sql};
use crate::sql::taken;

const PAYLOAD_BYTES: usize = 250_000;
/// The byte budget of a page, plus the send that crosses it.
const PAGE_BYTES_MAX: usize = (4 << 20) + PAYLOAD_BYTES;

/// Returns a transaction that sends large messages, numbered by their priority.
fn transaction(first: i32, last: i32) -> String {
    format!(
        "begin; select count(millpond.send('q', to_jsonb(repeat('x', {PAYLOAD_BYTES} - 2)), \
         jsonb_build_object('priority', n))) from generate_series({first}, {last}) n; commit;"
    )
}

/// Consumes the intake, checks that it yields messages 1 to `count` in order, and returns the last number and
/// the payload bytes of each page.
fn drain(owner: &mut Owner, count: i32) -> Vec<(i32, usize)> {
    let (mut pages, mut last) = (Vec::new(), 0);
    while last < count {
        let mut bytes = 0;
        for command in taken(owner, 256) {
            let ExternalCommand::Send(send) = command else { panic!("only sends were written") };
            last += 1;
            assert_eq!(send.content.priority, last);
            bytes += send.content.content.data.held().len();
        }
        assert!(bytes > 0, "the intake ended after {last} messages");
        pages.push((last, bytes));
    }
    assert_eq!(taken(owner, 256), []);
    pages
}

#[test]
fn pages_are_bounded_by_bytes_and_keep_order_and_transactions() {
    let cluster = cluster();
    let factory = factory(&cluster.url(DATABASE));
    let mut owner = Owner::open_named(&factory, ENVIRONMENT);
    owner.commit(|changes| changes.queues_put.push(QueueRow { name: "q".into(), ..queue(1) }));

    sql(&cluster, &(0..12).map(|number| transaction(number * 5 + 1, number * 5 + 5)).collect::<String>());
    for (last, bytes) in drain(&mut owner, 60) {
        assert_eq!(last % 5, 0, "a transaction was split");
        assert!(bytes <= PAGE_BYTES_MAX + 4 * PAYLOAD_BYTES, "{bytes}");
    }

    let atomic = i32::try_from(EXTERNAL_REST_BYTES / PAYLOAD_BYTES).expect("it is small");
    sql(&cluster, &transaction(1, atomic));
    assert_eq!(drain(&mut owner, atomic).len(), 1, "a transaction within the limit is not split");

    sql(&cluster, &transaction(1, atomic + 50));
    let pages = drain(&mut owner, atomic + 50);
    let ((_, last), others) = pages.split_last().expect("there are pages");
    assert!(*last <= PAGE_BYTES_MAX + EXTERNAL_REST_BYTES, "{pages:?}");
    assert!(others.iter().all(|(_, bytes)| *bytes <= PAGE_BYTES_MAX), "{pages:?}");
}
