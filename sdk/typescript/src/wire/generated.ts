// JSON bodies of the HTTP job API. Generated from docs/openapi.json, which describes each field, by `make generate`.
// Do not edit. To add a schema, list it in sdk/typescript/wire-generator/generate.ts.

export type paths = Record<string, never>;
export type webhooks = Record<string, never>;
export interface components {
    schemas: {
        AbortReason: "cancelled" | "deleted" | "failed" | "released";
        Attempt: {
            end_time: string;
            error?: string;
            number: number;
            outcome: components["schemas"]["AttemptOutcome"];
            queue: string;
            start_time: string;
            step?: string;
            worker?: string;
        };
        AttemptOutcome: "damaged" | "failed" | "lease_expired";
        Breaker: {
            error: string;
            group_id?: string;
            next_probe_time?: string;
            open_time: string;
            state: components["schemas"]["BreakerState"];
        };
        BreakerState: "open" | "recovering" | "expired";
        Cancellation: {
            id: string;
            lease_generation: string;
            number: number;
            queue: string;
            reason: components["schemas"]["AbortReason"];
        };
        CircuitBreaker: {
            failures: number;
            max_open: string;
        };
        FailureReason: "failed" | "cancelled" | "expired";
        FetchedJob: {
            batch_counts?: components["schemas"]["MemberCounts"];
            batch_id?: string;
            caller?: components["schemas"]["JobCaller"];
            data: unknown;
            expire_in: string;
            group?: components["schemas"]["JobGroup"];
            has_input?: boolean;
            heartbeat?: string;
            id: string;
            lease_generation?: string;
            priority: number;
            queue: string;
            repaired?: boolean;
            resumed?: boolean;
            retry_count: number;
            source?: components["schemas"]["JobSource"];
            state: components["schemas"]["JobState"];
            step_count?: number;
            step_scope?: string;
            trace_context?: {
                [key: string]: string;
            };
            workflow?: components["schemas"]["JobWorkflow"];
        };
        HeldGroup: {
            id: string;
            until: string;
        };
        Job: {
            attempts?: components["schemas"]["Attempt"][];
            batch_counts?: components["schemas"]["MemberCounts"];
            batch_id?: string;
            blocked: boolean;
            blocking: boolean;
            caller?: components["schemas"]["JobCaller"];
            chunk_count?: number;
            cost?: number;
            create_time: string;
            data: unknown;
            dead_letter?: string;
            dedup_key?: string;
            dedup_until?: string;
            delete_after: string;
            delete_failed_after?: string;
            departure_time?: string;
            error?: string;
            expire_in: string;
            finish_time?: string;
            first_start_time?: string;
            flow_id?: string;
            group?: components["schemas"]["JobGroup"];
            has_input?: boolean;
            heartbeat?: string;
            heartbeat_time?: string;
            id: string;
            keep_until: string;
            lease_generation?: string;
            logs?: components["schemas"]["LogLine"][];
            logs_dropped_count?: number;
            message_id: string;
            null_output?: boolean;
            on_complete?: string;
            on_failure?: string;
            on_failure_task?: string;
            on_parent_failure?: components["schemas"]["OnParentFailure"];
            original_retry_limit?: number;
            output?: unknown;
            output_error?: string;
            pending_dependencies: number;
            policy: components["schemas"]["Policy"];
            priority: number;
            progress?: unknown;
            queue: string;
            redriven_as?: components["schemas"]["JobName"];
            ref?: string;
            repaired?: boolean;
            repairs?: components["schemas"]["JobRepair"][];
            rerun_lost?: boolean;
            resumed?: boolean;
            retention: string;
            retry_backoff: boolean;
            retry_count: number;
            retry_delay: string;
            retry_delay_max?: string;
            retry_factor_permille?: number;
            retry_limit: number;
            root_id?: string;
            running_steps?: components["schemas"]["RunningStep"][];
            singleton_key?: string;
            source?: components["schemas"]["JobSource"];
            start_at: string;
            start_time?: string;
            state: components["schemas"]["JobState"];
            status?: components["schemas"]["JobStatus"];
            step_count?: number;
            step_scope?: string;
            task?: string;
            throttle_time?: string;
            trace_context?: {
                [key: string]: string;
            };
            waiting_for?: components["schemas"]["JobWait"];
            warnings?: string[];
            worker?: string;
            workflow?: components["schemas"]["JobWorkflow"];
        };
        JobCall: {
            child?: components["schemas"]["JobName"];
            completed: number;
            detached?: boolean;
            error?: string;
            failed: number;
            started: number;
            total: number;
        };
        JobCaller: {
            depth: number;
            id: string;
            name: string;
            queue: string;
        };
        JobCommitInput: {
            steps: {
                cancel?: string | null;
                cancel_all?: boolean | null;
                complete?: {
                    id: string;
                    lease_generation?: string | number | null;
                    null_output?: boolean | null;
                    output?: unknown;
                    output_error?: string | null;
                    retry_count?: number | null;
                } | null;
                queue: string;
                send?: {
                    cost?: number | null;
                    data?: unknown;
                    dead_letter?: string | null;
                    debounce?: boolean | null;
                    debounce_delay?: string | null;
                    debounce_delay_max?: string | null;
                    declared_options?: ("priority" | "retry_limit" | "retry_delay" | "retry_backoff" | "retry_delay_max" | "expire_in" | "retention" | "delete_after" | "delete_failed_after" | "heartbeat" | "dead_letter" | "retry_factor_permille" | "on_complete" | "on_failure" | "on_failure_task" | "rerun_lost" | "cost")[] | null;
                    dedup_key?: string | null;
                    dedup_window?: string | null;
                    delay?: string | null;
                    delete_after?: string | null;
                    delete_failed_after?: string | null;
                    expire_in?: string | null;
                    group?: {
                        id: string;
                        tier?: string | null;
                    } | null;
                    heartbeat?: string | null;
                    id?: string | null;
                    on_complete?: string | null;
                    on_failure?: string | null;
                    on_failure_task?: string | null;
                    priority?: number | null;
                    rerun_lost?: boolean | null;
                    retention?: string | null;
                    retry_backoff?: boolean | null;
                    retry_delay?: string | null;
                    retry_delay_max?: string | null;
                    retry_factor_permille?: number | null;
                    retry_limit?: number | null;
                    singleton_key?: string | null;
                    start_at?: string | null;
                    throttle?: string | null;
                    trace_context?: {
                        [key: string]: string;
                    } | null;
                } | null;
            }[];
        };
        JobCompleteInput: {
            include_queued?: boolean | null;
            jobs: {
                id: string;
                lease_generation?: string | number | null;
                null_output?: boolean | null;
                output?: unknown;
                output_error?: string | null;
                report?: {
                    chunks?: {
                        after?: number | null;
                        data?: unknown;
                        discard?: boolean | null;
                        dropped?: number | null;
                        step?: {
                            name: string;
                            occurrence?: number | null;
                            try?: number | null;
                        } | null;
                    }[] | null;
                    dropped_count?: number | null;
                    logs?: string[] | null;
                    number?: number | null;
                    progress?: unknown;
                    running_steps?: {
                        elapsed: string;
                        name: string;
                        occurrence?: number | null;
                    }[] | null;
                    warnings?: string[] | null;
                } | null;
                retry_count?: number | null;
            }[];
            output?: unknown;
        };
        JobDeclaration: {
            options: {
                [key: string]: unknown;
            };
            overrides: string[];
            tasks: {
                [key: string]: {
                    [key: string]: unknown;
                };
            };
        };
        JobFailInput: {
            delay?: string | null;
            jobs: {
                abort?: boolean | null;
                delay?: string | null;
                departed?: boolean | null;
                failed_step?: number | null;
                failed_steps?: number[] | null;
                id: string;
                lease_generation?: string | number | null;
                outage?: boolean | null;
                output?: unknown;
                report?: {
                    chunks?: {
                        after?: number | null;
                        data?: unknown;
                        discard?: boolean | null;
                        dropped?: number | null;
                        step?: {
                            name: string;
                            occurrence?: number | null;
                            try?: number | null;
                        } | null;
                    }[] | null;
                    dropped_count?: number | null;
                    logs?: string[] | null;
                    number?: number | null;
                    progress?: unknown;
                    running_steps?: {
                        elapsed: string;
                        name: string;
                        occurrence?: number | null;
                    }[] | null;
                    warnings?: string[] | null;
                } | null;
                retry_count?: number | null;
                timed_out?: boolean | null;
            }[];
            output?: unknown;
            terminal?: boolean | null;
        };
        JobFetchInput: {
            complete?: {
                id: string;
                lease_generation?: string | number | null;
                null_output?: boolean | null;
                output?: unknown;
                output_error?: string | null;
                report?: {
                    chunks?: {
                        after?: number | null;
                        data?: unknown;
                        discard?: boolean | null;
                        dropped?: number | null;
                        step?: {
                            name: string;
                            occurrence?: number | null;
                            try?: number | null;
                        } | null;
                    }[] | null;
                    dropped_count?: number | null;
                    logs?: string[] | null;
                    number?: number | null;
                    progress?: unknown;
                    running_steps?: {
                        elapsed: string;
                        name: string;
                        occurrence?: number | null;
                    }[] | null;
                    warnings?: string[] | null;
                } | null;
                retry_count?: number | null;
            }[] | null;
            fetch_number?: number | null;
            grace?: string | null;
            group_limit?: {
                default: number;
                tiers?: {
                    [key: string]: number;
                } | null;
            } | null;
            ignore_groups?: string[] | null;
            ignore_start_at?: boolean | null;
            ignores_cancellations?: boolean | null;
            include_limit_delay?: boolean | null;
            include_metadata?: boolean | null;
            max_jobs?: number | null;
            max_priority?: number | null;
            min_priority?: number | null;
            settled_by_sql?: boolean | null;
            wait?: string | null;
            worker?: {
                host: string;
                id: string;
                process_id: number;
            } | null;
            workflows?: {
                name: string;
                version: number;
            }[] | null;
        };
        JobFindInput: {
            after?: string | null;
            batch_id?: string | null;
            created_after?: string | null;
            created_before?: string | null;
            data?: unknown;
            dedup_key?: string | null;
            exclude_children?: boolean | null;
            finished_after?: string | null;
            finished_before?: string | null;
            flow_id?: string | null;
            group_id?: string | null;
            ids?: string[] | null;
            include_counts?: boolean | null;
            order?: "oldest" | "newest" | "last_finished" | null;
            page_size?: number | null;
            page_token?: string | null;
            singleton_key?: string | null;
            states?: ("created" | "retry" | "active" | "completed" | "cancelled" | "failed" | "ready" | "deferred" | "blocked")[] | null;
            task?: string | null;
            text?: string | null;
            waiting_for?: ("wait" | "call" | "sleep" | "run" | "none")[] | null;
        };
        JobFlowInput: {
            jobs: {
                cost?: number | null;
                data?: unknown;
                dead_letter?: string | null;
                debounce?: boolean | null;
                debounce_delay?: string | null;
                debounce_delay_max?: string | null;
                declared_options?: ("priority" | "retry_limit" | "retry_delay" | "retry_backoff" | "retry_delay_max" | "expire_in" | "retention" | "delete_after" | "delete_failed_after" | "heartbeat" | "dead_letter" | "retry_factor_permille" | "on_complete" | "on_failure" | "on_failure_task" | "rerun_lost" | "cost")[] | null;
                dedup_key?: string | null;
                dedup_window?: string | null;
                delay?: string | null;
                delete_after?: string | null;
                delete_failed_after?: string | null;
                depends_on?: string[] | null;
                expire_in?: string | null;
                group?: {
                    id: string;
                    tier?: string | null;
                } | null;
                heartbeat?: string | null;
                id?: string | null;
                on_complete?: string | null;
                on_failure?: string | null;
                on_failure_task?: string | null;
                on_parent_failure?: "block" | "cancel" | "run" | null;
                priority?: number | null;
                queue: string;
                ref: string;
                rerun_lost?: boolean | null;
                retention?: string | null;
                retry_backoff?: boolean | null;
                retry_delay?: string | null;
                retry_delay_max?: string | null;
                retry_factor_permille?: number | null;
                retry_limit?: number | null;
                send_id?: string | null;
                singleton_key?: string | null;
                start_at?: string | null;
                throttle?: string | null;
                trace_context?: {
                    [key: string]: string;
                } | null;
            }[];
        };
        JobGroup: {
            id: string;
            tier?: string;
        };
        JobName: {
            id: string;
            queue: string;
        };
        JobQueue: {
            create_time: string;
            database_id?: string;
            declaration?: components["schemas"]["JobDeclaration"];
            events: string[];
            id: string;
            name: string;
            spec: components["schemas"]["JobQueueSpec"];
            status: components["schemas"]["JobQueueStatus"];
            subscriptions: components["schemas"]["JobSubscription"][];
            uid: string;
            update_time: string;
        };
        JobQueueInput: {
            annotations?: {
                [key: string]: string;
            } | null;
            circuit_breaker?: {
                failures?: number | null;
                max_open?: string | null;
            } | boolean | null;
            concurrency_max?: number | null;
            cost?: number | null;
            dead_letter?: string | null;
            delete_after?: string | null;
            delete_failed_after?: string | null;
            expire_in?: string | null;
            fair?: boolean | null;
            group_rate_limit?: {
                count_resumes?: boolean | null;
                max: number;
                per: string;
            } | null;
            heartbeat?: string | null;
            limit?: string | null;
            on_complete?: string | null;
            on_failure?: string | null;
            on_failure_task?: string | null;
            policy?: "standard" | "short" | "singleton" | "stately" | "exclusive" | "key_strict_fifo" | null;
            rate_limit?: {
                count_resumes?: boolean | null;
                max: number;
                per: string;
            } | null;
            rerun_lost?: boolean | null;
            retention?: string | null;
            retry_backoff?: boolean | null;
            retry_delay?: string | null;
            retry_delay_max?: string | null;
            retry_factor_permille?: number | null;
            retry_limit?: number | null;
            tier_weights?: {
                [key: string]: number;
            } | null;
            warning_size?: number | null;
        };
        JobQueueList: {
            job_queues: components["schemas"]["JobQueue"][];
            next_page_token: string;
        };
        JobQueueSpec: {
            annotations: {
                [key: string]: string;
            };
            circuit_breaker?: components["schemas"]["CircuitBreaker"];
            concurrency_max?: number;
            cost?: number;
            dead_letter?: string;
            delete_after: string;
            delete_failed_after?: string;
            expire_in: string;
            fair?: boolean;
            group_rate_limit?: components["schemas"]["JobRateLimit"];
            heartbeat?: string;
            limit?: string;
            on_complete?: string;
            on_failure?: string;
            on_failure_task?: string;
            policy: components["schemas"]["Policy"];
            rate_limit?: components["schemas"]["JobRateLimit"];
            rerun_lost?: boolean;
            retention: string;
            retry_backoff: boolean;
            retry_delay: string;
            retry_delay_max?: string;
            retry_factor_permille?: number;
            retry_limit: number;
            tier_weights?: {
                [key: string]: number;
            };
            warning_size: number;
        };
        JobQueueStatus: {
            active_count: number;
            active_keys: string[];
            backlog_warning: boolean;
            blocked_count: number;
            breakers?: components["schemas"]["Breaker"][];
            cancelled_count: number;
            completed_count: number;
            deferred_count: number;
            failed_count: number;
            held_groups?: components["schemas"]["HeldGroup"][];
            held_until?: string;
            last_sample?: components["schemas"]["Sample"];
            limit_held_until?: string;
            pause_time?: string;
            paused: boolean;
            queued_count: number;
            ready_count: number;
            ready_oldest_seconds: number;
            redriven_count?: number;
            total_count: number;
            waiting_count?: number;
            why: components["schemas"]["Why"];
        };
        JobQueueUpdateInput: {
            annotations?: {
                [key: string]: string;
            } | null;
            circuit_breaker?: {
                failures?: number | null;
                max_open?: string | null;
            } | boolean | null;
            concurrency_max?: number | null;
            cost?: number | null;
            dead_letter?: string | null;
            delete_after?: string | null;
            delete_failed_after?: string | null;
            expire_in?: string | null;
            fair?: boolean | null;
            group_rate_limit?: {
                count_resumes?: boolean | null;
                max: number;
                per: string;
            } | null;
            heartbeat?: string | null;
            limit?: string | null;
            on_complete?: string | null;
            on_failure?: string | null;
            on_failure_task?: string | null;
            rate_limit?: {
                count_resumes?: boolean | null;
                max: number;
                per: string;
            } | null;
            rerun_lost?: boolean | null;
            reset?: ("retry_limit" | "retry_delay" | "retry_backoff" | "retry_delay_max" | "expire_in" | "retention" | "delete_after" | "delete_failed_after" | "heartbeat" | "dead_letter" | "retry_factor_permille" | "on_complete" | "on_failure" | "on_failure_task" | "rerun_lost" | "cost" | "policy" | "fair" | "tier_weights" | "concurrency_max" | "rate_limit" | "group_rate_limit" | "limit" | "circuit_breaker" | "warning_size")[] | null;
            retention?: string | null;
            retry_backoff?: boolean | null;
            retry_delay?: string | null;
            retry_delay_max?: string | null;
            retry_factor_permille?: number | null;
            retry_limit?: number | null;
            tier_weights?: {
                [key: string]: number;
            } | null;
            warning_size?: number | null;
        };
        JobRateLimit: {
            count_resumes?: boolean;
            max: number;
            per: string;
        };
        JobRedriveInput: {
            created_before?: string;
            data?: unknown;
            destination?: string | null;
            ids?: string[];
            keep_blocked?: boolean | null;
            limit?: number | null;
            reset_options?: boolean | null;
            source_queue?: string;
            validate_only?: boolean | null;
        };
        JobRepair: {
            discarded_count: number;
            from_step?: string;
            input_changed: boolean;
            time: string;
        };
        JobSchedule: {
            annotations: {
                [key: string]: string;
            };
            create_time: string;
            every_occurrence: boolean;
            expression: string;
            job: {
                cost?: number | null;
                data?: unknown;
                dead_letter?: string | null;
                debounce?: boolean | null;
                debounce_delay?: string | null;
                debounce_delay_max?: string | null;
                declared_options?: ("priority" | "retry_limit" | "retry_delay" | "retry_backoff" | "retry_delay_max" | "expire_in" | "retention" | "delete_after" | "delete_failed_after" | "heartbeat" | "dead_letter" | "retry_factor_permille" | "on_complete" | "on_failure" | "on_failure_task" | "rerun_lost" | "cost")[] | null;
                dedup_key?: string | null;
                dedup_window?: string | null;
                delay?: string | null;
                delete_after?: string | null;
                delete_failed_after?: string | null;
                expire_in?: string | null;
                group?: {
                    id: string;
                    tier?: string | null;
                } | null;
                heartbeat?: string | null;
                on_complete?: string | null;
                on_failure?: string | null;
                on_failure_task?: string | null;
                priority?: number | null;
                rerun_lost?: boolean | null;
                retention?: string | null;
                retry_backoff?: boolean | null;
                retry_delay?: string | null;
                retry_delay_max?: string | null;
                retry_factor_permille?: number | null;
                retry_limit?: number | null;
                singleton_key?: string | null;
                start_at?: string | null;
                throttle?: string | null;
            };
            key: string;
            kind: components["schemas"]["ScheduleKind"];
            last_job_id?: string;
            last_skip_reason?: components["schemas"]["SkipReason"];
            last_skip_time?: string;
            last_time?: string;
            min_interval: string;
            missed: components["schemas"]["Missed"];
            next_time?: string;
            pause_time?: string;
            paused: boolean;
            queue: string;
            recent: components["schemas"]["Occurrence"][];
            skipped_count: number;
            time_zone: string;
            upcoming?: string[];
            update_time: string;
        };
        JobScheduleInput: {
            annotations?: {
                [key: string]: string;
            } | null;
            every_occurrence?: boolean | null;
            expression: string;
            job?: {
                cost?: number | null;
                data?: unknown;
                dead_letter?: string | null;
                debounce?: boolean | null;
                debounce_delay?: string | null;
                debounce_delay_max?: string | null;
                declared_options?: ("priority" | "retry_limit" | "retry_delay" | "retry_backoff" | "retry_delay_max" | "expire_in" | "retention" | "delete_after" | "delete_failed_after" | "heartbeat" | "dead_letter" | "retry_factor_permille" | "on_complete" | "on_failure" | "on_failure_task" | "rerun_lost" | "cost")[] | null;
                dedup_key?: string | null;
                dedup_window?: string | null;
                delay?: string | null;
                delete_after?: string | null;
                delete_failed_after?: string | null;
                expire_in?: string | null;
                group?: {
                    id: string;
                    tier?: string | null;
                } | null;
                heartbeat?: string | null;
                id?: string | null;
                on_complete?: string | null;
                on_failure?: string | null;
                on_failure_task?: string | null;
                priority?: number | null;
                rerun_lost?: boolean | null;
                retention?: string | null;
                retry_backoff?: boolean | null;
                retry_delay?: string | null;
                retry_delay_max?: string | null;
                retry_factor_permille?: number | null;
                retry_limit?: number | null;
                singleton_key?: string | null;
                start_at?: string | null;
                throttle?: string | null;
                trace_context?: {
                    [key: string]: string;
                } | null;
            } | null;
            key?: string | null;
            look_back?: string | null;
            min_interval?: string | null;
            missed?: "skip" | "once" | null;
            time_zone?: string | null;
        };
        JobSendInput: {
            after?: string | null;
            jobs: {
                cost?: number | null;
                data?: unknown;
                dead_letter?: string | null;
                debounce?: boolean | null;
                debounce_delay?: string | null;
                debounce_delay_max?: string | null;
                declared_options?: ("priority" | "retry_limit" | "retry_delay" | "retry_backoff" | "retry_delay_max" | "expire_in" | "retention" | "delete_after" | "delete_failed_after" | "heartbeat" | "dead_letter" | "retry_factor_permille" | "on_complete" | "on_failure" | "on_failure_task" | "rerun_lost" | "cost")[] | null;
                dedup_key?: string | null;
                dedup_window?: string | null;
                delay?: string | null;
                delete_after?: string | null;
                delete_failed_after?: string | null;
                expire_in?: string | null;
                group?: {
                    id: string;
                    tier?: string | null;
                } | null;
                heartbeat?: string | null;
                id?: string | null;
                on_complete?: string | null;
                on_failure?: string | null;
                on_failure_task?: string | null;
                priority?: number | null;
                rerun_lost?: boolean | null;
                retention?: string | null;
                retry_backoff?: boolean | null;
                retry_delay?: string | null;
                retry_delay_max?: string | null;
                retry_factor_permille?: number | null;
                retry_limit?: number | null;
                send_id?: string | null;
                singleton_key?: string | null;
                start_at?: string | null;
                throttle?: string | null;
                trace_context?: {
                    [key: string]: string;
                } | null;
            }[];
        };
        JobSignalSent: {
            created: boolean;
            id: string;
            queue: string;
        };
        JobSource: {
            create_time: string;
            has_input?: boolean;
            id: string;
            null_output?: boolean;
            output?: unknown;
            output_error?: string;
            queue: string;
            reason?: components["schemas"]["FailureReason"];
            retry_count: number;
            state?: components["schemas"]["JobState"];
        };
        JobState: "created" | "retry" | "active" | "completed" | "cancelled" | "failed";
        JobStatus: "ready" | "deferred" | "waiting" | "blocked" | "active" | "completed" | "failed" | "cancelled";
        JobStep: {
            call?: components["schemas"]["JobCall"];
            deadline?: string;
            end_time?: string;
            error?: unknown;
            final?: boolean;
            input_changed?: boolean;
            kind: components["schemas"]["StepKind"];
            name: string;
            number: number;
            occurrence: number;
            optional?: boolean;
            order?: number;
            refused?: boolean;
            replay?: unknown;
            result?: unknown;
            signal_number?: number;
            signal_time?: string;
            start_time: string;
            started_after?: number;
            state: components["schemas"]["StepState"];
            superseded?: boolean;
            tries?: number;
            tries_refunded?: number;
        };
        JobStepResult: {
            error?: string;
            outcome: components["schemas"]["StepOutcome"];
            retry_limit?: number;
            step?: components["schemas"]["JobStep"];
        };
        JobStepsStored: {
            results: components["schemas"]["JobStepResult"][];
            wait_declined?: boolean;
        };
        JobSubscription: {
            create_time: string;
            event: string;
            update_time: string;
        };
        JobSuperviseInput: {
            queue?: string | null;
            sample?: boolean | null;
            statistics_retention?: string | null;
        };
        JobUpdateInput: {
            id?: string | null;
            job?: {
                cost?: number | null;
                data?: unknown;
                dead_letter?: string | null;
                delay?: string | null;
                delete_after?: string | null;
                delete_failed_after?: string | null;
                expire_in?: string | null;
                group?: {
                    id: string;
                    tier?: string | null;
                } | null;
                heartbeat?: string | null;
                on_complete?: string | null;
                on_failure?: string | null;
                on_failure_task?: string | null;
                priority?: number | null;
                rerun_lost?: boolean | null;
                retention?: string | null;
                retry_backoff?: boolean | null;
                retry_delay?: string | null;
                retry_delay_max?: string | null;
                retry_factor_permille?: number | null;
                retry_limit?: number | null;
                singleton_key?: string | null;
                start_at?: string | null;
                trace_context?: {
                    [key: string]: string;
                } | null;
            } | null;
            match?: "newest" | "oldest" | "all" | null;
            singleton_key?: string | null;
            upsert?: boolean | null;
        };
        JobWait: {
            deadline?: string;
            kind: components["schemas"]["StepKind"];
            name: string;
            sleep?: string;
        };
        JobWorkflow: {
            name: string;
            version: number;
        };
        JobsAffected: {
            ids: string[];
            refunded_ids?: string[];
        };
        JobsFetched: {
            completed_ids?: string[];
            jobs: (components["schemas"]["FetchedJob"] | components["schemas"]["Job"])[];
            limit_delay?: string;
        };
        JobsPurged: {
            deleted_count: number;
            skipped_count: number;
        };
        JobsRedriven: {
            conflict_count: number;
            destinations: components["schemas"]["RedriveDestination"][];
            limit_reached: boolean;
            redriven_count: number;
            skipped_count: number;
            unroutable_count: number;
        };
        JobsSent: {
            results: components["schemas"]["SentJob"][];
        };
        JobsUpdated: {
            existing_id?: string;
            ids: string[];
            inserted_count: number;
            reason?: components["schemas"]["RefusalReason"];
            updated_count: number;
        };
        LogLine: {
            attempt: number;
            text: string;
            time: string;
        };
        MemberCounts: {
            cancelled: number;
            completed: number;
            deleted: number;
            failed: number;
            pending: number;
            skipped?: number;
            total: number;
        };
        Missed: "skip" | "once";
        Occurrence: {
            job_id?: string;
            outcome: components["schemas"]["OccurrenceOutcome"];
            skip_reason?: components["schemas"]["SkipReason"];
            time: string;
        };
        OccurrenceOutcome: "sent" | "completed" | "failed" | "cancelled" | "skipped";
        OnParentFailure: "block" | "cancel" | "run";
        Percentile: {
            p: number;
            run_seconds: number | null;
            wait_seconds: number | null;
        };
        Policy: "standard" | "short" | "singleton" | "stately" | "exclusive" | "key_strict_fifo";
        Problem: {
            code: "beyond_expiry" | "byte_limit" | "concurrency_limit" | "credential_invalid" | "credential_scope" | "cross_origin" | "dedup_limit" | "deferred_limit" | "deployment_not_found" | "durability_lost" | "environment_not_found" | "etag_mismatch" | "event_conflict" | "event_not_found" | "group_already_exists" | "group_not_found" | "host_not_allowed" | "idempotency_key_reused" | "internal" | "invalid_field" | "invalid_state" | "job_conflict" | "job_not_found" | "key_limit" | "key_not_found" | "lease_stale" | "limit_not_found" | "malformed_json" | "message_delayed" | "message_limit" | "message_not_found" | "message_settled" | "method_not_allowed" | "missing_field" | "not_found" | "outcome_unknown" | "page_token_invalid" | "partition_not_found" | "payload_too_large" | "queue_already_exists" | "queue_limit" | "queue_not_found" | "queue_ops_cap" | "range_not_satisfiable" | "rate_limited" | "region_loop" | "region_not_found" | "region_unavailable" | "request_timeout" | "run_limit" | "server_overloaded" | "shutting_down" | "storage_corrupt" | "storage_full" | "storage_unavailable" | "subscription_already_exists" | "subscription_limit" | "subscription_not_found" | "target_not_allowed" | "topic_already_exists" | "topic_not_found" | "trigger_already_exists" | "trigger_limit" | "trigger_not_found" | "trigger_overlaps" | "unknown_field" | "unsuited_resource" | "unsupported_media_type" | "upload_limit" | "value_not_found" | "version_not_found" | "wake_target_not_found";
            detail: string;
            effect: "applied" | "none" | "unknown";
            field?: string;
            instance: string;
            limit?: string;
            reason?: string;
            retry_after_ms?: number;
            retryable: boolean;
            status: number;
            title: string;
            type: string;
            value?: string;
        };
        RedriveDestination: {
            conflict_count: number;
            count: number;
            queue: string;
        };
        RefusalReason: "duplicate_id" | "duplicate_key" | "policy" | "throttled" | "debounced";
        RunningStep: {
            name: string;
            occurrence: number;
            start_time: string;
        };
        Sample: {
            active_count: number;
            backlog_warning: boolean;
            completed_delta: number;
            created_delta: number;
            deferred_count: number;
            delta_seconds?: number;
            failed_count: number;
            failed_delta: number;
            percentiles?: components["schemas"]["Percentile"][];
            queued_count: number;
            ready_count: number;
            ready_oldest_seconds?: number;
            run_bins: number[];
            time: string;
            total_count: number;
            wait_bins: number[];
        };
        SampleList: {
            samples: components["schemas"]["Sample"][];
        };
        ScheduleKind: "cron" | "rrule";
        SentJob: {
            created: boolean;
            existing_id?: string;
            id: string;
            queue: string;
            reason?: components["schemas"]["RefusalReason"];
            skipped?: boolean;
        };
        SkipReason: "missed" | "duplicate_key" | "policy" | "throttled";
        StepKind: "run" | "sleep" | "wait" | "signal" | "call";
        StepOutcome: "stored" | "found" | "stale" | "refused";
        StepState: "completed" | "pending" | "timed_out" | "failed" | "cancelled";
        Why: {
            detail: string;
            reason: string;
            since?: string;
            until?: string;
        };
        WorkerWatchInput: {
            cancellations_after?: string | number | null;
            number: number;
            queues: {
                group_limit?: {
                    default: number;
                    tiers?: {
                        [key: string]: number;
                    } | null;
                } | null;
                ignore_groups?: string[] | null;
                ignore_start_at?: boolean | null;
                max_jobs?: number | null;
                max_priority?: number | null;
                min_priority?: number | null;
                queue: string;
                slots?: number | null;
                stopping?: string[] | null;
                version?: number | null;
                workflows?: {
                    name: string;
                    version: number;
                }[] | null;
            }[];
            wait?: string | null;
            wake_calls?: string[] | null;
            worker: {
                host: string;
                id: string;
                process_id: number;
            };
        };
        WorkerWatchResult: {
            cancelled?: components["schemas"]["Cancellation"][];
            ready: number[];
        };
    };
    responses: never;
    parameters: never;
    requestBodies: never;
    headers: never;
    pathItems: never;
}
export type AbortReason = components['schemas']['AbortReason'];
export type Attempt = components['schemas']['Attempt'];
export type AttemptOutcome = components['schemas']['AttemptOutcome'];
export type Breaker = components['schemas']['Breaker'];
export type BreakerState = components['schemas']['BreakerState'];
export type Cancellation = components['schemas']['Cancellation'];
export type CircuitBreaker = components['schemas']['CircuitBreaker'];
export type FailureReason = components['schemas']['FailureReason'];
export type FetchedJob = components['schemas']['FetchedJob'];
export type HeldGroup = components['schemas']['HeldGroup'];
export type Job = components['schemas']['Job'];
export type JobCall = components['schemas']['JobCall'];
export type JobCaller = components['schemas']['JobCaller'];
export type JobCommitInput = components['schemas']['JobCommitInput'];
export type JobCompleteInput = components['schemas']['JobCompleteInput'];
export type JobDeclaration = components['schemas']['JobDeclaration'];
export type JobFailInput = components['schemas']['JobFailInput'];
export type JobFetchInput = components['schemas']['JobFetchInput'];
export type JobFindInput = components['schemas']['JobFindInput'];
export type JobFlowInput = components['schemas']['JobFlowInput'];
export type JobGroup = components['schemas']['JobGroup'];
export type JobName = components['schemas']['JobName'];
export type JobQueue = components['schemas']['JobQueue'];
export type JobQueueInput = components['schemas']['JobQueueInput'];
export type JobQueueList = components['schemas']['JobQueueList'];
export type JobQueueSpec = components['schemas']['JobQueueSpec'];
export type JobQueueStatus = components['schemas']['JobQueueStatus'];
export type JobQueueUpdateInput = components['schemas']['JobQueueUpdateInput'];
export type JobRateLimit = components['schemas']['JobRateLimit'];
export type JobRedriveInput = components['schemas']['JobRedriveInput'];
export type JobRepair = components['schemas']['JobRepair'];
export type JobSchedule = components['schemas']['JobSchedule'];
export type JobScheduleInput = components['schemas']['JobScheduleInput'];
export type JobSendInput = components['schemas']['JobSendInput'];
export type JobSignalSent = components['schemas']['JobSignalSent'];
export type JobSource = components['schemas']['JobSource'];
export type JobState = components['schemas']['JobState'];
export type JobStatus = components['schemas']['JobStatus'];
export type JobStep = components['schemas']['JobStep'];
export type JobStepResult = components['schemas']['JobStepResult'];
export type JobStepsStored = components['schemas']['JobStepsStored'];
export type JobSubscription = components['schemas']['JobSubscription'];
export type JobSuperviseInput = components['schemas']['JobSuperviseInput'];
export type JobUpdateInput = components['schemas']['JobUpdateInput'];
export type JobWait = components['schemas']['JobWait'];
export type JobWorkflow = components['schemas']['JobWorkflow'];
export type JobsAffected = components['schemas']['JobsAffected'];
export type JobsFetched = components['schemas']['JobsFetched'];
export type JobsPurged = components['schemas']['JobsPurged'];
export type JobsRedriven = components['schemas']['JobsRedriven'];
export type JobsSent = components['schemas']['JobsSent'];
export type JobsUpdated = components['schemas']['JobsUpdated'];
export type LogLine = components['schemas']['LogLine'];
export type MemberCounts = components['schemas']['MemberCounts'];
export type Missed = components['schemas']['Missed'];
export type Occurrence = components['schemas']['Occurrence'];
export type OccurrenceOutcome = components['schemas']['OccurrenceOutcome'];
export type OnParentFailure = components['schemas']['OnParentFailure'];
export type Percentile = components['schemas']['Percentile'];
export type Policy = components['schemas']['Policy'];
export type Problem = components['schemas']['Problem'];
export type RedriveDestination = components['schemas']['RedriveDestination'];
export type RefusalReason = components['schemas']['RefusalReason'];
export type RunningStep = components['schemas']['RunningStep'];
export type Sample = components['schemas']['Sample'];
export type SampleList = components['schemas']['SampleList'];
export type ScheduleKind = components['schemas']['ScheduleKind'];
export type SentJob = components['schemas']['SentJob'];
export type SkipReason = components['schemas']['SkipReason'];
export type StepKind = components['schemas']['StepKind'];
export type StepOutcome = components['schemas']['StepOutcome'];
export type StepState = components['schemas']['StepState'];
export type Why = components['schemas']['Why'];
export type WorkerWatchInput = components['schemas']['WorkerWatchInput'];
export type WorkerWatchResult = components['schemas']['WorkerWatchResult'];
export type $defs = Record<string, never>;
export type operations = Record<string, never>;
