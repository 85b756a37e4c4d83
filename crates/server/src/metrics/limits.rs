//! Metrics of named limits. Reading their windows takes a command, because it can need the store.

use millpond_rules::job::LimitView;
use millpond_rules::{Reach, requests};
use millpond_runtime::Engine;
use tokio::time::{Instant, timeout_at};

use super::names::details as names;
use super::text::{Family, Text};

#[derive(Debug)]
pub(super) struct Limits {
    environments: Vec<(Box<str>, Vec<LimitView>)>,
    /// The number of further limits that can have series.
    room: usize,
    /// The limits for which there was no room, and the environments that did not respond in time.
    pub(super) left_out: usize,
}

impl Limits {
    pub(super) fn new(room: usize) -> Self {
        Self { environments: Vec::new(), room, left_out: 0 }
    }

    pub(super) async fn survey(&mut self, engine: &Engine, environment: &str, reach: &Reach, until: Instant) {
        let Ok(Some(mut views)) = timeout_at(until, list(engine, environment, reach)).await else {
            self.left_out += 1;
            return;
        };
        self.left_out += views.len().saturating_sub(self.room);
        views.truncate(self.room);
        self.room -= views.len();
        self.environments.push((environment.into(), views));
    }

    pub(super) fn write(&self, text: &mut Text) {
        self.write_family(text, &names::LIMIT_MAX, |view| Some(view.row.settings.max));
        self.write_family(text, &names::LIMIT_USED, |view| Some(view.used));
        self.write_family(text, &names::LIMIT_ACTIVE, |view| Some(view.active));
        self.write_family(text, &names::LIMIT_CONCURRENCY, |view| {
            view.row.settings.concurrency.map(u64::from)
        });
        self.write_family(text, &names::LIMIT_HELD, |view| Some(view.held_until.is_some().into()));
        self.write_family(text, &names::LIMIT_HELD_GROUPS, |view| Some(view.row.held_groups));
    }

    fn write_family(&self, text: &mut Text, family: &Family, value: fn(&LimitView) -> Option<u64>) {
        text.begin(family);
        for (environment, views) in &self.environments {
            for (view, value) in views.iter().filter_map(|view| Some((view, value(view)?))) {
                text.sample(family, &[("environment", environment), ("limit", &view.row.name)], value);
            }
        }
    }
}

async fn list(engine: &Engine, environment: &str, reach: &Reach) -> Option<Vec<LimitView>> {
    let request = requests::list_limits();
    let answer = engine.submit(environment, reach.confine(request.command).ok()?).await.ok()?;
    Some(answer.read(request.reader).ok()?.ok()?.outcome)
}
