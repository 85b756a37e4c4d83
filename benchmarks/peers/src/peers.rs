//! The servers under test, and the adapters that give each the same workload.

pub(crate) mod beanstalkd;
pub(crate) mod client;
pub(crate) mod millpond;
pub(crate) mod nats;
pub(crate) mod postgresql;
pub(crate) mod program;
pub(crate) mod rabbitmq;
pub(crate) mod redis;

use clap::ValueEnum;
use millpond_load::{Processes, System};

use self::postgresql::Database;

/// A server and its configuration.
#[derive(Clone, Copy, Debug, PartialEq, Eq, ValueEnum)]
pub(crate) enum Peer {
    Millpond,
    MillpondClient,
    Redis,
    RedisMultiplexed,
    MillpondJobs,
    Bullmq,
    Rabbitmq,
    NatsSync,
    Beanstalkd,
    MillpondPostgresql,
    MillpondJobsPostgresql,
    PgBoss,
    GraphileWorker,
}

/// A table of its own.
#[derive(Clone, Copy, Debug, PartialEq, Eq, ValueEnum)]
pub(crate) enum Family {
    /// Servers with storage of their own
    Servers,
    /// Queues in PostgreSQL
    Postgresql,
}

impl Peer {
    pub(crate) fn family(self) -> Family {
        match self {
            Self::MillpondPostgresql | Self::MillpondJobsPostgresql | Self::PgBoss | Self::GraphileWorker => {
                Family::Postgresql
            }
            _ => Family::Servers,
        }
    }

    pub(crate) fn name(self) -> &'static str {
        match self {
            Self::Millpond => "Millpond, plain HTTP",
            Self::MillpondClient => "Millpond, Rust client",
            Self::MillpondJobs => "Millpond jobs, TypeScript SDK",
            Self::MillpondJobsPostgresql => "Millpond jobs on PostgreSQL, TypeScript SDK",
            Self::Redis => "Redis Streams",
            Self::RedisMultiplexed => "Redis Streams, one connection",
            Self::Bullmq => "BullMQ",
            Self::Rabbitmq => "RabbitMQ quorum queue",
            Self::NatsSync => "NATS JetStream, sync always",
            Self::Beanstalkd => "beanstalkd -f0",
            Self::MillpondPostgresql => "Millpond on PostgreSQL",
            Self::PgBoss => "pg-boss",
            Self::GraphileWorker => "Graphile Worker",
        }
    }

    /// Describes whether acknowledged writes are on disk, and which operations are acknowledged.
    pub(crate) fn durability(self) -> &'static str {
        match self {
            Self::Millpond | Self::MillpondClient | Self::MillpondJobs => {
                "yes: SQLite, `synchronous=FULL`; sends, leases and acks"
            }
            Self::Redis | Self::RedisMultiplexed => {
                "yes: `appendfsync always`; sends, leases and acks. No retries, delays or dead letters"
            }
            Self::Bullmq => "yes: `appendfsync always` in its Redis",
            Self::Rabbitmq => "yes for sends (publisher confirms); an ack has no answer",
            Self::NatsSync => "yes: `sync_interval: always`; sends and acks (`double_ack`)",
            Self::Beanstalkd => {
                "yes: flushed on every write (`-f0`); sends and deletes, a reserve is in memory"
            }
            Self::MillpondPostgresql | Self::MillpondJobsPostgresql | Self::PgBoss => {
                "yes: sends, leases and acks"
            }
            Self::GraphileWorker => "yes: sends and leases; completions by the batch, nobody waits for them",
        }
    }

    /// Describes the number of clients and their protocol.
    pub(crate) fn client(self) -> &'static str {
        match self {
            Self::Millpond => "JSON over HTTP, a connection for each caller",
            Self::Redis => "`XADD`, `XREADGROUP`, `XACK` + `XDEL`; redis-rs, a connection for each caller",
            Self::MillpondClient => "one `Client`; a `Worker` for single messages",
            Self::MillpondJobs | Self::MillpondJobsPostgresql => {
                "`send` or `sendAll`, `work` or `workBatches`; a job counts when its completion is stored"
            }
            Self::RedisMultiplexed => "as above on one multiplexed connection, except for blocking reads",
            Self::Bullmq => "its Node library in one process; four workers share the concurrency",
            Self::Rabbitmq => "lapin; a connection for sixteen callers, consumers with a prefetch",
            Self::NatsSync => "async-nats; a connection for sixteen callers, pull consumer",
            Self::Beanstalkd => "its protocol, a connection for each caller; hundreds are pipelined",
            Self::MillpondPostgresql => "JSON over HTTP, a connection for each caller",
            Self::PgBoss => {
                "its Node library: `send` or `insert`, `fetch` and `complete`, 32 connections; latency by `work` with `notify`, up to 100 a fetch"
            }
            Self::GraphileWorker => {
                "its Node library: `addJob` or `addJobs`, `run` with a local queue of 500 and batched completions, 32 connections"
            }
        }
    }
}

/// A running server.
pub(crate) trait Server {
    type Queue: System;

    /// Returns the processes whose CPU time and memory are measured.
    fn processes(&self) -> Processes;

    /// Returns the PostgreSQL database that stores the messages, if the benchmark started one.
    fn database(&self) -> Option<&Database> {
        None
    }

    /// Creates a queue for `callers` concurrent callers.
    async fn queue(&self, name: &str, callers: u64) -> anyhow::Result<Self::Queue>;
}

/// The number of callers that share a connection, if the protocol multiplexes.
pub(crate) const CALLERS_PER_CONNECTION: u64 = 16;
