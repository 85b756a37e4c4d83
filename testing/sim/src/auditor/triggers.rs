//! The model of triggers, and of the notices that push delivery must receive.

use std::collections::{BTreeMap, BTreeSet};

use millpond_rules::Command;
use millpond_rules::time::Timestamp;
use millpond_rules::topic::{
    PutTriggers, SecretRow, SetSecret, TriggerRow, TriggerView, TriggersOf, Trouble,
};
use millpond_runtime::PushNotice;

use crate::auditor::queue::within;
use crate::auditor::{Answered, Auditor, Submitted, Verdict, demand};

/// Triggers by id.
pub(super) type Triggers = BTreeMap<Box<str>, TriggerRow>;

/// The maximum number of lost commands whose combinations are tried to explain the stored triggers.
const EXPLAINED_MAX: usize = 8;

/// The model of triggers.
#[derive(Clone, Debug, Default)]
pub struct TriggersModel {
    /// The current triggers.
    pub rows: Triggers,
    /// Earlier sets of triggers, each with the index at which it was known to be replaced.
    former: Vec<(u64, Triggers)>,
    /// The last problem reported for each trigger's target.
    troubles: BTreeMap<Box<str>, Trouble>,
    /// The signing secret.
    secret: SecretRow,
    /// The expected push notices.
    owed: Vec<PushNotice>,
    /// Whether the notice that the environment has opened is still expected.
    owed_for_opening: bool,
}

/// Returns the current deployment.
pub(super) fn current(rows: &Triggers) -> Option<&str> {
    let deployed = rows.values().filter(|row| row.deployment.is_some());
    deployed.max_by_key(|row| row.number).and_then(|row| row.deployment.as_deref())
}

/// Returns the trigger that handles a partition's messages, or those without a partition.
pub(super) fn over<'a>(
    rows: &'a Triggers,
    (topic, group): (&str, &str),
    partition: Option<&str>,
) -> Option<&'a TriggerRow> {
    let deployment = partition.or_else(|| current(rows));
    let feeding = || rows.values().filter(|row| *row.group == *group && is_for(&row.topic, topic));
    let own = deployment.and_then(|own| feeding().find(|row| row.deployment.as_deref() == Some(own)));
    own.or_else(|| feeding().find(|row| row.deployment.is_none()))
}

/// Returns whether a pattern matches a topic.
pub fn is_for(pattern: &str, topic: &str) -> bool {
    pattern.strip_suffix('*').map_or(pattern == topic, |prefix| topic.starts_with(prefix))
}

/// Returns the triggers after a command, without their server-assigned fields.
fn after(rows: &Triggers, command: &Command) -> Triggers {
    let mut rows = rows.clone();
    match command {
        Command::PutTriggers(put) if !put.validate_only => {
            rows.retain(|_, row| put.deployment.is_none() || row.deployment != put.deployment);
            let first = rows.values().map(|row| row.number).max().unwrap_or(0) + 1;
            for (new, number) in put.triggers.iter().zip(first..) {
                let row = TriggerRow {
                    id: new.id.clone(),
                    number,
                    uid: Default::default(),
                    created_at: Timestamp::ZERO,
                    deployment: put.deployment.clone(),
                    topic: new.topic.clone(),
                    group: new.group.clone(),
                    target: new.target.clone(),
                    spec: new.spec.clone(),
                };
                rows.insert(row.id.clone(), row);
            }
        }
        Command::DeleteTriggers(TriggersOf::Id(id)) => drop(rows.remove(id)),
        Command::DeleteTriggers(TriggersOf::Deployment(of)) => {
            rows.retain(|_, row| row.deployment.as_ref() != Some(of));
        }
        _ => {}
    }
    rows
}

/// Returns whether two sets of triggers are equal, ignoring server-assigned fields.
fn alike(one: &Triggers, other: &Triggers) -> bool {
    let given = |row: &TriggerRow| TriggerRow {
        number: 0,
        uid: Default::default(),
        created_at: Timestamp::ZERO,
        ..row.clone()
    };
    one.len() == other.len()
        && one.values().zip(other.values()).all(|(one, other)| given(one) == given(other))
}

impl TriggersModel {
    /// Iterates over the sets of triggers in effect at any time since `index`.
    pub(super) fn since(&self, index: u64) -> impl Iterator<Item = &Triggers> {
        let former = self.former.iter().filter(move |(until, _)| *until >= index).map(|(_, rows)| rows);
        former.chain(std::iter::once(&self.rows))
    }

    /// Returns whether a deployment has had triggers at any time since `index`, and whether it has had them
    /// throughout.
    pub(super) fn was_deployed(&self, deployment: &str, index: u64) -> (bool, bool) {
        let is_one = |rows: &Triggers| rows.values().any(|row| row.deployment.as_deref() == Some(deployment));
        (self.since(index).any(is_one), self.since(index).all(is_one))
    }

    fn become_these(&mut self, rows: Triggers, index: u64) {
        self.former.push((index, std::mem::replace(&mut self.rows, rows)));
    }

    /// Returns the last problem reported for a trigger's target.
    #[must_use]
    pub fn trouble(&self, id: &str) -> Option<&Trouble> {
        self.troubles.get(id)
    }

    fn check_view(&self, view: &TriggerView) -> Verdict {
        let row = &view.trigger;
        let known = self.rows.get(&row.id);
        demand!(known == Some(row), "trigger {row:?} is shown, known is {known:?}");
        let is_current = row.deployment.is_some() && row.deployment.as_deref() == current(&self.rows);
        demand!(view.current == is_current, "{} is shown as current: {}", row.id, view.current);
        let trouble = self.troubles.get(&row.id);
        demand!(
            view.trouble.as_ref() == trouble,
            "{} is shown with {:?}, not {trouble:?}",
            row.id,
            view.trouble
        );
        Ok(())
    }
}

impl Auditor {
    /// Checks and records the creation of triggers, or only checks a `validate_only` request.
    pub fn triggers_put(
        &mut self,
        put: &PutTriggers,
        views: &[TriggerView],
        answered: &Answered<'_>,
    ) -> Verdict {
        let command = Command::PutTriggers(PutTriggers { validate_only: false, ..put.clone() });
        let mut rows = after(&self.triggers.rows, &command);
        let highest = self.triggers.rows.values().map(|row| row.number).max().unwrap_or(0);
        let expected: Vec<_> = put.triggers.iter().map(|new| new.id.clone()).collect();
        let made: Vec<_> = views.iter().map(|view| view.trigger.id.clone()).collect();
        demand!(made == expected, "triggers {made:?} were made, asked for {expected:?}");
        let mut last = highest;
        for TriggerView { trigger: row, trouble, .. } in views {
            let (from, to) = (answered.submitted.stamp, answered.stamp);
            demand!(within(row.created_at, (from, to)), "{} was made at {:?}", row.id, row.created_at);
            demand!(row.number > last, "{} has number {}, others {last}", row.id, row.number);
            demand!(trouble.is_none() || put.validate_only, "{} is new and in trouble: {trouble:?}", row.id);
            last = row.number;
            if let Some(known) = rows.get_mut(&row.id) {
                *known = TriggerRow {
                    number: row.number,
                    uid: row.uid,
                    created_at: row.created_at,
                    ..known.clone()
                };
                demand!(known == row, "{row:?} was made, asked for {known:?}");
            }
        }
        if put.validate_only {
            return Ok(());
        }
        let gone = self.triggers.rows.keys().filter(|id| !rows.contains_key(*id)).chain(&made);
        let gone: BTreeSet<_> = gone.cloned().collect();
        self.triggers.troubles.retain(|id, _| !gone.contains(id));
        self.triggers.become_these(rows, answered.index);
        self.triggers.owed.push(PushNotice::Triggers);
        views.iter().try_for_each(|view| self.triggers.check_view(view))
    }

    /// Checks and records the deletion of triggers.
    pub fn triggers_deleted(
        &mut self,
        of: &TriggersOf,
        views: &[TriggerView],
        answered: &Answered<'_>,
    ) -> Verdict {
        views.iter().try_for_each(|view| self.triggers.check_view(view))?;
        let rows = after(&self.triggers.rows, &Command::DeleteTriggers(of.clone()));
        let gone = self.triggers.rows.keys().filter(|id| !rows.contains_key(*id));
        demand!(gone.eq(views.iter().map(|view| &view.trigger.id)), "{of:?} removed {views:?}");
        demand!(!views.is_empty(), "{of:?} removed nothing");
        self.triggers.troubles.retain(|id, _| rows.contains_key(id));
        self.triggers.become_these(rows, answered.index);
        self.triggers.owed.push(PushNotice::Triggers);
        Ok(())
    }

    /// Checks a list of all triggers.
    pub fn triggers_listed(&self, views: &[TriggerView]) -> Verdict {
        let ids = views.iter().map(|view| &view.trigger.id);
        demand!(ids.eq(self.triggers.rows.keys()), "triggers {views:?} are shown");
        views.iter().try_for_each(|view| self.triggers.check_view(view))
    }

    /// Records a report on the health of a trigger's target.
    pub fn trigger_reported(&mut self, id: &str, trouble: Option<&Trouble>) {
        self.triggers.troubles.remove(id);
        if let Some(trouble) = trouble.filter(|_| self.triggers.rows.contains_key(id)) {
            self.triggers.troubles.insert(id.into(), trouble.clone());
        }
    }

    /// Checks and records a request that set the secret or returned the existing one.
    pub fn secret_set(&mut self, set: &SetSecret, secret: &SecretRow, answered: &Answered<'_>) -> Verdict {
        let known = &self.triggers.secret;
        let had = !known.current.is_empty();
        if had && set.only_if_none {
            demand!(secret == known, "the secret was to stay, and is another");
            return Ok(());
        }
        let range = (answered.submitted.stamp, answered.stamp);
        demand!(secret.current == set.secret && within(secret.since, range), "another secret was set");
        let signs_on = had && !set.grace.is_zero();
        let previous = secret.previous.as_ref().filter(|_| signs_on);
        let kept = previous.is_some_and(|(before, until)| {
            *before == known.current && *until == secret.since.plus(set.grace)
        });
        demand!(
            kept == signs_on && (signs_on || secret.previous.is_none()),
            "the secret before signs: {kept}"
        );
        self.triggers.secret = secret.clone();
        self.triggers.owed.push(PushNotice::Triggers);
        Ok(())
    }

    /// Records the creation of a topic.
    pub(super) fn topic_created(&mut self, topic: &str) {
        if self.triggers.rows.values().any(|row| is_for(&row.topic, topic)) {
            self.triggers.owed.push(PushNotice::Topic(topic.into()));
        }
    }

    /// Checks that a push notice was expected.
    pub fn push_notice_received(&mut self, notice: &PushNotice) -> Verdict {
        let owed = &mut self.triggers.owed;
        if let Some(at) = owed.iter().position(|one| one == notice) {
            owed.remove(at);
            return Ok(());
        }
        let opened = *notice == PushNotice::Triggers && self.triggers.owed_for_opening;
        demand!(opened, "those who push are told of {notice:?} before it is so, or for no reason");
        self.triggers.owed_for_opening = false;
        Ok(())
    }

    /// Checks that all expected push notices have arrived. With `at_rest`, that includes the notice of the opening.
    pub fn check_push_notices(&self, at_rest: bool) -> Verdict {
        let owed = &self.triggers.owed;
        demand!(owed.is_empty(), "those who push were not told of {owed:?}");
        demand!(!at_rest || !self.triggers.owed_for_opening, "those who push were not told of the opening");
        Ok(())
    }

    /// Compares the triggers loaded at an opening with the model and the possible effects of lost commands.
    pub fn compare_triggers(
        &mut self,
        (stored, secret): &(Vec<TriggerRow>, SecretRow),
        lost: &[Submitted],
        index: u64,
    ) -> Verdict {
        let stored: Triggers = stored.iter().map(|row| (row.id.clone(), row.clone())).collect();
        let lost: Vec<&Command> = lost.iter().map(|one| &one.command).collect();
        let concerned =
            |command: &&Command| matches!(command, Command::PutTriggers(_) | Command::DeleteTriggers(_));
        let touching: Vec<&Command> = lost.iter().copied().filter(concerned).collect();
        let mut states = vec![self.triggers.rows.clone()];
        if touching.len() <= EXPLAINED_MAX {
            for command in touching {
                let more: Vec<_> = states.iter().map(|rows| after(rows, command)).collect();
                states.extend(more);
            }
            let explained = states.iter().any(|rows| alike(rows, &stored));
            demand!(explained, "triggers {stored:?} are stored, known are {:?}", self.triggers.rows);
        }
        demand!(states.len() > 1 || stored == self.triggers.rows, "triggers {stored:?} are stored");
        // Each of these states may have been in effect for a while.
        self.triggers.former.extend(states.into_iter().map(|rows| (index, rows)));
        self.triggers.rows = stored;
        let may_be =
            |command: &&Command| matches!(command, Command::SetSecret(set) if set.secret == secret.current);
        let known = *secret == self.triggers.secret || lost.iter().any(may_be);
        demand!(
            known,
            "the secret of {:?} is stored, known is that of {:?}",
            secret.since,
            self.triggers.secret.since
        );
        self.triggers.secret = secret.clone();
        self.triggers.troubles.clear();
        self.triggers.owed.clear();
        self.triggers.owed_for_opening = !self.triggers.rows.is_empty();
        Ok(())
    }
}
