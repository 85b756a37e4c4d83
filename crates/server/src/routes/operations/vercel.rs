//! Operations of the Vercel Queues API. `docs/compatibility/vercel.md` documents them in place of OpenAPI.

use super::{DELETE, Operation, PATCH, POST};
use crate::operation::Mount::Vercel;
use crate::operation::Permission::*;
use crate::routes::vercel::{batch, lease, receive, send};

pub(super) fn all() -> Vec<Operation> {
    vec![
        Operation::new(
            POST,
            Vercel,
            "topic/{topic}",
            "vercel_send",
            Sends,
            handler!(PushToken::Allowed, send::send),
        ),
        Operation::new(
            POST,
            Vercel,
            "topic/{topic}/batch",
            "vercel_send_batch",
            Sends,
            handler!(PushToken::Allowed, batch::send),
        ),
        Operation::new(
            POST,
            Vercel,
            "topic/{topic}/consumer/{group}",
            "vercel_receive",
            Consumes,
            handler!(PushToken::Refused, receive::receive),
        ),
        Operation::new(
            POST,
            Vercel,
            "topic/{topic}/consumer/{group}/id/{message}",
            "vercel_receive_by_id",
            Consumes,
            handler!(PushToken::Allowed, receive::receive_by_id),
        ),
        Operation::new(
            DELETE,
            Vercel,
            "topic/{topic}/consumer/{group}/lease/{handle}",
            "vercel_ack",
            Consumes,
            handler!(PushToken::Allowed, lease::acknowledge),
        ),
        Operation::new(
            PATCH,
            Vercel,
            "topic/{topic}/consumer/{group}/lease/{handle}",
            "vercel_change",
            Consumes,
            handler!(PushToken::Allowed, lease::change),
        ),
        Operation::new(
            PATCH,
            Vercel,
            "topic/{topic}/consumer/{group}/lease/{handle}/visibility",
            "vercel_change",
            Consumes,
            handler!(PushToken::Allowed, lease::change),
        ),
    ]
}
