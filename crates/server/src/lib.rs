//! Millpond's HTTP server: the native, Sylphx and Vercel Queues APIs.
//!
//! Handlers parse a request, call the engine and render the result. Queue logic belongs to the core. Start
//! with `operations`, which lists every route, and `envelope`, through which every request passes.
//!
//! | Module | Contents |
//! | --- | --- |
//! | `operations`, `router`, [`openapi`] | the table of operations, and what derives from it |
//! | `envelope`, `guard`, `request` | the request pipeline, host and origin checks, request ids and logs |
//! | `access` | authentication, authorization, rate limits and the audit log |
//! | `front`, `peers`, `relayed` | forwarding among the servers that share a store |
//! | `app` | state shared by handlers |
//! | `handlers`, `vercel`, `sylphx` | handlers of the native and Vercel APIs, and the Sylphx adapter |
//! | `extract`, `convert`, `idempotency` | request parsing, conversion to core types, idempotency keys |
//! | `bodies`, `reads`, [`responses`] | memory budgets for request bodies, peeks and response bodies |
//! | `incoming`, `pieces`, `stream` | chunked uploads and downloads |
//! | `serve`, `connections`, `connection`, `client`, `linger`, `tls` | the listener and its connections |
//! | `delivery` | confirming that a lease response was written |
//! | `backups`, `metrics`, `pushes`, `runtime_cache` | supporting services |
//! | [`config`], `shutdown` | settings and graceful shutdown |
//!
//! Invariant: a lease is revoked if its response was not completely written to the socket (`delivery`).

mod access;
mod app;
mod backups;
mod bodies;
mod client;
pub mod config;
mod connection;
mod connections;
mod content_coding;
mod convert;
mod delivery;
mod envelope;
mod error;
mod extract;
mod front;
mod guard;
mod handlers;
mod idempotency;
mod incoming;
mod linger;
mod metrics;
pub mod openapi;
mod operations;
mod peers;
mod pieces;
mod preconditions;
mod pushes;
mod reads;
mod relayed;
mod request;
pub mod responses;
mod router;
mod runtime_cache;
mod serve;
mod shutdown;
mod stream;
mod submit;
mod sylphx;
pub mod text;
mod tls;
mod vercel;

pub use access::{AUDIT_TARGET, AccessControl, OidcSettings};
pub use app::{App, app};
pub use bodies::{BODIES_BYTES_MAX, BODY_READ_MAX};
pub use config::{DATA_BYTES, QUEUES, Quotas, RawSettings, Settings, SettingsError};
pub use connection::{HEAD_READ_MAX, serve_connection};
pub use connections::{CONNECTIONS, CONNECTIONS_MAX, Connections};
pub use error::ApiError;
pub use front::Front;
pub use guard::AllowedHosts;
pub use metrics::{METRICS_QUEUES, METRICS_QUEUES_MAX};
pub use peers::{ByteStream, Dialer, Transport};
pub use pushes::{Changed, PushOutcome, PushRecord, PushStatistics, Pushes, TargetRefusal, Verified};
pub use relayed::serve_relayed;
pub use responses::RESPONSES_BYTES_MAX;
pub use runtime_cache::{RUNTIME_CACHE_BYTES_MAX, RUNTIME_CACHE_BYTES_MIN};
pub use serve::{DRAIN_MAX, Listener, bind, serve};
pub use shutdown::{Shutdown, ShutdownWatch, StopSignals};
pub use tls::{Tls, TlsFiles, Trust};
