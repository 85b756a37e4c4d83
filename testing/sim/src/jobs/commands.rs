//! Draws the arguments of job commands. Keys, groups and IDs come from small sets, so that jobs collide often.

use std::sync::Arc;
use std::time::Duration;

use millpond_rules::job::{
    Fetch, Find, FlowJob, GroupLimit, JobGroup, JobId, JobOptions, JobState, Matching, NewJob, NewSchedule,
    OnParentFailure, Selection, Span, StartTime, UpdateJobs,
};
use millpond_rules::queue::{DataKind, MessageContent, NewMessage};
use millpond_rules::time::Timestamp;

use super::workload::{QUEUES, Workload};

/// The start of every payload that is sent once.
pub(super) const SENT: &str = "\"sent";
pub(super) const EVENTS: [&str; 2] = ["a", "b"];
/// Some keys are prefixes of others, and some sort around the separators in entry keys.
const KEYS: [&str; 4] = ["k", "k\u{2}", "k/é", "\u{10fffe}"];
/// The second is what the first becomes in an entry's key.
pub(super) const DEDUP_KEYS: [&str; 3] = ["d\u{1}", "d%1;", "d"];
/// Only the second group has jobs with a tier.
pub(super) const GROUPS: [&str; 3] = ["g", "g/", "h"];
pub(super) const TIER: &str = "gold";
/// The key, expression and period in seconds of each schedule.
pub(super) const SCHEDULES: [(&str, &str, u64); 2] =
    [("", "*/20 * * * * *", 20), ("slow", "*/2 * * * *", 120)];
/// The IDs below this one are sent again and again.
pub(super) const FIRST_FRESH_ID: u128 = 3;

pub(super) fn is_reused(id: JobId) -> bool {
    id.0 < FIRST_FRESH_ID
}

pub(super) fn period_of(key: &str) -> Duration {
    Duration::from_secs(SCHEDULES.iter().find(|(own, ..)| *own == key).map_or(0, |(.., seconds)| *seconds))
}

impl Workload {
    pub(super) fn one_of<T: Copy>(&mut self, choices: &[T]) -> T {
        self.random.one_of(choices)
    }

    /// Draws a value with a probability in permille.
    pub(super) fn maybe<T>(&mut self, permille: u64, draw: impl FnOnce(&mut Self) -> T) -> Option<T> {
        self.random.chance(permille).then(|| draw(self))
    }

    pub(super) fn queue(&mut self) -> Box<str> {
        self.one_of(&QUEUES).into()
    }

    pub(super) fn key(&mut self) -> Box<str> {
        self.one_of(&KEYS).into()
    }

    pub(super) fn span(&mut self, most_seconds: u64) -> Span {
        Span(self.random.between(1_000, most_seconds * 1_000))
    }

    /// Returns JSON that has never been used, and that is often long enough to be stored in a chunk.
    pub(super) fn text(&mut self, prefix: &str) -> Box<str> {
        self.drawn += 1;
        format!("{prefix} {}{}\"", self.drawn, " ".repeat(self.random.size(0, 20))).into()
    }

    pub(super) fn fresh_id(&mut self) -> JobId {
        self.drawn += 1;
        JobId(u128::from(self.random.bits()) << 64 | self.drawn)
    }

    fn reused_id(&mut self) -> JobId {
        JobId(u128::from(self.random.bits()) % FIRST_FRESH_ID)
    }

    pub(super) fn group(&mut self) -> JobGroup {
        let mut group = JobGroup::default();
        group.id = self.one_of(&GROUPS[..if self.has_tenants { 3 } else { 2 }]).into();
        group.tier = (*group.id == *GROUPS[1] && self.random.chance(500)).then(|| TIER.into());
        group
    }

    fn start(&mut self, now: Timestamp) -> StartTime {
        let at = Timestamp::from_millis(now.as_millis() - 20_000).plus(self.span(60).duration());
        if self.random.chance(500) { StartTime::At(at) } else { StartTime::After(self.span(30)) }
    }

    /// Draws overrides of the settings, each with a probability in permille.
    pub(super) fn options(&mut self, permille: u64) -> JobOptions {
        let mut options = JobOptions::default();
        options.retry_limit = self.maybe(permille, |own| own.random.count(0, 2));
        options.retry_delay = self.maybe(permille / 2, |own| own.span(10));
        options.retry_backoff = self.maybe(permille / 3, |own| own.random.chance(700));
        options.retry_delay_max = self.maybe(permille / 3, |own| own.maybe(700, |own| own.span(20)));
        options.expire_in = self.maybe(permille, |own| own.span(60));
        options.retention = self.maybe(permille, |own| own.span(400));
        options.delete_after =
            self.maybe(permille, |own| own.maybe(900, |own| own.span(90)).unwrap_or_default());
        options.delete_failed_after = self.maybe(permille / 2, |own| own.maybe(800, |own| own.span(90)));
        options.heartbeat = self.maybe(permille / 2, |own| own.maybe(700, |own| own.span(20)));
        options.dead_letter = self.maybe(permille / 2, |own| own.maybe(900, Self::queue));
        options
    }

    pub(super) fn job(&mut self, now: Timestamp) -> NewJob {
        let mut job = NewJob::default();
        job.id = self.maybe(120, Self::reused_id).or_else(|| self.maybe(300, Self::fresh_id));
        job.data = self.maybe(970, |own| own.text(SENT));
        job.priority = self.one_of(&[0, 0, 0, 0, 1, -1, i32::MAX, i32::MIN]);
        job.start = self.maybe(200, |own| own.start(now));
        job.key = self.maybe(850, Self::key);
        job.throttle = self.maybe(100, |own| Span::seconds(own.one_of(&[5, 30])));
        job.debounce = job.throttle.is_some() && self.random.chance(500);
        job.dedup_key = self.maybe(150, |own| own.one_of(&DEDUP_KEYS).into());
        job.dedup_window = self.maybe(400, |own| own.span(60)).filter(|_| job.dedup_key.is_some());
        job.group = self.maybe(400, Self::group);
        job.options = self.options(100);
        job.trace_context.extend(self.maybe(200, |own| ("traceparent".to_owned(), own.text("trace").into())));
        job
    }

    pub(super) fn jobs(&mut self, now: Timestamp) -> Vec<NewJob> {
        (0..self.one_of(&[1, 1, 2, 4])).map(|_| self.job(now)).collect()
    }

    pub(super) fn flow(&mut self, now: Timestamp) -> Vec<FlowJob> {
        let reuses_ids = self.random.chance(250);
        let mut queue = self.queue();
        let draw = |position: usize| {
            let mut flow = FlowJob::default();
            queue = self.maybe(300, Self::queue).unwrap_or_else(|| queue.clone());
            (flow.queue, flow.job) = (queue.clone(), self.job(now));
            flow.job.id = Some(if reuses_ids { self.reused_id() } else { self.fresh_id() });
            flow.job.key = Some(self.key());
            if let Some(other) = self.maybe(700, Self::queue).filter(|other| *other != queue) {
                flow.job.options.dead_letter = Some(Some(other));
            }
            flow.parents = (0..position).filter(|_| self.random.chance(600)).collect();
            if !flow.parents.is_empty() {
                flow.on_parent_failure =
                    self.maybe(700, |own| own.one_of(&OnParentFailure::ALL)).unwrap_or_default();
            }
            flow
        };
        (0..3).map(draw).collect()
    }

    pub(super) fn message(&mut self) -> NewMessage {
        let data = self.text(SENT).as_bytes().into();
        let content = Arc::new(MessageContent { attributes: "{}".into(), data_kind: DataKind::Json, data });
        let delay = self.maybe(200, |own| own.span(20).duration());
        NewMessage { content, delay, priority: 0, time_to_live: self.maybe(200, |_| Duration::from_secs(60)) }
    }

    pub(super) fn fetch(&mut self) -> Fetch {
        let mut fetch = Fetch::default();
        fetch.max_jobs = self.one_of(&[1, 1, 2, 5]);
        fetch.wait = self.maybe(300, |own| own.span(20)).unwrap_or_default();
        (fetch.outputs, fetch.ignore_start) = (self.random.chance(300), self.random.chance(120));
        fetch.min_priority = self.maybe(80, |_| 0).unwrap_or(i32::MIN);
        fetch.max_priority = self.maybe(80, |_| 0).unwrap_or(i32::MAX);
        fetch.ignore_groups.extend(self.maybe(80, |own| own.group().id));
        fetch.grace = self.maybe(300, |own| own.span(5)).unwrap_or_default();
        fetch.settled_by_sql = self.random.chance(50);
        fetch.group_limit = self.group_limit.map(|most| {
            let mut limit = GroupLimit::default();
            (limit.default, limit.tiers) = (most, [(TIER.into(), most + 1)].into());
            limit
        });
        fetch
    }

    pub(super) fn find(&mut self, ids: Vec<JobId>) -> Find {
        let mut find = Find::default();
        find.selection = match self.random.below(3) {
            0 => Selection::All,
            1 => Selection::Ids(ids),
            _ => Selection::Key(self.key()),
        };
        if self.random.chance(600) {
            find.states = JobState::ALL.into_iter().filter(|_| self.random.chance(400)).collect();
        }
        find.after = self.maybe(300, |own| millpond_rules::id::Sequence(own.random.below(300)));
        find.limit = self.one_of(&[1, 3, 1_000]);
        find
    }

    pub(super) fn update(&mut self, id: Option<JobId>, now: Timestamp) -> UpdateJobs {
        let mut update = UpdateJobs::default();
        (update.id, update.key) = (id.filter(|_| self.random.chance(500)), Some(self.key()));
        update.matching = self.one_of(&[Matching::All, Matching::Newest, Matching::Oldest]);
        update.upsert = update.id.is_none_or(is_reused) && self.random.chance(400);
        update.data = self.maybe(500, |own| own.maybe(900, |own| own.text("\"updated")));
        update.priority = self.maybe(300, |own| own.one_of(&[0, 1]));
        update.start = self.maybe(300, |own| own.start(now));
        update.group = self.maybe(300, |own| own.maybe(600, Self::group));
        update.options = self.options(150);
        update
    }

    /// Draws a schedule. Its expression and payload depend only on its queue and key.
    pub(super) fn schedule(&mut self, queue: &str) -> NewSchedule {
        let (key, expression, _) = self.one_of(&SCHEDULES);
        let mut spec = NewSchedule::default();
        (spec.key, spec.expression, spec.time_zone) = (key.into(), expression.into(), "UTC".into());
        spec.catch_up = queue < QUEUES[1];
        spec.every_occurrence = queue != QUEUES[1] && key.is_empty();
        spec.look_back = self.maybe(500, |own| own.span(60)).unwrap_or_default();
        (spec.job.data, spec.job.key) =
            (Some(format!("\"schedule {queue} {key}\"").into()), Some(self.key()));
        spec
    }
}
