//! Pausing, and the `why` status that explains why nothing is delivered.

use crate::check::check;

#[test]
fn a_paused_queue_accepts_sends_and_settlements_but_delivers_nothing() {
    check(
        "create jobs
        send a b
        -> sent
        lease
        -> a#1 deliveries=1 until=30
        pause
        send c
        -> sent
        lease
        -> nothing
        ack a#1
        show
        -> ready=2 why=paused since=0
        resume
        lease max=5
        -> b#1 deliveries=1 until=30, c#1 deliveries=1 until=30",
    );
}

#[test]
fn waiters_are_served_on_resume() {
    check(
        "create jobs
        pause
        send a
        -> sent
        lease wait=20 as=first
        -> waits
        resume
        -> first: a#1 deliveries=1 until=30",
    );
}

#[test]
fn a_long_poll_times_out_during_a_pause() {
    check(
        "create jobs
        pause
        send a
        -> sent
        lease wait=5 as=first
        -> waits
        after 5
        -> first: nothing",
    );
}

#[test]
fn a_pause_survives_a_restart() {
    check(
        "create jobs
        pause
        send a
        -> sent
        reopen
        lease
        -> nothing
        show
        -> ready=1 why=paused since=0",
    );
}

#[test]
fn the_first_reason_that_applies_is_given() {
    check(
        "create jobs concurrency=1
        show
        -> why=empty
        send a
        -> sent
        show
        -> ready=1 why=no_consumer since=unknown
        send b delay=50
        -> sent
        lease
        -> a#1 deliveries=1 until=30
        show
        -> delayed=1 leased=1 why=all_delayed until=50
        send c
        -> sent
        show
        -> ready=1 delayed=1 leased=1 why=concurrency_full limit=1 until=30
        after 10
        nack a#1 delay=20
        show
        -> ready=1 delayed=2 why=delivering
        lease
        -> c#1 deliveries=1 until=40
        ack c#1
        show
        -> delayed=2 why=all_delayed until=30
        pause
        show
        -> delayed=2 why=paused since=10",
    );
}

#[test]
fn no_consumer_is_reported_after_a_minute_without_a_poll() {
    check(
        "create jobs
        lease
        -> nothing
        send a
        -> sent
        show
        -> ready=1 why=delivering
        after 60
        show
        -> ready=1 why=no_consumer since=0",
    );
}

#[test]
fn all_dead_is_reported_when_only_dead_letters_remain() {
    check(
        "create jobs deliveries_max=1
        send a
        -> sent
        lease
        -> a#1 deliveries=1 until=30
        nack a#1
        show
        -> dead=1 why=all_dead",
    );
}

/// Runs `steps` on a queue and on a group. `READ` and `WRITE` stand for the options that name them.
fn check_queue_and_group(steps: &str) {
    let on = |read: &str, write: &str| steps.replace("READ", read).replace("WRITE", write);
    check(&format!("create jobs\n{}", on("queue=jobs", "queue=jobs")));
    let group = on("queue=topics/t/groups/g", "queue=topics/t");
    check(&format!("create topics/t\ncreate topics/t/groups/g\n{group}"));
}

#[test]
fn a_consumer_whose_long_poll_is_dropped_has_left_unless_it_reconnects_within_five_seconds() {
    check_queue_and_group(
        "lease READ wait=20 as=first
        -> waits
        after 20
        -> first: nothing
        lease READ wait=20 timeout=30 as=second
        -> waits
        send a WRITE
        -> sent
        -> second: a#1 deliveries=1 until=50
        ack a#1
        lease READ wait=20 as=third
        -> waits
        cancel third
        send b WRITE
        -> sent
        after 4
        show READ
        -> ready=1 why=delivering
        after 1
        show READ
        -> ready=1 why=no_consumer since=20",
    );
}

#[test]
fn a_consumer_that_reconnects_is_present_again() {
    check_queue_and_group(
        "lease READ wait=20 as=first
        -> waits
        cancel first
        send a b WRITE
        -> sent
        after 4
        lease READ wait=20 timeout=30
        -> a#1 deliveries=1 until=34
        ack a#1
        after 59
        show READ
        -> ready=1 why=delivering",
    );
}

#[test]
fn a_dropped_poll_does_not_discount_a_consumer_that_is_between_polls() {
    let short_poll = "lease READ
        -> nothing
        after 10";
    let long_poll = "lease READ wait=1 as=healthy
        -> waits
        after 1
        -> healthy: nothing
        after 9";
    for earlier in [short_poll, long_poll] {
        check_queue_and_group(&format!(
            "{earlier}
            lease READ wait=20 as=dying
            -> waits
            cancel dying
            send a WRITE
            -> sent
            after 49
            show READ
            -> ready=1 why=delivering
            after 2
            show READ
            -> ready=1 why=no_consumer since=10"
        ));
    }
}

#[test]
fn a_dropped_poll_does_not_discount_a_consumer_that_holds_a_lease() {
    check_queue_and_group(
        "send a WRITE
        -> sent
        lease READ wait=20 timeout=30
        -> a#1 deliveries=1 until=30
        lease READ wait=20 as=dying
        -> waits
        cancel dying
        send b WRITE
        -> sent
        after 29
        show READ
        -> ready=1 leased=1 why=delivering
        after 1
        show READ
        -> ready=2 why=no_consumer since=0",
    );
}
