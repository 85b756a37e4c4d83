//! Updating a queue: preconditions, generation and revision, and the effect on messages in flight.

use crate::check::check;

#[test]
fn spec_changes_increment_the_generation_and_all_changes_the_revision() {
    check(
        "create jobs
        update jobs timeout=60
        -> generation=2 revision=2
        update jobs timeout=60
        -> generation=2 revision=2
        update jobs timeout=60 annotations={\"a\":1}
        -> generation=2 revision=3
        reopen
        update jobs timeout=60 annotations={\"a\":1}
        -> generation=2 revision=3",
    );
}

#[test]
fn a_stale_etag_changes_nothing() {
    check(
        "create jobs
        update jobs timeout=60 etag=1
        -> generation=2 revision=2
        update jobs timeout=90 etag=1
        -> refused: etag_mismatch
        pause
        update jobs timeout=90 etag=2
        -> refused: etag_mismatch
        update jobs timeout=60 etag=3
        -> generation=2 revision=3",
    );
}

#[test]
fn a_missing_queue_is_created_if_allowed() {
    check(
        "with queues=1
        update jobs
        -> refused: queue_not_found
        update jobs allow_missing etag=1
        -> refused: queue_not_found
        update jobs allow_missing timeout=60
        -> generation=1 revision=1
        update jobs allow_missing timeout=60
        -> generation=1 revision=1
        update other allow_missing
        -> refused: queue_limit
        delete jobs
        -> deleted
        update jobs timeout=60
        -> refused: queue_not_found",
    );
}

#[test]
fn a_validate_only_update_is_returned_but_not_stored() {
    check(
        "create jobs
        update jobs timeout=60 validate_only
        -> generation=2 revision=2
        update jobs timeout=60 etag=1
        -> generation=2 revision=2
        update other allow_missing validate_only
        -> generation=1 revision=1
        show queue=other
        -> refused: queue_not_found",
    );
}

#[test]
fn a_changed_queue_is_checked_like_a_new_one() {
    check(
        "create jobs
        create dead at_limit=move:jobs
        update jobs timeout=0.5
        -> refused: out_of_range visibility_timeout
        update jobs at_limit=move:jobs
        -> refused: dead_letter_queue itself
        update jobs at_limit=move:dead
        -> refused: dead_letter_queue circle
        update jobs at_limit=move:gone
        -> refused: dead_letter_queue missing
        update JOBS allow_missing
        -> refused: out_of_range queue_id",
    );
}

#[test]
fn a_deleted_dead_letter_queue_does_not_block_other_updates() {
    check(
        "create dead
        create jobs at_limit=move:dead
        delete dead force
        -> deleted
        update jobs at_limit=move:dead timeout=60
        -> generation=2 revision=2",
    );
}

#[test]
fn a_new_timeout_applies_to_later_leases_including_those_of_waiters() {
    check(
        "create jobs timeout=10
        send a
        -> sent
        lease
        -> a#1 deliveries=1 until=10
        lease wait=20 as=late
        -> waits
        update jobs timeout=60
        -> generation=2 revision=2
        send b
        -> sent
        -> late: b#1 deliveries=1 until=60
        after 10
        lease
        -> a#2 deliveries=2 until=70",
    );
}

#[test]
fn a_higher_limit_serves_waiters() {
    check(
        "create jobs concurrency=1
        send a b
        -> sent
        lease
        -> a#1 deliveries=1 until=30
        lease wait=20 as=second
        -> waits
        update jobs concurrency=2
        -> generation=2 revision=2
        -> second: b#1 deliveries=1 until=30",
    );
}

#[test]
fn a_lower_limit_ends_no_lease_and_allows_none_until_enough_have_ended() {
    check(
        "create jobs concurrency=3 timeout=100
        send a b c d
        -> sent
        lease max=3
        -> a#1 deliveries=1 until=100, b#1 deliveries=1 until=100, c#1 deliveries=1 until=100
        update jobs concurrency=1 timeout=100
        -> generation=2 revision=2
        reopen
        ack a#1 b#1
        lease
        -> nothing
        show
        -> ready=1 leased=1 why=concurrency_full limit=1 until=100
        ack c#1
        lease
        -> waits
        -> it: d#1 deliveries=1 until=101",
    );
}

#[test]
fn a_lower_attempt_limit_applies_when_the_current_lease_ends() {
    check(
        "create jobs
        send a b
        -> sent
        lease max=2
        -> a#1 deliveries=1 until=30, b#1 deliveries=1 until=30
        nack a#1 b#1
        lease
        -> a#2 deliveries=2 until=30
        update jobs deliveries_max=1
        -> generation=2 revision=2
        extend a#2 by=60
        show
        -> ready=1 leased=1 why=delivering
        nack a#2
        show
        -> ready=1 dead=1 why=delivering
        lease
        -> b#2 deliveries=2 until=30
        nack b#2
        show
        -> dead=2 why=all_dead",
    );
}

#[test]
fn a_new_order_applies_to_messages_as_they_become_ready() {
    check(
        "create jobs
        send a delay=10
        -> sent
        send b delay=5
        -> sent
        after 10
        update jobs order=sent
        -> generation=2 revision=2
        send c
        -> sent
        lease max=3
        -> b#1 deliveries=1 until=40, a#1 deliveries=1 until=40, c#1 deliveries=1 until=40
        nack c#1
        nack b#1
        nack a#1
        lease max=3
        -> a#2 deliveries=2 until=40, b#2 deliveries=2 until=40, c#2 deliveries=2 until=40
        update jobs order=visible
        -> generation=3 revision=3
        nack b#2
        after 1
        nack a#2
        lease max=2
        -> b#3 deliveries=3 until=41, a#3 deliveries=3 until=41",
    );
}

#[test]
fn new_messages_precede_those_retried_after_the_update() {
    check(
        "create jobs
        send a b
        -> sent
        lease
        -> a#1 deliveries=1 until=30
        update jobs policy=vercel
        -> generation=2 revision=2
        nack a#1
        lease
        -> b#1 deliveries=1 until=30
        lease
        -> a#2 deliveries=2 until=30",
    );
}

#[test]
fn a_message_in_backoff_is_ordered_when_it_becomes_ready() {
    check(
        "create jobs policy=vercel
        create more
        send a
        -> sent
        send queue=more c
        -> sent
        lease
        -> a#1 deliveries=1 until=30
        lease queue=more
        -> c#1 deliveries=1 until=30
        nack a#1 delay=5
        nack c#1 delay=5
        update jobs
        -> generation=2 revision=2
        update more policy=vercel
        -> generation=2 revision=2
        after 10
        send b
        -> sent
        send queue=more d
        -> sent
        lease max=2
        -> a#2 deliveries=2 until=40, b#1 deliveries=1 until=40
        lease queue=more max=2
        -> d#1 deliveries=1 until=40, c#2 deliveries=2 until=40",
    );
}

#[test]
fn a_delayed_message_uses_the_order_in_effect_when_it_becomes_ready() {
    check(
        "create jobs
        send a delay=10
        -> sent
        after 1
        send b
        -> sent
        update jobs order=sent
        -> generation=2 revision=2
        after 9
        lease max=2
        -> a#1 deliveries=1 until=40, b#1 deliveries=1 until=40",
    );
}
