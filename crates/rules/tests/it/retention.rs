//! Time to live and retention.

use crate::check::check;

#[test]
fn an_expired_message_is_not_delivered() {
    check(
        "create jobs retention=60
        send a
        -> sent
        after 59
        send b
        -> sent
        after 1
        show
        -> ready=1 why=no_consumer since=unknown
        lease max=2
        -> b#1 deliveries=1 until=90",
    );
}

#[test]
fn a_ttl_can_shorten_the_retention_but_not_extend_it() {
    check(
        "create jobs retention=60
        send a ttl=5
        -> sent
        send b ttl=600
        -> sent
        after 5
        show
        -> ready=1 why=no_consumer since=unknown
        after 55
        show
        -> why=empty",
    );
}

#[test]
fn a_leased_message_can_be_acked_past_its_expiry() {
    check(
        "create jobs retention=60
        send a b
        -> sent
        lease max=2 timeout=100
        -> a#1 deliveries=1 until=100, b#1 deliveries=1 until=100
        after 90
        ack a#1
        nack b#1
        show
        -> why=empty",
    );
}

#[test]
fn a_delay_beyond_the_messages_lifetime_is_rejected() {
    check(
        "create jobs retention=60
        send a delay=60
        -> refused: out_of_range delay
        send a delay=59
        -> sent",
    );
}

#[test]
fn a_finished_message_is_kept_for_the_finished_retention() {
    check(
        "create jobs finished=10
        send a
        -> sent
        lease
        -> a#1 deliveries=1 until=30
        ack a#1
        show
        -> completed=1 why=empty
        after 9
        show
        -> completed=1 why=empty
        after 1
        show
        -> why=empty",
    );
}

#[test]
fn expired_messages_do_not_block_later_ones() {
    check(
        "with window=1 due=1
        create jobs
        send a ttl=5
        -> sent
        send b ttl=5
        -> sent
        send c ttl=5
        -> sent
        send d
        -> sent
        after 5
        lease
        -> waits
        -> it: d#1 deliveries=1 until=35",
    );
}
