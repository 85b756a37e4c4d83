//! Sends from SQL. The sender has already committed, so a rejected message must stay visible as cancelled.

use crate::check::check;

#[test]
fn messages_are_sent_in_the_order_of_the_intake() {
    check(
        "create jobs
        sql send a b
        sql send c priority=1
        take_in
        after 1
        send d
        -> sent
        lease max=4
        -> c#1 deliveries=1 until=31, a#1 deliveries=1 until=31, b#1 deliveries=1 until=31, d#1 deliveries=1 until=31
        settle ack=a#1 ack=b#1 ack=c#1 ack=d#1
        show
        -> why=empty",
    );
}

#[test]
fn a_delay_counts_from_the_send_and_retention_from_the_intake() {
    check(
        "create jobs retention=60
        sql send a delay=20
        sql send b visible=50
        sql send c delay=5
        after 10
        take_in
        lease max=3
        -> c#1 deliveries=1 until=40
        get a
        -> a delayed counts=0/0/0 due=20 expires=70
        get b
        -> b delayed counts=0/0/0 due=50 expires=70",
    );
}

#[test]
fn a_message_that_would_expire_before_it_is_visible_is_rejected() {
    check(
        "create jobs retention=60
        after 10
        sql send a visible=70
        sql send b visible=69
        sql send c visible=30 ttl=20
        take_in
        get a
        -> a cancelled counts=0/0/0 due=10 expires=86410 dead_of=jobs reason=refused
        get b
        -> b delayed counts=0/0/0 due=69 expires=70
        get c
        -> c cancelled counts=0/0/0 due=10 expires=86410 dead_of=jobs reason=refused",
    );
}

#[test]
fn an_unsendable_message_is_stored_as_cancelled_with_the_reason() {
    check(
        "create jobs
        create other
        sql send a key=k
        take_in
        sql send b key=k
        sql send c queue=gone
        sql send d delay=2000h
        sql send e queue=other
        delete other
        -> deleted
        take_in
        get a
        -> a ready counts=0/0/0 due=0 expires=345600
        get b
        -> b cancelled counts=0/0/0 due=0 expires=86400 dead_of=jobs reason=deduplicated
        get c queue=gone
        -> c cancelled counts=0/0/0 due=0 expires=86400 dead_of=gone reason=queuedeleted
        get d
        -> d cancelled counts=0/0/0 due=0 expires=86400 dead_of=jobs reason=refused
        get e queue=other
        -> e cancelled counts=0/0/0 due=0 expires=86400 dead_of=other reason=queuedeleted
        get c
        -> refused: message_not_found
        show
        -> ready=1 why=no_consumer since=unknown
        reopen
        get c queue=gone
        -> c cancelled counts=0/0/0 due=0 expires=86400 dead_of=gone reason=queuedeleted
        after 24h
        get b
        -> refused: message_not_found
        get c queue=gone
        -> refused: queue_not_found",
    );
}

#[test]
fn sql_and_api_sends_cannot_reuse_each_others_idempotency_keys() {
    check(
        "create jobs
        sql send a key=k
        take_in
        send b key=k digest=7
        -> refused: idempotency_key_reused
        send c key=l digest=7
        -> sent
        sql send d key=l
        take_in
        get d
        -> d cancelled counts=0/0/0 due=0 expires=86400 dead_of=jobs reason=deduplicated",
    );
}

#[test]
fn quotas_do_not_reject_committed_sends() {
    check(
        "with messages=1 keys=1
        create jobs
        sql send a b c
        sql send d key=k
        sql send e key=l
        take_in
        show
        -> ready=5 why=no_consumer since=unknown
        send f
        -> refused: message_limit",
    );
}

#[test]
fn a_send_to_a_topic_creates_its_partition() {
    check(
        "create topics/t
        create topics/t/groups/g
        sql send a queue=topics/t
        sql send b queue=topics/t partition=p
        take_in
        lease queue=topics/t/groups/g
        -> a#1 deliveries=1 until=60
        lease queue=topics/t/groups/g partition=p
        -> b#1 deliveries=1 until=60",
    );
}
