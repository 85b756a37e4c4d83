//! The effects of triggers on their groups: which partitions are read, limits, retries, dead letters,
//! reserved leases, handler returns and `why`.

use crate::check::check;

#[test]
fn a_failed_push_is_retried_after_the_triggers_delay_up_to_its_limit() {
    check(
        "create topics/t
        trigger x topic=t group=g retry=5 deliveries_max=2
        -> x t>g
        -> pushers look again
        create topics/t/groups/g
        send a queue=topics/t
        -> sent
        lease queue=topics/t/groups/g timeout=300 pushes
        -> a#1 deliveries=1 until=300
        nack a#1
        show queue=topics/t/groups/g
        -> delayed=1 why=all_delayed until=5
        after 5
        lease queue=topics/t/groups/g timeout=300 pushes
        -> a#2 deliveries=2 until=305
        nack a#2
        show queue=topics/t/groups/g
        -> why=empty
        show queue=topics/t
        -> ready=1 why=delivering",
    );
}

#[test]
fn a_triggers_policies_override_its_groups_until_it_is_deleted() {
    check(
        "create topics/t
        create topics/t/groups/g
        send a b queue=topics/t
        -> sent
        lease queue=topics/t/groups/g max=2
        -> a#1 deliveries=1 until=60, b#1 deliveries=1 until=60
        trigger x topic=t group=g retry=7
        -> x t>g
        -> pushers look again
        nack a#1
        reopen
        -> pushers look again
        nack b#1
        show queue=topics/t/groups/g
        -> delayed=2 why=all_delayed until=7
        after 7
        lease queue=topics/t/groups/g max=2
        -> a#2 deliveries=2 until=68, b#2 deliveries=2 until=68
        untrigger x
        -> x t>g
        -> pushers look again
        nack a#2 b#2
        show queue=topics/t/groups/g
        -> ready=2 why=delivering",
    );
}

#[test]
fn deployments_have_their_own_policies_and_the_current_one_gets_unpartitioned_messages() {
    check(
        "create topics/t
        create topics/t/partitions/d
        create topics/t/partitions/e
        create topics/t/groups/g
        deploy d d-1:t:g retry=5 deliveries_max=1
        -> d-1 t>g of d current
        -> pushers look again
        deploy e e-1:t:g retry=9
        -> e-1 t>g of e current
        -> pushers look again
        send a queue=topics/t/partitions/d
        -> sent
        send b queue=topics/t/partitions/e
        -> sent
        send c queue=topics/t
        -> sent
        lease queue=topics/t/groups/g partition=d pushes max=10
        -> a#1 deliveries=1 until=60
        lease queue=topics/t/groups/g partition=e unpinned pushes max=10
        -> b#1 deliveries=1 until=60, c#1 deliveries=1 until=60
        nack a#1 b#1 c#1
        show queue=topics/t/groups/g
        -> delayed=2 why=all_delayed until=9
        after 9
        lease queue=topics/t/groups/g partition=e unpinned pushes max=10
        -> b#2 deliveries=2 until=69, c#2 deliveries=2 until=69
        deploy d d-1:t:g retry=5
        -> d-1 t>g of d current
        -> pushers look again
        nack c#2
        after 5
        lease queue=topics/t/groups/g partition=e pushes max=10
        -> nothing
        lease queue=topics/t/groups/g partition=d unpinned pushes max=10
        -> c#3 deliveries=3 until=74",
    );
}

#[test]
fn a_deployment_can_fetch_and_settle_unpartitioned_messages_pushed_to_it() {
    check(
        "create topics/t
        create topics/t/partitions/d
        create topics/t/groups/g
        send a b queue=topics/t
        -> sent
        lease queue=topics/t/groups/g
        -> a#1 deliveries=1 until=60
        ack a#1 partition=d
        -> stale a unknown
        take b queue=topics/t/groups/g partition=d
        -> refused: message_not_found
        deploy d d-1:t:g
        -> d-1 t>g of d current
        -> pushers look again
        ack a#1 partition=d
        take b queue=topics/t/groups/g partition=d
        -> b#1 deliveries=1 until=60
        ack b#1 partition=e
        -> stale b unknown
        ack b#1 partition=d
        lease queue=topics/t/groups/g partition=d
        -> nothing",
    );
}

#[test]
fn the_smallest_limit_counts_for_pushes_and_polls_across_a_restart() {
    check(
        "create topics/t
        create topics/t/groups/g concurrency=5
        trigger x topic=t group=g concurrency=2
        -> x t>g
        -> pushers look again
        send a b c d queue=topics/t
        -> sent
        lease queue=topics/t/groups/g max=10 pushes
        -> a#1 deliveries=1 until=60, b#1 deliveries=1 until=60
        lease queue=topics/t/groups/g max=10
        -> nothing
        show queue=topics/t/groups/g
        -> ready=2 leased=2 why=concurrency_full limit=2 until=60
        reopen
        -> pushers look again
        lease queue=topics/t/groups/g max=10 pushes
        -> nothing
        take c queue=topics/t/groups/g
        -> refused: concurrency_reached
        lease queue=topics/t/groups/g max=10 wait=20 pushes as=it
        -> waits
        ack a#1
        -> it: c#1 deliveries=1 until=61
        untrigger x
        -> x t>g
        -> pushers look again
        lease queue=topics/t/groups/g max=10 wait=20 as=it
        -> d#1 deliveries=1 until=61",
    );
}

#[test]
fn a_reserved_lease_goes_to_the_first_client_that_fetches_it_by_id() {
    check(
        "create topics/t
        trigger x topic=t group=g concurrency=1
        -> x t>g
        -> pushers look again
        create topics/t/groups/g
        send a b queue=topics/t
        -> sent
        lease queue=topics/t/groups/g timeout=300 pushes
        -> a#1 deliveries=1 until=300
        reserve a#1
        lease queue=topics/t/groups/g
        -> nothing
        take a queue=topics/t/groups/g timeout=60 look
        -> a#2 deliveries=1 until=0
        take a queue=topics/t/groups/g timeout=60
        -> a#1 as before deliveries=1 until=60
        held a#1
        -> held until=60
        take a queue=topics/t/groups/g timeout=60
        -> refused: message_leased
        ack a#1
        lease queue=topics/t/groups/g timeout=300 pushes
        -> b#1 deliveries=1 until=300
        reserve b#1
        reopen
        -> pushers look again
        take b queue=topics/t/groups/g timeout=60
        -> b#1 as before deliveries=1 until=61
        nack b#1
        take b queue=topics/t/groups/g timeout=60
        -> refused: message_delayed
        reserve b#2 queue=jobs
        -> refused: queue_not_found",
    );
}

#[test]
fn a_peek_at_a_reserved_lease_shows_its_delivery_count_and_the_current_time() {
    check(
        "create topics/t
        create topics/t/groups/g
        send a queue=topics/t
        -> sent
        lease queue=topics/t/groups/g timeout=10
        -> a#1 deliveries=1 until=10
        reserve a#1
        after 5
        take a queue=topics/t/groups/g look
        -> a#2 deliveries=1 until=5
        after 5
        take a queue=topics/t/groups/g look
        -> a#2 as before deliveries=2 until=10",
    );
}

#[test]
fn a_fetched_reservation_can_be_undone_unless_it_was_extended() {
    check(
        "create topics/t
        create topics/t/groups/g
        send a queue=topics/t
        -> sent
        lease queue=topics/t/groups/g timeout=300
        -> a#1 deliveries=1 until=300
        reserve a#1
        take a queue=topics/t/groups/g timeout=10
        -> a#1 as before deliveries=1 until=10
        extend a#1 by=60
        undo a#1
        -> undone 0
        held a#1
        -> held until=60
        lease queue=topics/t/groups/g
        -> nothing
        reserve a#1
        take a queue=topics/t/groups/g timeout=10
        -> a#1 as before deliveries=1 until=10
        undo a#1
        -> undone 1
        lease queue=topics/t/groups/g
        -> a#2 deliveries=1 until=60",
    );
}

#[test]
fn an_unfetched_reservation_expires_or_ends_with_the_push() {
    check(
        "create topics/t
        trigger x topic=t group=g retry=5
        -> x t>g
        -> pushers look again
        create topics/t/groups/g
        send a queue=topics/t
        -> sent
        lease queue=topics/t/groups/g timeout=300 pushes
        -> a#1 deliveries=1 until=300
        reserve a#1
        after 300
        lease queue=topics/t/groups/g timeout=300 pushes
        -> a#2 deliveries=2 until=600
        reserve a#2
        end_call a#2
        show queue=topics/t/groups/g
        -> delayed=1 why=all_delayed until=305
        after 5
        take a queue=topics/t/groups/g
        -> a#3 deliveries=3 until=365",
    );
}

#[test]
fn a_successful_push_keeps_the_lease_unless_the_handler_moved_its_deadline() {
    check(
        "create topics/t
        trigger x topic=t group=g concurrency=1 deliveries_max=2
        -> x t>g
        -> pushers look again
        create topics/t/groups/g
        send a b queue=topics/t
        -> sent
        lease queue=topics/t/groups/g timeout=300 pushes
        -> a#1 deliveries=1 until=300
        end_call a#1
        held a#1
        -> held until=300
        extend a#1 by=20
        held a#1
        -> held until=20
        lease queue=topics/t/groups/g timeout=300 pushes
        -> nothing
        end_call a#1
        held a#1
        -> not held
        show queue=topics/t/groups/g
        -> ready=1 delayed=1 why=delivering
        lease queue=topics/t/groups/g timeout=300 pushes
        -> b#1 deliveries=1 until=300
        ack b#1
        end_call b#1
        -> stale b acked
        after 20
        lease queue=topics/t/groups/g timeout=300 pushes
        -> a#2 deliveries=2 until=320
        extend a#2 by=20
        end_call a#2
        after 20
        show queue=topics/t/groups/g
        -> why=empty",
    );
}

/// Runs `steps` after the handler of `a#1` has extended its lease to 20 and returned.
fn check_rescheduled(deliveries_max: u32, steps: &str) {
    check(&format!(
        "create failed
        create topics/t
        trigger x topic=t group=g deliveries_max={deliveries_max} dead=failed
        -> x t>g
        -> pushers look again
        create topics/t/groups/g
        send a queue=topics/t
        -> sent
        lease queue=topics/t/groups/g timeout=300 pushes
        -> a#1 deliveries=1 until=300
        extend a#1 by=20 asked=5
        end_call a#1
        {steps}"
    ));
}

#[test]
fn a_handler_that_extended_and_returned_can_extend_and_ack_even_on_its_last_delivery() {
    for deliveries_max in [1, 2] {
        check_rescheduled(
            deliveries_max,
            "after 19
            extend a#1 by=20
            after 19
            ack a#1
            after 1
            lease queue=topics/t/groups/g timeout=300 pushes
            -> nothing
            lease queue=failed
            -> nothing",
        );
    }
}

#[test]
fn a_late_renewal_does_not_move_a_rescheduled_delivery() {
    check_rescheduled(
        2,
        "extend a#1 by=300 asked=4
        after 20
        ack a#1
        -> stale a
        lease queue=topics/t/groups/g timeout=300 pushes
        -> a#2 deliveries=2 until=320",
    );
}

#[test]
fn a_nack_ends_the_hold_on_a_rescheduled_delivery() {
    check_rescheduled(
        2,
        "nack a#1 delay=5
        ack a#1
        -> stale a
        after 5
        lease queue=topics/t/groups/g timeout=300 pushes
        -> a#2 deliveries=2 until=305",
    );
}

#[test]
fn a_rescheduled_last_delivery_is_dead_lettered_at_its_deadline() {
    check_rescheduled(
        1,
        "after 19
        show queue=failed
        -> why=empty
        after 1
        show queue=failed bytes
        -> waiting=3 in_all=3",
    );
}

#[test]
fn a_message_out_of_deliveries_is_copied_to_the_dead_letter_queue() {
    check(
        "create failed
        create topics/t
        trigger x topic=t group=g deliveries_max=1 dead=failed
        -> x t>g
        -> pushers look again
        create topics/t/groups/g
        create topics/t/groups/h
        send a b queue=topics/t bytes=70000
        -> sent
        send c queue=topics/t
        -> sent
        lease queue=topics/t/groups/g max=3 timeout=10 pushes
        -> a#1 deliveries=1 until=10, b#1 deliveries=1 until=10, c#1 deliveries=1 until=10
        nack a#1
        after 10
        show queue=topics/t/groups/g
        -> why=empty
        show queue=topics/t
        -> ready=3 why=delivering
        show queue=failed bytes
        -> waiting=140007 in_all=140007
        reopen
        -> pushers look again
        lease queue=failed max=3
        -> waits
        -> it: copy1#1 deliveries=1 until=41 dead_of=topics/t/groups/g reason=attemptsspent, copy2#1 deliveries=1 until=41 dead_of=topics/t/groups/g reason=attemptsspent, copy3#1 deliveries=1 until=41 dead_of=topics/t/groups/g reason=attemptsspent
        lease queue=topics/t/groups/h max=3
        -> waits
        -> it: a#2 deliveries=1 until=71, b#2 deliveries=1 until=71, c#2 deliveries=1 until=71
        ack copy1#1 copy2#1 copy3#1
        show queue=failed
        -> why=empty
        delete failed force
        -> deleted
        send d queue=topics/t
        -> sent
        lease queue=topics/t/groups/g pushes
        -> d#1 deliveries=1 until=71
        nack d#1
        show queue=topics/t/groups/g
        -> why=empty",
    );
}

#[test]
fn why_reports_what_keeps_a_trigger_from_pushing() {
    check(
        "create topics/t
        create topics/t/partitions/d
        create topics/t/groups/g
        send a queue=topics/t/partitions/d
        -> sent
        show queue=topics/t/groups/g
        -> ready=1 why=no_deployment d
        deploy d d-1:t:g delay=10
        -> d-1 t>g of d current
        -> pushers look again
        show queue=topics/t/groups/g
        -> ready=1 why=trigger_starts trigger=d-1 at=10
        after 10
        show queue=topics/t/groups/g
        -> ready=1 why=delivering
        trouble d-1 since=10 next=12
        show queue=topics/t/groups/g
        -> ready=1 why=target_down trigger=d-1 since=10 until=12
        triggers
        -> d-1 t>g of d current refused
        trouble d-1
        show queue=topics/t/groups/g
        -> ready=1 why=delivering
        undeploy d
        -> d-1 t>g of d current
        -> pushers look again
        show queue=topics/t/groups/g
        -> ready=1 why=no_deployment d
        deploy e e-1:t:g
        -> e-1 t>g of e current
        -> pushers look again
        show queue=topics/t/groups/g
        -> ready=1 why=no_deployment d
        lease queue=topics/t/groups/g look
        -> a#1 deliveries=1 until=10
        show queue=topics/t/groups/g
        -> ready=1 why=delivering",
    );
}

#[test]
fn a_report_about_an_earlier_trigger_with_the_same_id_is_ignored() {
    check(
        "trigger x topic=t group=g
        -> x t>g
        -> pushers look again
        trouble x since=1
        triggers
        -> x t>g refused
        untrigger x
        -> x t>g refused
        -> pushers look again
        trigger x topic=t group=g
        -> x t>g
        -> pushers look again
        trouble x since=1
        triggers
        -> x t>g refused",
    );
}

#[test]
fn a_trigger_without_a_deployment_skips_the_messages_of_deployments() {
    check(
        "create topics/t
        create topics/t/partitions/d
        create topics/t/partitions/e
        create topics/t/groups/g
        trigger x topic=t group=g
        -> x t>g
        -> pushers look again
        deploy d d-1:t:g
        -> d-1 t>g of d current
        -> pushers look again
        send a queue=topics/t/partitions/d
        -> sent
        send b queue=topics/t/partitions/e
        -> sent
        send c queue=topics/t
        -> sent
        lease queue=topics/t/groups/g max=10 pushes
        -> b#1 deliveries=1 until=60
        lease queue=topics/t/groups/g max=10 pushes partition=d unpinned
        -> a#1 deliveries=1 until=60, c#1 deliveries=1 until=60
        undeploy d
        -> d-1 t>g of d current
        -> pushers look again
        nack a#1 c#1
        lease queue=topics/t/groups/g max=10 pushes
        -> nothing
        after 60
        lease queue=topics/t/groups/g max=10 pushes
        -> b#2 deliveries=2 until=120, a#2 deliveries=2 until=120, c#2 deliveries=2 until=120",
    );
}

#[test]
fn why_reports_unpartitioned_messages_that_the_current_deployment_has_no_trigger_for() {
    check(
        "create topics/t
        create topics/t/groups/g
        deploy d d-1:t:g
        -> d-1 t>g of d current
        -> pushers look again
        deploy e e-1:t:other
        -> e-1 t>other of e current
        -> pushers look again
        send a queue=topics/t
        -> sent
        show queue=topics/t/groups/g
        -> ready=1 why=no_deployment e
        lease queue=topics/t/groups/g pushes partition=d
        -> nothing
        undeploy e
        -> e-1 t>other of e current
        -> pushers look again
        trouble d-1 since=0
        show queue=topics/t/groups/g
        -> ready=1 why=target_down trigger=d-1 since=0 until=0
        lease queue=topics/t/groups/g look
        -> a#1 deliveries=1 until=0
        show queue=topics/t/groups/g
        -> ready=1 why=target_down trigger=d-1 since=0 until=0",
    );
}

#[test]
fn a_push_only_group_is_kept_for_the_usual_time_after_its_trigger_is_deleted() {
    check(
        "create topics/t retention=1h
        create topics/t/groups/g
        trigger x topic=t group=g
        -> x t>g
        -> pushers look again
        after 200h
        lease queue=topics/t/groups/g pushes
        -> nothing
        untrigger x
        -> x t>g
        -> pushers look again
        after 100h
        list groups
        -> topics/t/groups/g why=empty
        after 100h
        list groups
        -> none",
    );
}

#[test]
fn a_group_with_a_trigger_is_kept_without_polls() {
    check(
        "create topics/t retention=1h
        create topics/t/groups/g
        create topics/t/groups/h
        trigger x topic=t group=g
        -> x t>g
        -> pushers look again
        after 200h
        list groups
        -> topics/t/groups/g why=empty",
    );
}

#[test]
fn a_reservation_can_be_taken_from_any_deployment() {
    check(
        "create topics/t
        create topics/t/partitions/d
        create topics/t/groups/g
        send a queue=topics/t/partitions/d
        -> sent
        lease queue=topics/t/groups/g pushes
        -> a#1 deliveries=1 until=60
        take a queue=topics/t/groups/g partition=e
        -> refused: message_not_found
        reserve a#1
        take a queue=topics/t/groups/g partition=e
        -> a#1 as before deliveries=1 until=60",
    );
}

/// Leaves `copy1` in `failed`: the dead letter of group `g` for a message that has expired in its topic.
const DEAD_LETTER: &str = "create failed
    create topics/t retention=1000
    trigger x topic=t group=g deliveries_max=1 dead=failed
    -> x t>g
    -> pushers look again
    create topics/t/groups/g
    create topics/t/groups/h
    send a queue=topics/t bytes=70000 ttl=60
    -> sent
    lease queue=topics/t/groups/g pushes
    -> a#1 deliveries=1 until=60
    nack a#1
    after 100
    lease queue=failed
    -> copy1#1 deliveries=1 until=130 dead_of=topics/t/groups/g reason=attemptsspent
    nack copy1#1";

#[test]
fn a_redrive_returns_a_dead_letter_to_its_group_only() {
    check(&format!(
        "{DEAD_LETTER}
        move copy1 queue=failed
        -> copy1 to topics/t/groups/g
        show queue=failed
        -> why=empty
        show queue=topics/t/groups/h
        -> why=empty
        lease queue=topics/t/groups/h
        -> nothing
        take copy1 queue=topics/t/groups/h
        -> refused: message_not_found
        take copy1 queue=topics/t/groups/g timeout=10
        -> copy1#2 deliveries=1 until=110
        take copy1 queue=topics/t/groups/g
        -> refused: message_leased
        nack copy1#2
        show queue=topics/t/groups/g
        -> why=empty
        lease queue=failed
        -> copy2#1 deliveries=1 until=130 dead_of=topics/t/groups/g reason=attemptsspent
        after 1000
        show queue=topics/t
        -> why=empty"
    ));
}

#[test]
fn a_dead_letter_older_than_its_topics_retention_gets_a_full_retention_from_the_redrive() {
    check(&format!(
        "{DEAD_LETTER}
        after 2000
        move copy1 queue=failed
        -> copy1 to topics/t/groups/g
        after 999
        show queue=topics/t/groups/g
        -> ready=1 why=delivering
        after 1
        show queue=topics/t/groups/g
        -> why=empty"
    ));
}

#[test]
fn only_a_purge_after_the_redrive_removes_it_from_its_group() {
    check(&format!(
        "{DEAD_LETTER}
        purge queue=topics/t/groups/g
        -> purged 0
        move copy1 queue=failed
        -> copy1 to topics/t/groups/g
        show queue=topics/t/groups/g
        -> ready=1 why=delivering
        purge queue=topics/t/groups/g
        -> purged 1
        lease queue=topics/t/groups/g
        -> nothing"
    ));
}

#[test]
fn a_dead_letter_whose_group_was_deleted_is_skipped() {
    check(&format!(
        "{DEAD_LETTER}
        delete topics/t/groups/g
        -> deleted
        move copy1 queue=failed
        -> nothing, skipped copy1"
    ));
}
