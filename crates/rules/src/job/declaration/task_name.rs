//! Finds the task that a payload names. The rules cannot read a stored payload, so the name is kept when it arrives.

use serde::Deserialize;

use crate::apply::RuleResult;
use crate::id::{QueueNumber, Sequence};
use crate::job::limits::NAME_BYTES_MAX;
use crate::job::transaction::{Job, Transaction};
use crate::job::{JobKey, JobValue};
use crate::queue::{DataKind, MessageContent};
use crate::state::Core;

/// Returns the `task` of a JSON object. It parses the whole only if that may be a member other than the first.
pub(super) fn task_name(data: &str) -> Option<Box<str>> {
    #[derive(Deserialize)]
    struct Named {
        task: Box<str>,
    }
    let members = data.trim_start().strip_prefix('{')?;
    let name = match members.strip_prefix(r#""task":"#) {
        Some(rest) => Box::<str>::deserialize(&mut serde_json::Deserializer::from_str(rest)).ok()?,
        None if members.contains(r#""task""#) => serde_json::from_str::<Named>(data).ok()?.task,
        None => return None,
    };
    (name.len() <= NAME_BYTES_MAX && !name.contains(JobKey::RESERVED)).then_some(name)
}

impl Core {
    /// Returns the task of a plain message, if it goes to a job queue.
    pub(crate) fn task_of_message(
        &self,
        content: &MessageContent,
        queues: &[QueueNumber],
    ) -> Option<Box<str>> {
        if content.data_kind != DataKind::Json || !queues.iter().any(|queue| self.jobs.is_job_queue(*queue)) {
            return None;
        }
        task_name(str::from_utf8(content.data.held()).ok()?)
    }

    /// Stores the task of a plain message until it becomes a job, which can be in a later commit.
    pub(crate) fn keep_task_of_message(&mut self, queue: QueueNumber, order: Sequence, task: Option<&str>) {
        let Some(task) = task else { return };
        let Some(row) = self.jobs.queues.get(&queue) else { return };
        if !row.has_task_messages {
            self.edit_job_queue(queue, |row| row.has_task_messages = true);
        }
        let commit = self.next_commit();
        self.jobs.entries.put(
            JobKey::ordered(queue, "task", order),
            Some(JobValue::Text(task.into())),
            commit,
        );
    }
}

impl Transaction<'_> {
    pub(in crate::job) fn take_task_of_message(&mut self, job: &Job) -> RuleResult<Option<Box<str>>> {
        if !job.queue.has_task_messages {
            return Ok(None);
        }
        let Some(JobValue::Text(task)) = self.get(&job.entry("task"))? else { return Ok(None) };
        self.put(job.entry("task"), None);
        Ok(Some((*task).into()))
    }
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn only_a_string_at_the_top_level_names_a_task() {
        for named in [r#"{"task":"a","args":[]}"#, r#" { "args": [{"task": "b"}], "task" : "\u0061"}"#] {
            assert_eq!(task_name(named).as_deref(), Some("a"), "{named}");
        }
        for other in [r#"["task"]"#, r#"{"task":1}"#, r#"{"a":{"task":"b"}}"#, r#"{"a":"task"}"#, "null"] {
            assert_eq!(task_name(other), None, "{other}");
        }
    }
}
