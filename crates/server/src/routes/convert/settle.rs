//! Converts lease ids to settlements, and reports stale leases in request order.
//!
//! A malformed message id cannot name a lease, so it is reported as stale without reaching the core.

use std::collections::BTreeSet;
use std::sync::Arc;

use millpond_api::name::{EnvironmentName, Kind};
use millpond_api::settle::{LeaseId, SendTo, SettleRequest, SettleSend};
use millpond_rules::id::{LeaseGeneration, MessageId, Sequence};
use millpond_rules::queue::{
    CreateQueue, Holder, LeaseRef, Require, Send, Settle, SettleAction, Settlement, Stale,
};
use millpond_rules::topic::Start;

use crate::error::ApiError;
use crate::name::called;
use crate::routes::convert::message::{content_of, new_message};
use crate::routes::convert::queue::{queue_of, topic_of};
use crate::routes::submit::create_command;

/// Converts lease IDs to the core's settlements.
pub(crate) fn settlements(
    queue: &str,
    leases: &[LeaseId],
    action: SettleAction,
    error: Option<&str>,
) -> Vec<Settlement> {
    let known = leases.iter().filter_map(lease_ref);
    let error = error.map(Arc::from);
    known.map(|lease| settlement(queue, lease, action, error.clone())).collect()
}

fn settlement(queue: &str, lease: LeaseRef, action: SettleAction, error: Option<Arc<str>>) -> Settlement {
    Settlement { queue: queue.into(), lease, action, holder: Holder { error, ..Holder::default() } }
}

/// Returns whether a lease ID is well-formed, so that it can be passed to the core.
pub(crate) fn is_valid_lease_id(id: &LeaseId) -> bool {
    lease_ref(id).is_some()
}

/// Converts a settle request to a command, omitting malformed leases. `own` is the default destination of its
/// sends.
pub(crate) fn to_settle(
    queue: &str,
    own: &str,
    request: SettleRequest,
    environment: &EnvironmentName,
) -> Result<Settle, ApiError> {
    let acks = request.acks.iter().map(|lease| (lease, SettleAction::Ack));
    let nacks = request.nacks.iter().map(|(lease, delay)| (lease, SettleAction::Nack(*delay)));
    let extends = request.extends.iter();
    let extends = extends.map(|(lease, own)| (lease, SettleAction::Extend(*own)));
    let error_of =
        |id| request.errors.iter().find(|(own, _)| own == id).map(|(_, error)| error.as_str().into());
    let settlements = acks
        .chain(nacks)
        .chain(extends)
        .filter_map(|(id, action)| Some(settlement(queue, lease_ref(id)?, action, error_of(id))));
    let settlements = settlements.collect();
    let sends = request.sends.into_iter().enumerate();
    let sends = sends.map(|(at, send)| to_send(at, send, own, environment)).collect::<Result<_, _>>()?;
    let require = if request.require_all { Require::All } else { Require::Fresh };
    Ok(Settle { settlements, sends, require })
}

fn to_send(at: usize, send: SettleSend, own: &str, environment: &EnvironmentName) -> Result<Send, ApiError> {
    let queue = match send.to {
        SendTo::Own => own.into(),
        SendTo::Queue(reference) => queue_of(&format!("sends[{at}].queue"), &reference, environment)?,
        SendTo::Topic { topic, partition } => {
            let topic = topic.map(|topic| topic_of(&format!("sends[{at}].topic"), topic, environment));
            let topic = topic.transpose()?.unwrap_or_else(|| own.into());
            match partition {
                Some(partition) => format!("{topic}/{}/{partition}", Kind::Partition.collection()).into(),
                None => topic,
            }
        }
    };
    let message = |event| new_message(content_of(event), send.options);
    Ok(Send { queue, messages: send.events.into_iter().map(message).collect(), idempotency: None })
}

/// Returns the commands that create the partitions to which a settle sends, in case they are missing.
pub(crate) fn partitions_of(settle: &Settle) -> Vec<CreateQueue> {
    let names: BTreeSet<_> = settle.sends.iter().map(|send| &send.queue).collect();
    let partitions = names.into_iter().filter(|name| called(name).0 == Kind::Partition);
    partitions.map(|name| create_command(name.clone(), Start::default())).collect()
}

/// Returns the request path of a settle field that only the core validates. The core does not report the
/// entry's index.
pub(crate) fn path_in_settle(field: &str) -> String {
    match field {
        "visibility_timeout" => "extends[].visibility_timeout".to_owned(),
        "data" | "delay" | "ttl" => format!("sends[].{field}"),
        other => other.to_owned(),
    }
}

/// Returns the leases to report as stale: the malformed ones and those in `stale`, which is in request order.
/// For a lease that is listed twice, the last occurrence counts as the stale one.
pub(crate) fn stale_of(leases: Vec<LeaseId>, stale: &[Stale]) -> Vec<LeaseId> {
    let mut rest = stale;
    let mut answer: Vec<LeaseId> = leases
        .into_iter()
        .rev()
        .filter(|id| match (lease_ref(id), rest.split_last()) {
            (None, _) => true,
            (Some(lease), Some((last, before))) if lease == last.lease => {
                rest = before;
                true
            }
            (Some(_), _) => false,
        })
        .collect();
    answer.reverse();
    answer
}

fn lease_ref(id: &LeaseId) -> Option<LeaseRef> {
    let message: MessageId = id.message_id.parse().ok()?;
    let generation = LeaseGeneration(id.lease_generation);
    let delivery = id.delivery.map_or(message.sequence, Sequence);
    Some(LeaseRef { delivery, message, generation })
}

#[cfg(test)]
mod tests {
    use millpond_rules::queue::WhyStale;
    use millpond_rules::time::Timestamp;

    use super::*;

    fn lease(number: u64) -> LeaseRef {
        let message = MessageId { sent_at: Timestamp::from_millis(1), sequence: Sequence(number), nonce: 7 };
        LeaseRef { delivery: message.sequence, message, generation: LeaseGeneration(number) }
    }

    fn stale(number: u64) -> Stale {
        Stale { lease: lease(number), why: WhyStale::Over }
    }

    fn id(number: u64) -> LeaseId {
        LeaseId { message_id: lease(number).message.to_string(), lease_generation: number, delivery: None }
    }

    fn unknown() -> LeaseId {
        LeaseId { message_id: "nothing".to_owned(), lease_generation: 0, delivery: None }
    }

    #[test]
    fn a_malformed_message_id_is_reported_as_stale_in_request_order() {
        let leases = vec![unknown(), id(1), unknown(), id(2), id(3)];
        assert_eq!(settlements("q", &leases, SettleAction::Ack, None).len(), 3);
        assert_eq!(stale_of(leases.clone(), &[stale(2)]), [unknown(), unknown(), id(2)]);
        assert_eq!(stale_of(leases, &[]), [unknown(), unknown()]);
    }

    #[test]
    fn a_duplicate_lease_is_listed_as_often_as_the_core_reports_it() {
        let leases = vec![id(1), unknown(), id(1)];
        assert_eq!(stale_of(leases.clone(), &[stale(1)]), [unknown(), id(1)]);
        assert_eq!(stale_of(leases.clone(), &[stale(1), stale(1)]), leases);
    }
}
