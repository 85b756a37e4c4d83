//! The rules in the order in which they run, most fundamental first.

mod catalogue;
mod chunks;
mod claims;
mod commits;
mod contents;
mod copies;
mod differential;
mod external;
mod fencing;
mod job_entries;
mod jobs;
mod logs;
mod records;
mod recovery;
mod scans;
mod specs;
mod triggers;

use crate::Place;

/// One rule of the contract.
#[derive(Clone, Copy, Debug)]
pub struct Rule {
    /// The requirement, as a sentence.
    pub name: &'static str,
    /// Checks a backend on fresh storage, and panics if it breaks the rule.
    pub check: fn(&mut dyn Place),
    /// Whether the rule needs application transactions.
    pub is_external: bool,
}

macro_rules! rules {
    ($name:ident $is_external:literal: $($module:ident: $($rule:ident),+;)+) => {
        const $name: &[Rule] = &[$($(
            Rule { name: stringify!($rule), check: $module::$rule, is_external: $is_external }
        ),+),+];
    };
}

rules! { OWNER_RULES false:
    commits:
        an_empty_environment_holds_nothing,
        a_delivery_is_inserted_updated_and_removed,
        every_field_of_a_delivery_round_trips,
        every_hold_round_trips_in_every_state,
        queues_and_counters_round_trip,
        removing_a_queue_removes_its_counters,
        an_idempotency_record_is_overwritten_and_deleted,
        idempotency_records_round_trip_with_every_response,
        idempotency_keys_are_compared_bytewise,
        an_invalid_commit_changes_nothing,
        a_commit_of_thousands_of_rows_is_complete,
        rows_are_returned_in_request_order,
        concurrent_readers_see_only_complete_commits;
    contents:
        contents_round_trip_byte_for_byte,
        contents_are_deleted_with_their_delivery;
    chunks:
        chunks_round_trip_byte_for_byte,
        a_single_chunk_payload_is_returned_in_full,
        a_multi_chunk_payload_is_returned_as_its_length,
        chunks_outlive_their_delivery,
        ranges_of_chunks_are_removed_exactly,
        invalid_chunk_changes_have_no_effect,
        uploads_are_overwritten_and_removed,
        uploads_are_scanned_in_order_of_their_sequence;
    copies:
        a_copy_has_the_content_byte_for_byte_and_outlives_its_source,
        a_copy_has_the_chunks_of_its_source,
        a_message_is_copied_before_it_is_deleted,
        one_message_is_copied_many_times_and_so_is_a_copy,
        chunks_of_a_copy_are_removed_without_those_of_its_source,
        copying_a_missing_message_changes_nothing,
        copying_onto_existing_rows_changes_nothing;
    scans:
        ready_order_is_priority_then_class_then_time_then_sequence,
        ready_order_holds_at_the_extremes,
        due_order_is_kept_for_each_queue_and_state,
        due_and_expiry_orders_hold_at_the_extremes,
        expiry_order_spans_queues_and_states,
        idempotency_records_are_scanned_from_a_given_time,
        consecutive_pages_have_no_gaps_or_duplicates,
        pages_are_correct_after_earlier_rows_are_deleted,
        no_row_of_a_timestamp_follows_its_last_sequence,
        the_end_is_exact,
        a_row_is_only_in_the_index_of_its_current_state;
    logs:
        segments_and_runs_round_trip,
        segments_are_cleared_then_removed_then_written,
        runs_are_removed_then_written,
        removing_a_queue_removes_its_segments_and_runs,
        progress_is_read_by_cursor_and_message,
        progress_may_be_replaced_in_one_commit,
        progress_rows_are_returned_in_request_order,
        progress_rows_are_indexed_like_any_delivery,
        removing_progress_leaves_the_message;
    fencing:
        a_second_open_fences_the_first,
        a_wrong_commit_number_is_fenced,
        snapshots_name_the_last_commit,
        a_commit_that_happened_resolves_as_happened,
        a_commit_that_did_not_happen_is_lost_for_ever,
        a_fenced_owner_cannot_resolve_commits;
    recovery:
        reopening_finds_everything,
        dropping_a_store_loses_nothing,
        a_first_open_is_new_and_a_second_a_restart,
        an_older_copy_is_a_restore,
        a_restore_is_not_forgotten_by_an_owner_that_never_commits,
        a_copy_restored_immediately_still_works,
        a_restored_environment_restarts_afterwards,
        low_water_marks_are_the_last_that_were_written_or_none;
    catalogue:
        environments_do_not_see_each_other,
        an_environment_is_created_once,
        environment_names_are_opaque,
        due_environments_come_in_order_and_only_closed_ones,
        an_environment_whose_owner_died_is_due_at_once,
        next_due_survives_a_restart;
    specs:
        every_field_of_a_queue_round_trips,
        every_role_round_trips,
        any_policy_round_trips;
    records:
        records_are_put_replaced_and_removed,
        the_last_retry_key_is_the_greatest_of_all_queues,
        a_message_is_copied_many_times_in_the_commit_that_removes_it,
        access_keys_survive_a_restart,
        a_deleted_environment_is_empty_when_it_is_created_again;
    job_entries:
        ranges_of_job_entries_follow_byte_order_and_limits,
        a_range_of_large_job_entries_ends_early_and_says_so,
        job_entries_are_replaced_removed_and_read_with_other_rows,
        job_records_are_restored_and_only_entries_are_left_out_at_open,
        snapshots_hold_job_records_in_their_stored_format;
    jobs:
        job_columns_keep_their_stored_format,
        every_field_of_a_job_round_trips,
        a_plain_message_can_become_a_job,
        the_attributes_of_a_job_survive_in_its_copies,
        a_job_with_a_copied_or_replaced_message_is_indexed,
        ranges_of_job_indexes_follow_key_order_and_limits,
        scans_of_jobs_merge_their_queues;
    triggers:
        triggers_are_loaded_in_id_order,
        triggers_are_removed_then_written,
        any_trigger_round_trips,
        a_secret_is_the_last_that_was_written;
    differential:
        random_commits_match_the_memory_store;
}

rules! { EXTERNAL_RULES true:
    external:
        a_committed_send_is_read_unchanged,
        a_large_message_is_read_unchanged,
        rolled_back_commands_are_never_read,
        overlapping_transactions_are_all_seen,
        transactions_are_read_in_order_and_contiguously,
        a_page_has_all_of_each_transaction,
        a_page_is_a_prefix_of_the_intake,
        consumed_commands_are_not_read_again,
        consuming_a_missing_command_is_corrupt,
        a_fenced_owner_cannot_consume_commands,
        environments_have_intakes_of_their_own,
        a_send_to_a_missing_queue_is_rejected,
        a_restored_copy_brings_its_intake_back,
        the_watcher_is_woken;
    claims:
        a_free_claim_is_final,
        only_the_owners_claim_is_released,
        a_claim_that_a_transaction_holds_is_free_when_that_rolls_back,
        a_settlement_that_is_committed_wins,
        a_lease_is_settled_once,
        only_a_lease_that_is_held_is_settled,
        other_commands_are_read_unchanged,
        a_claim_on_a_lease_that_is_not_held_keeps_nothing,
        claims_are_returned_along_with_rows;
}

/// Returns all rules.
pub fn rules() -> impl Iterator<Item = &'static Rule> {
    OWNER_RULES.iter().chain(EXTERNAL_RULES)
}
