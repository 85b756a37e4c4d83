//! Leases that are settled, extended or cancelled from SQL.

use crate::check::check;

#[test]
fn a_settlement_ends_a_lease_in_the_commit_that_applies_it() {
    check(
        "create jobs
        sql allow
        take_in
        send a b
        -> sent
        lease max=2
        -> a#1 deliveries=1 until=30, b#1 deliveries=1 until=30
        sql complete a#1
        sql fail b#1 delay=5
        claims
        -> 1:settled 2:settled
        take_in
        claims
        -> none
        show
        -> delayed=1 why=all_delayed until=5
        get b
        -> b delayed counts=1/1/0 due=5 expires=345600",
    );
}

/// The worker acks or nacks a lease that its handler settled, and gets the same response before and after intake.
#[test]
fn a_lease_that_its_holder_settled_from_sql_is_not_reported_stale() {
    for take_in in [["", "take_in"], ["take_in", ""]] {
        let [late, early] = take_in;
        check(&format!(
            "create jobs
            sql allow
            take_in
            send a b c
            -> sent
            lease max=3
            -> a#1 deliveries=1 until=30, b#1 deliveries=1 until=30, c#1 deliveries=1 until=30
            sql complete a#1
            sql complete b#1
            sql fail c#1 delay=5
            {early}
            extend a#1
            ack a#1
            ack a#1
            -> stale a
            settle ack=b#1 send=jobs:next
            -> sent
            settle ack=b#1 send=jobs:next
            -> refused: 1 stale
            nack c#1
            {late}
            show
            -> ready=1 delayed=1 why=delivering"
        ));
    }
}

#[test]
fn a_committed_settlement_wins_over_lease_expiry() {
    check(
        "create jobs
        sql allow
        take_in
        send a
        -> sent
        lease
        -> a#1 deliveries=1 until=30
        sql complete a#1
        after 31
        show
        -> leased=1 why=all_leased until=32
        take_in
        show
        -> why=empty
        claims
        -> none",
    );
}

#[test]
fn the_sql_settlement_flag_survives_an_update_and_a_restart() {
    check(
        "create jobs
        sql allow
        take_in
        update jobs timeout=40
        -> generation=2 revision=3
        reopen
        send a
        -> sent
        lease
        -> a#1 deliveries=1 until=41
        hold a#1
        after 40
        show
        -> leased=1 why=all_leased until=42",
    );
}

#[test]
fn a_cancellation_applies_unless_a_transaction_is_settling_the_lease() {
    check(
        "create jobs finished=100
        sql allow
        take_in
        send a b c d
        -> sent
        lease max=2
        -> a#1 deliveries=1 until=30, b#1 deliveries=1 until=30
        ack b#1
        lease
        -> c#1 deliveries=1 until=30
        hold a#1
        sql cancel a
        sql cancel b
        sql cancel c
        sql cancel d
        take_in
        get a
        -> a leased counts=1/0/0 due=30 expires=345600
        get b
        -> b completed counts=1/0/0 due=0 expires=100
        get c
        -> c cancelled counts=1/0/0 due=0 expires=100 dead_of=jobs reason=cancelled
        get d
        -> d cancelled counts=0/0/0 due=0 expires=100 dead_of=jobs reason=cancelled
        ack c#1
        -> stale c",
    );
}

#[test]
fn a_sql_extension_applies_before_its_lease_expires() {
    check(
        "create jobs
        send a
        -> sent
        lease
        -> a#1 deliveries=1 until=30
        later 20
        sql extend a#1 by=60
        leases_wait
        after 5
        take_in
        leases_end
        after 10
        held a#1
        -> held until=85
        later 60
        leases_wait
        after 1
        show
        -> leased=1 why=all_leased until=85
        leases_end
        after 0
        show
        -> ready=1 why=no_consumer since=0",
    );
}

/// It is capped at twelve hours from the grant, because the sender cannot receive an error.
#[test]
fn a_sql_extension_is_capped_at_the_maximum_lease_duration() {
    check(
        "create jobs
        send a
        -> sent
        lease
        -> a#1 deliveries=1 until=30
        later 20
        sql extend a#1 by=43200
        take_in
        held a#1
        -> held until=43200",
    );
}

#[test]
fn a_settlement_in_a_restored_copy_counts() {
    check(
        "create jobs
        sql allow
        take_in
        send a b
        -> sent
        lease max=2
        -> a#1 deliveries=1 until=30, b#1 deliveries=1 until=30
        sql complete a#1
        leases_wait
        restore wait
        take_in
        leases_end
        after 0
        show
        -> ready=1 why=delivering",
    );
}

/// The transaction began completing the message before the copy was opened, so its work must not be repeated.
#[test]
fn a_lease_of_a_restored_copy_is_left_to_the_transaction_that_holds_it() {
    check(
        "create jobs
        sql allow
        take_in
        send a b c
        -> sent
        lease max=3
        -> a#1 deliveries=1 until=30, b#1 deliveries=1 until=30, c#1 deliveries=1 until=30
        hold a#1
        hold b#1
        restore
        after 0
        show
        -> ready=1 leased=2 why=delivering
        ack a#1
        -> stale a
        sql complete a#1
        take_in
        let_go b#1
        after 1
        show
        -> ready=2 why=delivering
        lease max=3
        -> b#2 deliveries=1 until=32, c#2 deliveries=1 until=32",
    );
}

#[test]
fn a_group_has_its_own_sql_settlement_flag() {
    check(
        "create topics/t
        create topics/t/groups/g
        create topics/t/groups/h
        sql allow queue=topics/t/groups/g
        take_in
        send a queue=topics/t
        -> sent
        lease queue=topics/t/groups/g
        -> a#1 deliveries=1 until=60
        lease queue=topics/t/groups/h
        -> a#2 deliveries=1 until=60
        hold a#1
        hold a#2
        after 60
        show queue=topics/t/groups/g
        -> leased=1 why=all_leased until=61
        show queue=topics/t/groups/h
        -> ready=1 why=no_consumer since=0
        sql complete a#1
        take_in
        show queue=topics/t/groups/g
        -> why=empty",
    );
}

/// Runs `steps` after the push handler of `a#1`, in a group that SQL can settle, has extended its lease to 20 and
/// returned.
fn check_after_extended_push(steps: &str) {
    check(&format!(
        "create topics/t
        create topics/t/groups/g
        sql allow queue=topics/t/groups/g
        take_in
        send a queue=topics/t
        -> sent
        lease queue=topics/t/groups/g timeout=5
        -> a#1 deliveries=1 until=5
        extend a#1 by=20
        end_call a#1
        after 19
        held a#1
        -> held until=20
        {steps}"
    ));
}

#[test]
fn a_push_handler_that_extended_and_returned_can_settle_over_the_api_or_from_sql() {
    for settle in ["ack a#1", "hold a#1\nsql complete a#1\ntake_in"] {
        check_after_extended_push(&format!(
            "{settle}
            show queue=topics/t/groups/g
            -> why=empty"
        ));
    }
}

#[test]
fn the_extended_lease_of_a_push_handler_that_returned_expires_at_its_deadline() {
    check_after_extended_push(
        "after 1
        lease queue=topics/t/groups/g timeout=5
        -> a#2 deliveries=2 until=25",
    );
}
