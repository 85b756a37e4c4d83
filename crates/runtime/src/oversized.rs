//! Finishes a command that the core has turned back for its size: reserves memory for its response, or applies it in parts.

use std::sync::Arc;

use millpond_rules::{Command, Outcome, Rejection};

use crate::{Answer, Budget, Engine, EngineError};

impl Engine {
    /// Returns the final response to a command, with its contents, given the first.
    pub(crate) async fn finish(
        &self,
        environment: &str,
        command: &Arc<Command>,
        mut answer: Answer,
        budget: Option<&dyn Budget>,
    ) -> Result<Answer, EngineError> {
        let mut reserved = 0;
        while let Outcome::Rejected(Rejection::OutputsTooLarge(bytes)) = answer.outcome {
            // Doubling bounds the repeats for outputs that keep growing.
            reserved = bytes.max(2 * reserved);
            if let Some(budget) = budget {
                budget.reserve(environment, reserved, None).await?;
            }
            answer = self.shared.submit(environment, Arc::clone(command), reserved).await?;
        }
        if let Outcome::Rejected(Rejection::MustSplit(count)) = answer.outcome {
            let mut parts = Parts::default();
            parts.split(Arc::clone(command), count);
            return Box::pin(self.apply_parts(environment, parts)).await;
        }
        answer.load(budget).await
    }

    async fn apply_parts(&self, environment: &str, mut parts: Parts) -> Result<Answer, EngineError> {
        let mut joined: Option<Answer> = None;
        let interrupted =
            |cause| EngineError::Unknown(format!("the call was applied only to its first jobs: {cause}"));
        while let Some(part) = parts.0.pop() {
            let answer = match self.shared.submit(environment, Arc::clone(&part), 0).await {
                Err(error) if joined.is_some() => return Err(interrupted(error.to_string())),
                result => result?,
            };
            match (&answer.outcome, &mut joined) {
                (Outcome::Rejected(Rejection::MustSplit(count)), _) => parts.split(part, *count),
                // It is too late to refuse the whole call. The response lists the jobs that have changed.
                (Outcome::Rejected(Rejection::JobConflict(id, _)), Some(_)) => {
                    parts.0.extend(part.without_job(*id).map(Arc::new))
                }
                (Outcome::Rejected(rejection), Some(_)) => return Err(interrupted(format!("{rejection:?}"))),
                (Outcome::Rejected(_), None) => return Ok(answer),
                (_, Some(joined)) => joined.outcome.join(answer.outcome),
                (_, None) => joined = Some(answer),
            }
        }
        Ok(joined.expect("a split leaves at least one part"))
    }
}

/// The unapplied parts of a command, last first.
#[derive(Default)]
struct Parts(Vec<Arc<Command>>);

impl Parts {
    fn split(&mut self, mut command: Arc<Command>, count: usize) {
        self.0.extend(Arc::make_mut(&mut command).split_off(count).map(Arc::new));
        self.0.push(command);
    }
}
