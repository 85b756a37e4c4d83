//! A lease that SQL can settle is ended only by the holder of its claim, so its message is never both
//! completed and redelivered.

use crate::check::check;

#[test]
fn a_lease_that_an_open_transaction_holds_does_not_end() {
    check(
        "create jobs
        sql allow
        take_in
        send a
        -> sent
        lease
        -> a#1 deliveries=1 until=30
        hold a#1
        after 30
        show
        -> leased=1 why=all_leased until=31
        nack a#1
        -> stale a settling
        nack a#1 require=all
        -> refused: 1 stale
        after 1
        after 1
        after 9
        show
        -> leased=1 why=held_by_transactions since=30
        lease
        -> nothing
        let_go a#1
        after 1
        show
        -> ready=1 why=delivering
        lease
        -> a#2 deliveries=2 until=72",
    );
}

/// No other worker has the message, and the client with the open transaction may be waiting for a heartbeat
/// response.
#[test]
fn a_lease_held_by_a_transaction_stays_valid_until_the_next_recheck() {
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
        hold c#1
        after 31
        later 5
        extend a#1
        ack b#1
        nack c#1
        -> stale c settling
        let_go a#1
        after 29
        show
        -> leased=2 why=held_by_transactions since=30
        let_go c#1
        after 1
        show
        -> ready=2 why=no_consumer since=0",
    );
}

/// The request itself checks the claim.
#[test]
fn a_just_expired_lease_is_valid_if_a_transaction_holds_it() {
    check(
        "create jobs
        sql allow
        take_in
        send a b c d
        -> sent
        lease max=4
        -> a#1 deliveries=1 until=30, b#1 deliveries=1 until=30, c#1 deliveries=1 until=30, d#1 deliveries=1 until=30
        hold a#1
        hold b#1
        hold c#1
        later 31
        extend a#1
        ack b#1
        nack c#1
        -> stale c settling
        extend d#1
        -> stale d
        held c#1
        -> held until=32
        held d#1
        -> not held
        let_go a#1
        let_go c#1
        after 1
        show
        -> ready=2 leased=1 why=delivering",
    );
}

#[test]
fn claims_on_held_leases_are_requested_together_once_per_recheck() {
    check(
        "with busy_due=2
        create jobs
        sql allow
        take_in
        send a b c d e
        -> sent
        lease max=5
        -> a#1 deliveries=1 until=30, b#1 deliveries=1 until=30, c#1 deliveries=1 until=30, \
           d#1 deliveries=1 until=30, e#1 deliveries=1 until=30
        hold a#1
        hold b#1
        hold c#1
        hold d#1
        hold e#1
        busy
        after 30
        asked
        -> [5]
        after 1
        asked
        -> [5]
        let_go c#1
        after 1
        asked
        -> [5]
        show
        -> ready=1 leased=4 why=delivering",
    );
}

#[test]
fn a_lease_that_is_held_and_then_completed_was_delivered_once() {
    check(
        "create jobs
        sql allow
        take_in
        send a
        -> sent
        lease
        -> a#1 deliveries=1 until=30
        hold a#1
        after 100
        sql complete a#1
        take_in
        show
        -> why=empty",
    );
}

#[test]
fn a_lease_ends_normally_once_the_owner_has_its_claim() {
    check(
        "create jobs
        sql allow
        take_in
        send a b
        -> sent
        lease max=2
        -> a#1 deliveries=1 until=30, b#1 deliveries=1 until=30
        nack b#1
        show
        -> ready=1 leased=1 why=delivering
        after 30
        show
        -> ready=2 why=delivering",
    );
}

#[test]
fn an_ack_by_the_holder_needs_no_claim() {
    check(
        "create jobs
        sql allow
        take_in
        send a
        -> sent
        lease
        -> a#1 deliveries=1 until=30
        hold a#1
        ack a#1
        show
        -> why=empty",
    );
}

#[test]
fn nothing_is_claimed_unless_sql_can_settle_the_queue() {
    check(
        "create jobs
        send a
        -> sent
        lease
        -> a#1 deliveries=1 until=30
        hold a#1
        after 30
        show
        -> ready=1 why=delivering",
    );
}

/// `batch` starts the recheck, whose result arrives after the extension. Accepting the extension would leave a lease
/// that SQL cannot settle.
#[test]
fn an_extension_that_races_with_a_recheck_succeeds_only_if_a_transaction_still_holds_the_lease() {
    check(
        "create jobs
        sql allow
        take_in
        send a b
        -> sent
        lease max=2
        -> a#1 deliveries=1 until=30, b#1 deliveries=1 until=30
        hold a#1
        hold b#1
        after 30
        let_go a#1
        later 1
        batch
        extend a#1 b#1
        -> stale a
        show
        -> ready=1 leased=1 why=delivering
        let_go b#1
        after 29
        hold b#1
        sql complete b#1
        take_in
        lease max=2
        -> a#2 deliveries=2 until=90",
    );
}

#[test]
fn sql_can_settle_a_lease_whose_nack_was_rejected_or_ignored() {
    for nack in ["nack a#1 b#1 require=all\n-> refused: 1 stale", "settle extend=a#1 nack=a#1"] {
        check(&format!(
            "create jobs
            sql allow
            take_in
            send a b
            -> sent
            lease max=2
            -> a#1 deliveries=1 until=30, b#1 deliveries=1 until=30
            hold b#1
            {nack}
            hold a#1
            after 30
            show
            -> leased=2 why=all_leased until=31
            sql complete a#1
            take_in
            show
            -> leased=1 why=all_leased until=31"
        ));
    }
}
