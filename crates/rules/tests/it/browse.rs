//! Browsing a queue's messages by state: which are listed, and where a page ends.

use crate::check::check;

#[test]
fn ready_messages_are_listed_in_delivery_order() {
    check(
        "create jobs
        send a b
        -> sent
        send first priority=1
        -> sent
        send later delay=10
        -> sent
        browse ready
        -> first, a, b
        browse delayed
        -> later
        show
        -> ready=3 delayed=1 why=no_consumer since=unknown
        lease max=9
        -> first#1 deliveries=1 until=30, a#1 deliveries=1 until=30, b#1 deliveries=1 until=30",
    );
}

#[test]
fn pages_are_consecutive_and_the_last_has_no_cursor() {
    check(
        "create jobs
        send a b c d
        -> sent
        browse ready max=2
        -> a, b, and more
        browse ready max=2 on
        -> c, d
        browse ready max=4
        -> a, b, c, d
        browse ready max=3
        -> a, b, c, and more
        browse ready max=3 on
        -> d",
    );
}

#[test]
fn a_page_with_contents_ends_at_the_size_limit() {
    // Each message is three bytes: two of attributes and one of payload.
    check(
        "with browse_bytes=7 window=1
        create jobs
        send a b c d e
        -> sent
        browse ready
        -> a, b, c, d, e
        browse ready contents
        -> a, b, and more
        browse ready contents on
        -> c, d, and more
        browse ready contents on
        -> e",
    );
}

/// The message has two bytes of attributes and ten of payload, of which at least eight stay in chunks.
#[test]
fn a_page_with_contents_counts_only_the_part_of_a_large_payload_that_is_read() {
    check(
        "with browse_bytes=8 chunk=4
        create jobs
        begin a told=10
        -> begun
        append a
        append a
        append a bytes=2
        finish a
        -> sent
        send b c
        -> sent
        browse ready contents
        -> a, b, and more
        browse ready contents on
        -> c",
    );
}

#[test]
fn one_message_is_shown_however_large_it_is() {
    check(
        "with browse_bytes=1
        create jobs
        send a b
        -> sent
        browse ready contents
        -> a, and more
        browse ready contents on
        -> b",
    );
}

#[test]
fn other_states_are_ordered_by_due_time() {
    check(
        "create jobs deliveries_max=1 finished=100
        send a b c d
        -> sent
        lease timeout=20
        -> a#1 deliveries=1 until=20
        lease timeout=10
        -> b#1 deliveries=1 until=10
        browse leased
        -> b, a
        ack b#1
        ack a#1
        browse completed
        -> a, b
        lease max=2
        -> c#1 deliveries=1 until=30, d#1 deliveries=1 until=30
        nack d#1
        after 1
        nack c#1
        browse dead
        -> d, c",
    );
}

#[test]
fn dead_letters_are_ordered_by_when_they_were_dead_lettered() {
    check(
        "create jobs deliveries_max=1
        send a b c
        -> sent
        lease max=3
        -> a#1 deliveries=1 until=30, b#1 deliveries=1 until=30, c#1 deliveries=1 until=30
        after 10
        nack a#1
        after 1
        nack b#1
        after 1
        nack c#1
        browse dead from=11
        -> b, c
        browse dead until=11
        -> a
        browse dead from=11 until=12
        -> b
        browse dead from=13
        -> nothing
        browse dead from=12 until=12
        -> refused: out_of_range start_time
        browse dead max=1 from=10
        -> a, and more
        browse dead max=1 from=10 on
        -> b, and more
        browse dead max=1 from=10 until=12 on
        -> nothing",
    );
}

#[test]
fn expired_and_purged_messages_are_not_listed() {
    check(
        "with window=1 due=1
        create jobs retention=60
        send a ttl=5
        -> sent
        send b
        -> sent
        after 5
        browse ready
        -> b
        purge
        -> purged 1
        browse ready
        -> nothing
        send c
        -> sent
        browse ready
        -> c",
    );
}

#[test]
fn a_leased_message_is_listed_past_its_expiry() {
    check(
        "create jobs retention=60
        send a
        -> sent
        lease timeout=100
        -> a#1 deliveries=1 until=100
        after 90
        browse leased
        -> a
        get a
        -> a leased counts=1/0/0 due=100 expires=60",
    );
}

#[test]
fn a_page_reflects_changes_made_while_it_was_being_read() {
    check(
        "create jobs
        send a b c
        -> sent
        browse ready slowly
        lease
        -> a#1 deliveries=1 until=30
        send d
        -> sent
        send first priority=1
        -> sent
        remove c
        -> removed
        arrive
        -> first, b, d",
    );
}

#[test]
fn messages_after_the_scanned_range_are_left_to_the_next_page() {
    check(
        "create jobs
        send a b c
        -> sent
        browse ready max=2 slowly
        remove a
        -> removed
        send d
        -> sent
        arrive
        -> b, c, and more",
    );
}

#[test]
fn a_page_of_a_deleted_queue_shows_nothing_of_the_recreated_one() {
    check(
        "create jobs
        send a
        -> sent
        browse ready slowly
        delete jobs
        -> deleted
        create jobs
        send b
        -> sent
        arrive
        -> it: refused: queue_not_found",
    );
}

#[test]
fn page_arguments_are_validated() {
    check(
        "create jobs
        browse ready queue=other
        -> refused: queue_not_found
        browse ready max=0
        -> refused: out_of_range max_messages
        browse ready max=1001
        -> refused: out_of_range max_messages
        browse ready from=1
        -> refused: out_of_range start_time
        browse ready until=1
        -> refused: out_of_range end_time
        send a b
        -> sent
        browse ready max=1
        -> a, and more
        browse dead on
        -> refused: out_of_range page_token",
    );
}
