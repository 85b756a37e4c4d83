//! Every field and variant of the client and embedding types of 09e60e5. Programs use struct literals and exhaustive matches, so
//! adding a field, a variant or `#[non_exhaustive]` breaks them, and breaks this file.

/// Matches a value of each type exhaustively.
macro_rules! frozen {
    ($module:path: $($name:ident $shape:tt)+) => {
        const _: () = {
            use $module as module;
            $(frozen!(@ module::$name, $shape);)+
        };
    };
    (@ $type:ty, { $($field:ident)* }) => {
        { type Frozen = $type; let _ = |Frozen { $($field: _),* }: Frozen| (); }
    };
    (@ $type:ty, [ $($variant:ident $({ $($field:tt)* })?)* ]) => {
        { type Frozen = $type; let _ = |value: Frozen| match value { $(Frozen::$variant { $($($field: _),*)? } => ()),* }; }
    };
}

frozen! { millpond_client::backups:
    BackupState [ Running Done Failed ]
    Backup { name directory state create_time environments progress error }
    BackedUpEnvironment { name queue_count delivery_count bytes }
    BackupProgress { environment done_count total_count pages pages_left }
}

frozen! { millpond_client::error:
    Problem { type_uri title status detail instance code retryable effect retry_after_ms field value limit }
    Effect [ Applied None Unknown ]
}

frozen! { millpond_client::event:
    Event { id source kind subject time data_content_type data_schema extensions data }
    AttributeValue [ Boolean{0} Integer{0} String{0} ]
    Data [ Bytes{0} Json{0} Text{0} Url{0} ]
}

frozen! { millpond_client::message:
    Lease { message_id lease_generation delivery }
    LeasedMessage { message_id event lease delivery_count lease_expire_time }
    MessageState [ Cancelled Completed Dead Delayed Leased Ready Unknown ]
    Message { message_id queue topic state event priority delivery_count failure_count lost_lease_count
        send_time visible_time lease_expire_time expire_time dead_letter_time dead_letter_reason
        dead_letter_queue finish_time size_bytes }
    MessagePage { messages next_page_token }
    MessageData { content_type bytes }
}

frozen! { millpond_client::queue:
    Queue { name uid meta spec status }
    QueueMeta { generation etag create_time update_time display_name labels annotations }
    QueueSpec { visibility_timeout max_deliveries limit_counts lost_lease backoff at_limit dead_letter_queue
        order fresh_first concurrency_max leased_max retention finished_retention delay others }
    LostLease { spends_attempt in_a_row_max backs_off }
    Backoff { initial factor max jitter_min jitter_max }
    QueueStatus { observed_generation conditions ready_count leased_count delayed_count dead_letter_count
        finished_count paused why }
    Condition { kind status reason message last_transition_time }
    Why { reason detail since until }
    QueuePage { queues next_page_token }
}

frozen! { millpond_client::request:
    QueueQuery { page_size page_token filter order_by }
    DeleteQueue { etag allow_missing force validate_only }
    SendOptions { delay priority ttl idempotency_key }
    LeaseOptions { max_messages min_messages visibility_timeout wait max_wait }
    Settle { acks nacks extends sends require_all }
    SettleNack { lease delay }
    SettleExtend { lease visibility_timeout }
    SettleSend { queue topic partition events delay priority ttl }
    Settled { stale_leases sends }
    SentIds { message_ids }
    DeadLetterQuery { page_size page_token start_time end_time }
    Selection { start_time end_time message_ids }
    Redriven { redriven_count skipped_count }
    PurgeTarget [ All DeadLetters Waiting ]
}

frozen! { millpond_client::retry:
    RetryPolicy { tries base cap }
}

frozen! { millpond_client::source:
    Source [ Queue{0} Group{0} ]
    GroupReader { topic group partition start max_in_flight }
    Start [ Earliest Latest ]
    Destination [ Queue{0} Topic{topic partition} ]
}

frozen! { millpond_client::topic:
    Topic { name uid meta spec status }
    TopicSpec { retention delay others }
    TopicStatus { observed_generation conditions ready_count delayed_count }
    Group { name uid meta spec status }
    GroupSpec { visibility_timeout max_deliveries limit_counts lost_lease backoff order fresh_first
        concurrency_max leased_max others }
    GroupStatus { observed_generation conditions ready_count leased_count delayed_count paused why }
    TopicPage { topics next_page_token }
    GroupPage { groups next_page_token }
    PartitionPage { partitions next_page_token }
}

frozen! { millpond_client::trigger:
    NewTrigger { topic group target retry_after initial_delay max_deliveries max_concurrency dead_letter_queue
        visibility_timeout }
    Trigger { name trigger_id uid deployment current topic group target retry_after initial_delay
        max_deliveries max_concurrency dead_letter_queue visibility_timeout starts_at create_time state
        trouble pushes }
    TriggerTrouble { since error next_try }
    Deployment { name deployment_id current create_time triggers }
    PushCounts { total succeeded failed broken gave_up unreachable unwritable in_flight duration_p50_ms
        duration_p99_ms }
    PushRecord { at message_id delivery_count inline duration_ms outcome status error }
    TriggerPushes { pushes last }
    SigningSecret { secret since previous_until }
}

frozen! { millpond_client::worker:
    Delivery { message lost }
    Nack { reason delay }
    Tally { acked nacked returned lost }
}

frozen! { millpond_core::command:
    Command [ AppendUpload{0} BeginUpload{0} Browse{0} CancelUpload{0} CancelWait{0} CloseData{0}
        CreateQueue{0} DeleteMessage{0} DeleteQueue{0} DeleteTriggers{0} FinishUpload{0} GetMessage{0}
        GetQueue{queue} Lease{0} LeaseMessage{0} LeaseState{queue lease}
        ListQueues{listed after descending limit} ListTriggers MoveMessages{0} Once{0} OpenData{0}
        PauseQueue{queue} PurgeQueue{queue target} PutTriggers{0} ReportTrigger{id uid trouble}
        ResumeQueue{queue} Revive{0} Send{0} SetSecret{0} SetSpace{low} Settle{0} TakeExternal{0} Tick Undo{0}
        UpdateQueue{0} ]
    PutTriggers { deployment triggers validate_only }
    NewTrigger { id topic group target spec }
    TriggersOf [ Id{0} Deployment{0} ]
    Trouble { since error next_try }
    SetSecret { secret grace only_if_none }
    Browse { queue state after from until limit contents waiter }
    Cursor [ Ready{0} Due{0} ]
    Listed [ Queues Topics Groups{0} Partitions{0} ]
    Start [ Earliest Latest ]
    CreateQueue { name start spec annotations validate_only }
    DeleteQueue { name etag allow_missing force validate_only }
    UpdateQueue { name spec annotations etag allow_missing validate_only }
    Send { queue messages idempotency }
    NewMessage { content delay priority time_to_live }
    Idempotency { key digest }
    BeginUpload { queue message key wait waiter }
    AppendUpload { upload number data }
    FinishUpload { upload send }
    PinId { sequence incarnation }
    OpenData { queue message generation }
    MessageRef { queue message }
    MoveMessages { queue messages to before }
    PurgeTarget [ Waiting DeadLetters All ]
    Revive { queue messages before }
    Once { idempotency command }
    Lease { queue max_messages min_messages visibility_timeout wait max_wait waiter reading }
    Reading { partition unpinned pushes in_flight_max look }
    LeaseMessage { queue message visibility_timeout reading }
    LeaseRef { delivery message generation }
    Settle { settlements sends require }
    Settlement { queue lease action holder }
    Holder { asked_at partition }
    SettleAction [ Ack Extend{0} Nack{0} EndCall Reserve ]
    Require [ All Fresh ]
}

frozen! { millpond_core::outcome:
    Outcome [ Data{0} Browsed{0} Done LeaseHeld{0} Leased{0} Message{0} MessageDeleted Moved{moved skipped}
        Purged{0} Queue{0} Queues{views more} QueueDeleted{0} Repeated{0} Rejected{0} Revived{revived skipped}
        Secret{0} Sent{0} Settled{stale sent} Tallied{0} Triggers{0} Undone{0} UploadBegun{0} Waiting ]
    Stale { lease why }
    WhyStale [ Acked Over Returned Settling Taken Unknown ]
    Tally { done skipped }
    Browsed { at deliveries next contents }
    Sent { ids repeated }
    DataView { message pin chunk_bytes }
    Grant { delivery message generation delivery_count leased_at lease_until sent_at expires_at dead_letter }
    QueueView { queue counters waiting why }
    TriggerView { trigger current trouble }
    Why [ Paused{since} ConcurrencyFull{limit until} LeasedLimit{limit} TargetDown{trigger trouble}
        TriggerStarts{trigger at} NoDeployment{deployment} NoConsumer{since} Delivering AllDelayed{until}
        AllLeased{until} HeldByTransactions{since} AllDead Empty ]
    Rejection [ DeadLettersElsewhere{queue to} DeadLetterQueueInvalid{name problem} AlreadySettled{message}
        BeyondExpiry{expires_at requested} ConcurrencyReached{in_flight limit} ByteLimit{held more limit}
        DedupLimit{limit} EtagMismatch{current} IdempotencyKeyReused{key} MessageLimit{held more limit}
        MessageDelayed{message until} MessageLeased{message until} MessageNotFound{message}
        OutOfRange{field value limit} Paused{name} QueueInUse{by} QueueAlreadyExists{name}
        QueueLimit{what limit} QueueNotFound{name} LeaseStale{stale} StorageFull TriggerAlreadyExists{id}
        TriggerLimit{limit} TriggerNotFound{of} TriggerOverlaps{id other} RunLimit{limit}
        Unsuited{name wanted} UploadLimit{what limit} UploadLost WaiterLimit{limit} ]
    DeadLetterProblem [ Missing Itself Circle ]
    Effect [ Answered{waiter outcome} TriggersChanged TopicMade{topic} ]
}

frozen! { millpond_core::spec:
    QueueSpec { at_limit attempt_limit backoff concurrency_max delay finished_retention fresh_first leased_max
        lost_lease order retention visibility_timeout }
    AttemptLimit { max counts }
    Counted [ Deliveries Failures ]
    AtLimit [ Drop DeadLetterSet MoveTo{queue otherwise} ]
    Gone [ Drop DeadLetterSet ]
    Backoff { initial factor_permille max jitter_permille }
    LostLease { backs_off in_a_row_max spends_attempt }
    Order [ Visible Sent ]
    TriggerSpec { retry_after initial_delay max_deliveries max_concurrency dead_letter_queue lease }
}

frozen! { millpond_core::limits:
    CoreSettings { window_entries cached_rows due_per_batch due_per_busy_batch dedup_keys messages bytes
        browse_bytes queues topics groups partitions triggers runs remembered_acks waiters inline_bytes
        chunk_bytes uploads upload_bytes chunks_per_batch }
}

frozen! { millpond_core::row:
    EnvironmentRow { incarnation stamp next_sequence next_queue dedup_count leases_void_below }
    Role [ Queue Topic Partition{topic} Group{topic} Cursor{group log start} ]
    QueueRow { number role name uid generation revision created_at updated_at annotations spec paused_at
        purged_through dead_purged_through deleted sweep_owed settled_by_sql }
    CountersRow { queue ready delayed leased dead completed cancelled waiting_bytes leased_bytes dead_bytes
        finished_bytes total_sent total_delivered total_undone total_acked total_dead total_expired
        consumer_seen_at position }
    DataKind [ None Json Text Binary ]
    MessageContent { attributes data_kind data }
    Data [ Chunked{bytes} Whole{0} ]
    MessageRow { sequence content chunks }
    ChunkRow { sequence number data }
    UploadRow { sequence chunks }
    DeliveryState [ Delayed Ready Leased Completed Dead Cancelled ]
    DeadLetter { at reason queue }
    DeadReason [ AttemptsSpent LeasesLost Cancelled Deduplicated QueueDeleted Refused ]
    Hold [ Granted Extended Reserved ]
    DeliveryRow { sequence message queue chunks nonce sent_at size_bytes entered state priority retried
        order_at due_at leased_at expires_at lease_generation hold delivery_count failure_count
        lost_lease_count dead_letter }
    ReadyKey { priority_descending retried order_at sequence }
    DueKey { due_at sequence }
    DedupKey { queue key }
    DedupRow { key digest answer expires_at }
    SegmentRow { log index live }
    RunRow { cursor first last }
    TriggerRow { id number uid created_at deployment topic group target spec }
    SecretRow { current previous since }
}

frozen! { millpond_engine:
    EngineError [ Corrupt{0} EnvironmentNotFound{0} Full Overloaded{what limit} ShuttingDown Unavailable{0}
        Unknown{0} ]
    EngineSettings { environment apply_threads writer_threads reader_threads mailbox_commands mailbox_bytes
        environments_open closed_entries idle_close unavailable_wait }
    Answer { outcome contents receipt pin }
}

frozen! { millpond_store_sqlite:
    SqliteSettings { assume_restart cache_first_kib cache_other_kib checkpoint_wake_bytes
        checkpoint_inline_bytes reserve_bytes space_low_bytes space_low_permille synchronous }
    Synchronous [ Full Off ]
}

frozen! { millpond_store_postgres:
    PostgresSettings { schema assume_restart connect_timeout answer_timeout vacuum_after }
}
