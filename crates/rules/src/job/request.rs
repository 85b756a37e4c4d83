//! The path of a job command: its arguments, their validation, the rule that it runs and its result.

pub(crate) mod check;
pub(super) mod command;
pub(crate) mod dispatch;
pub(super) mod outcome;
