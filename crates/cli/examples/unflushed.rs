//! `millpond serve` with `synchronous=OFF`, so that commits are never flushed.
//!
//! The test that checks for a flush before each response must fail on this binary. It is an example so that
//! no feature or flag of the product can turn flushing off.

#[path = "../src/access_arguments.rs"]
mod access_arguments;
#[path = "../src/attached.rs"]
#[expect(dead_code, reason = "this build has neither PostgreSQL nor the dashboard command")]
mod attached;
#[path = "../src/container.rs"]
mod container;
#[path = "../src/descriptors.rs"]
mod descriptors;
#[path = "../src/log.rs"]
mod log;
#[path = "../src/region_arguments.rs"]
mod region_arguments;
#[path = "../src/serve.rs"]
mod serve;
#[path = "../src/serve_arguments.rs"]
mod serve_arguments;
#[path = "../src/services.rs"]
#[expect(dead_code, reason = "this build gives no advice about a database")]
mod services;
#[path = "../src/value.rs"]
#[expect(dead_code, reason = "this build has no client commands")]
mod value;

use clap::{CommandFactory as _, FromArgMatches as _, Parser};

use serve::Serve;

#[derive(Parser)]
enum Arguments {
    Serve(Serve),
}

fn main() -> anyhow::Result<()> {
    let matches = Arguments::command().get_matches();
    let Arguments::Serve(command) = Arguments::from_arg_matches(&matches)?;
    command.run(&matches)
}

mod serve_paused {
    pub(crate) use crate::serve_shared::serve_shared as serve_paused;
}

mod serve_shared {
    //! Replaces the product's PostgreSQL mode.

    use millpond_server::config::Database;
    use millpond_server::{Settings, StopSignals};

    use crate::attached::Attachment;

    pub(crate) fn serve_attached(
        _: &Settings,
        _: &Database,
        _: &Attachment,
    ) -> impl Future<Output = anyhow::Result<()>> {
        std::future::ready(Err(anyhow::anyhow!("this build supports only SQLite")))
    }

    pub(crate) fn serve_shared<D>(
        _: &Settings,
        _: D,
        _: StopSignals,
    ) -> impl Future<Output = anyhow::Result<()>> {
        std::future::ready(Err(anyhow::anyhow!("this build supports only SQLite")))
    }
}

mod wiring {
    //! Replaces the product's store wiring.

    use std::sync::Arc;

    use millpond_runtime::clock::{Clock, SystemClock};
    use millpond_server::Settings;
    use millpond_store::{StoreError, StoreFactory};
    use millpond_store_sqlite::{SqliteFactory, SqliteSettings, Synchronous};

    pub(crate) struct Opened {
        pub(crate) factory: Arc<dyn StoreFactory>,
        pub(crate) clock: Arc<dyn Clock>,
        pub(crate) location: String,
        pub(crate) is_removed: IsRemoved,
    }

    pub(crate) type IsRemoved = Arc<dyn Fn() -> bool + Send + Sync>;

    pub(crate) fn open_store(settings: &Settings) -> Result<Opened, StoreError> {
        let sqlite = SqliteSettings { synchronous: Synchronous::Off, ..SqliteSettings::default() };
        Ok(Opened {
            factory: Arc::new(SqliteFactory::open(&settings.data_dir, sqlite)?),
            clock: Arc::new(SystemClock::default()),
            location: settings.data_dir.display().to_string(),
            is_removed: Arc::new(|| false),
        })
    }

    pub(crate) fn prepare_database(_: &millpond_server::config::Database) -> Result<(), StoreError> {
        Err(StoreError::new(millpond_store::StoreErrorKind::Unavailable, "this build supports only SQLite"))
    }
}
