//! Stores versions, makes one current for each app, and removes apps.
//!
//! Queues are only ever created or updated here. One that a version no longer names keeps its messages.

use std::sync::Arc;

use crate::app::limits::{SHARED_APPS_MAX, SHARED_NAME_BYTES_MAX, VERSIONS_KEPT};
use crate::app::plan::{Plan, check_declaration};
use crate::app::version::AppKey;
use crate::app::{Declaration, Deploy, VersionRow, VersionView};
use crate::apply::{RuleResult, Stop};
use crate::change::RowKey;
use crate::id::QueueNumber;
use crate::job::transaction::range_cache::RangeKey as _;
use crate::job::{JobKey, JobRange, JobValue};
use crate::outcome::Rejection;
use crate::queue::Role;
use crate::queue::create::check_topic_id;
use crate::queue::update::updated;
use crate::record::RecordKey;
use crate::stamp::Stamp;
use crate::state::Core;

/// Returns the entries that hold a version's bundle and variables.
fn code_keys(version: u64) -> [JobKey; 2] {
    ["bundle", "vars"].map(|kind| JobKey::new(QueueNumber::NONE, kind, format_args!("{version:016x}")))
}

impl Core {
    pub(crate) fn deploy(&mut self, deploy: &Deploy, stamp: &Stamp) -> RuleResult<VersionView> {
        check_declaration(&deploy.declaration)?;
        let app = self.app_of(deploy)?;
        let plan = self.plan_queues(app, &deploy.declaration)?;
        let current = self.app.current(app);
        let last = self.last_version();
        let row = current.filter(|row| row.digest == deploy.digest).cloned().unwrap_or_else(|| {
            Arc::new(VersionRow {
                number: last.unwrap_or(0) + 1,
                previous: current.map(|row| row.number),
                shared: app != AppKey::Primary,
                created_at: stamp.now,
                digest: deploy.digest.clone(),
                bundle_bytes: deploy.bundle.len() as u64,
                declaration: deploy.declaration.clone(),
            })
        });
        if deploy.validate_only {
            return Ok(self.version_view(&row));
        }
        if !self.app.versions.contains_key(&row.number) {
            if self.space_low {
                return Err(Rejection::StorageFull.into());
            }
            self.write_version(row.number, Some(&row), [Some(&deploy.bundle), deploy.vars.as_ref()]);
            self.keep_versions(app, VERSIONS_KEPT);
        }
        self.activate(app, Some(row.number), plan, stamp);
        Ok(self.version_view(&row))
    }

    /// Returns the app that a deploy updates or adds.
    fn app_of<'a>(&self, deploy: &'a Deploy) -> Result<AppKey<'a>, Rejection> {
        let name = &deploy.declaration.name;
        match self.app.current(AppKey::Primary).map(|row| &row.declaration.name) {
            Some(primary) if primary == name => Ok(AppKey::Primary),
            _ if deploy.shared => self.check_shared(name).map(|()| AppKey::Shared(name)),
            Some(primary) if !deploy.replace && !self.app.row.shared.contains_key(name) => {
                Err(Rejection::OtherApp(primary.clone()))
            }
            _ => Ok(AppKey::Primary),
        }
    }

    fn check_shared(&self, name: &str) -> Result<(), Rejection> {
        // Hosts use the name in that of a job queue.
        if name.len() > SHARED_NAME_BYTES_MAX || check_topic_id("name", name).is_err() {
            let limit = format!("1 to {SHARED_NAME_BYTES_MAX} of A-Z, a-z, 0-9, _ and - for a shared app");
            return Err(Rejection::out_of_range("name", name, limit));
        }
        let shared = &self.app.row.shared;
        if shared.len() >= SHARED_APPS_MAX && !shared.contains_key(name) {
            return Err(Rejection::QueueLimit { what: "shared apps", limit: SHARED_APPS_MAX });
        }
        Ok(())
    }

    pub(crate) fn roll_back(&mut self, number: u64, stamp: &Stamp) -> RuleResult<VersionView> {
        let row = self.version(number)?;
        let plan = self.plan_queues(row.app(), &row.declaration)?;
        self.activate(row.app(), Some(number), plan, stamp);
        Ok(self.version_view(&row))
    }

    pub(super) fn remove_app(&mut self, name: &str, stamp: &Stamp) -> Result<(), Rejection> {
        let row = self.app.all_current().find(|row| *row.declaration.name == *name).cloned();
        let row = row.ok_or_else(|| Rejection::out_of_range("name", name, "the name of a deployed app"))?;
        let plan =
            self.plan_queues(row.app(), &Declaration { name: name.into(), ..Declaration::default() })?;
        self.app.row.last_version = self.last_version();
        self.keep_versions(row.app(), 0);
        self.activate(row.app(), None, plan, stamp);
        Ok(())
    }

    /// Deletes all but an app's newest `count` versions.
    fn keep_versions(&mut self, app: AppKey<'_>, count: usize) {
        let older: Vec<_> = self.app.versions_of(app).skip(count).map(|row| row.number).collect();
        older.into_iter().for_each(|number| self.write_version(number, None, [None, None]));
    }

    fn last_version(&self) -> Option<u64> {
        self.app.versions.keys().next_back().copied().max(self.app.row.last_version)
    }

    fn version(&self, number: u64) -> RuleResult<Arc<VersionRow>> {
        self.app.versions.get(&number).cloned().ok_or(Stop::Rejected(Rejection::VersionNotFound(number)))
    }

    pub(super) fn version_view(&self, row: &Arc<VersionRow>) -> VersionView {
        VersionView {
            row: Arc::clone(row),
            current: row.number == self.app.current_for(row.number),
            bundle: None,
            vars: None,
        }
    }

    pub(super) fn version_with_code(&self, number: u64) -> RuleResult<VersionView> {
        let row = self.version(number)?;
        let keys = code_keys(number);
        if keys.iter().any(|key| self.jobs.entries.get(key).is_none()) {
            let read = |key: JobKey| RowKey::Jobs(JobRange { until: key.successor(), from: key, limit: 1 });
            return Err(Stop::Needs(keys.map(read).into()));
        }
        let [bundle, vars] = keys.map(|key| match self.jobs.entries.get(&key) {
            Some(Some(JobValue::Text(text))) => Some(Arc::clone(text)),
            _ => None,
        });
        Ok(VersionView { bundle, vars, ..self.version_view(&row) })
    }

    fn write_version(&mut self, number: u64, row: Option<&Arc<VersionRow>>, code: [Option<&Arc<str>>; 2]) {
        match row {
            Some(row) => self.app.versions.insert(number, Arc::clone(row)),
            None => self.app.versions.remove(&number),
        };
        self.batch.records.insert(RecordKey::Version(number));
        let commit = self.next_commit();
        for (key, text) in code_keys(number).into_iter().zip(code) {
            self.jobs.entries.put(key, text.cloned().map(JobValue::Text), commit);
        }
    }

    fn activate(&mut self, app: AppKey<'_>, version: Option<u64>, plan: Plan, stamp: &Stamp) {
        for (name, spec) in plan {
            let Some(old) = self.queue_named(&name).map(|queue| &queue.row) else {
                self.add_queue(self.new_queue_row(Role::Queue, &name, spec, "{}", stamp));
                continue;
            };
            if let Some(row) = updated(old, spec, &old.annotations, stamp) {
                self.put_queue(row.number, row);
            }
        }
        // Notify the hosts that are long-polling with the old version.
        let waited_on: Vec<_> = self.app.declared.iter().filter_map(|name| self.number_of(name)).collect();
        self.batch.queues_to_serve.extend(waited_on);
        match (app, version) {
            (AppKey::Primary, _) => self.app.row.current = version.unwrap_or(0),
            (AppKey::Shared(name), Some(number)) => _ = self.app.row.shared.insert(name.into(), number),
            (AppKey::Shared(name), None) => _ = self.app.row.shared.remove(name),
        }
        self.app.index_declarations();
        self.batch.records.insert(RecordKey::App);
    }
}
