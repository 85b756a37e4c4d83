//! Joins the statements of a small commit of jobs into one, which needs no `begin` or `commit`. Each statement has its own
//! response, and for a lone call those cost more than the rows do.
//!
//! The parts of one statement do not see each other's writes, so no two of them may write the same row. The fence is
//! evaluated first, and a failure of any part rolls back all.

use std::sync::{Mutex, PoisonError};

use millpond_rules::ChangeSet;

use super::messages::{INSERT_JOB_MESSAGES, INSERT_JOBS, UPDATE_JOBS};
use super::queues::{PUT_COUNTERS, PUT_RECORDS, REMOVE_RECORDS};
use super::{FENCE, Step};

const ROWS_MAX: usize = 8;
/// Every connection prepares each joined form that it uses.
const FORMS_MAX: usize = 32;

/// The statements that can be joined. Their `with` queries have distinct names, and their strings no `$` or parenthesis.
pub(crate) const PARTS: [&str; 7] =
    [FENCE, PUT_COUNTERS, REMOVE_RECORDS, PUT_RECORDS, UPDATE_JOBS, INSERT_JOB_MESSAGES, INSERT_JOBS];

static FORMS: Mutex<Vec<(Vec<&str>, &str)>> = Mutex::new(Vec::new());

/// Returns one statement for the chosen `texts` of a commit's steps. It takes all their parameters, in order.
pub(super) fn choose(changes: &ChangeSet, steps: &[Step], texts: &[&'static str]) -> Option<&'static str> {
    let is_joinable = changes.row_count() <= ROWS_MAX
        && !changes.deliveries.is_empty()
        && steps.iter().all(|step| PARTS.contains(&step.sql))
        && steps.chunk_by(|one, next| one.sql == next.sql).count() == steps.len()
        && !changes.records_put.iter().any(|record| changes.records_removed.contains(&record.key()));
    if !is_joinable {
        return None;
    }
    let mut forms = FORMS.lock().unwrap_or_else(PoisonError::into_inner);
    let known = forms.iter().find(|(parts, _)| parts == texts).map(|(_, form)| *form);
    if known.is_some() || forms.len() >= FORMS_MAX {
        return known;
    }
    let form = &*join(texts).leak();
    forms.push((texts.to_vec(), form));
    Some(form)
}

/// Puts every `with` query and every write into one `with` clause, and selects the results of the checks.
pub(crate) fn join(texts: &[&str]) -> String {
    let (mut queries, mut checks, mut parameters) = (Vec::new(), Vec::new(), 0);
    for (index, text) in texts.iter().enumerate() {
        let text = renumber(text, &mut parameters);
        let (own, main) = split(&text);
        queries.extend(own.map(str::to_owned));
        if main.starts_with("select ") {
            checks.push(format!("({main})"));
        } else {
            queries.push(format!("part_{index} as ({main})"));
        }
    }
    format!("with {} select {}", queries.join(", "), checks.join(", "))
}

/// Numbers a statement's parameters after the `count` so far, and adds them to it.
fn renumber(text: &str, count: &mut usize) -> String {
    let (before, mut pieces) = (*count, text.split('$'));
    let mut renumbered = pieces.next().unwrap_or_default().to_owned();
    for piece in pieces {
        let (digits, rest) = piece.split_at(piece.bytes().take_while(u8::is_ascii_digit).count());
        let number = before + digits.parse::<usize>().unwrap_or_default();
        *count = number.max(*count);
        renumbered += &format!("${number}{rest}");
    }
    renumbered
}

/// Splits a statement into its `with` queries and the rest.
fn split(text: &str) -> (Option<&str>, &str) {
    let Some(text) = text.strip_prefix("with ") else { return (None, text) };
    let mut depth = 0;
    let end = text.as_bytes().windows(2).position(|pair| {
        depth += i32::from(pair.starts_with(b"(")) - i32::from(pair.starts_with(b")"));
        depth == 0 && pair == b") "
    });
    let (queries, main) = text.split_at(end.map_or(0, |end| end + 1));
    (Some(queries), main.trim_start())
}
