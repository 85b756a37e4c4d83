//! The stored form of a key's rights: one list of words, in its `scopes`.
//!
//! A grant is stored as words that are not scopes. Servers up to 0.4.0 ignore those, and keep them when they revoke or
//! restore the key, so there it has no rights. A new field would instead make them refuse every key.

use millpond_api::access::{Allowance, Grant, Role};

const ROLE: &str = "role:";
const QUEUE: &str = "queue:";
const LIMIT: &str = "limit:";
const ALLOW: &str = "allow:";
const NO_PAYLOADS: &str = "no_payloads";

pub(crate) fn encode(scopes: Vec<String>, grant: Option<Grant>) -> Vec<String> {
    let Some(Grant { role, queues, limits, allow, no_payloads }) = grant else { return scopes };
    let mut words = vec![format!("{ROLE}{}", role.name())];
    words.extend(queues.iter().map(|pattern| format!("{QUEUE}{pattern}")));
    words.extend(limits.iter().map(|pattern| format!("{LIMIT}{pattern}")));
    words.extend(allow.iter().map(|allowance| format!("{ALLOW}{}", allowance.name())));
    words.extend(no_payloads.then(|| NO_PAYLOADS.to_owned()));
    words
}

/// Returns the names of the scopes, and the grant.
pub(crate) fn decode(words: &[String]) -> (Vec<String>, Option<Grant>) {
    match words.first().and_then(|word| word.strip_prefix(ROLE)) {
        Some(role) => (Vec::new(), decode_grant(role, &words[1..])),
        None => (words.to_vec(), None),
    }
}

/// Returns `None` if a word is unknown, since it may be a later version's restriction.
fn decode_grant(role: &str, words: &[String]) -> Option<Grant> {
    let mut grant = Grant {
        role: Role::named(role)?,
        queues: Vec::new(),
        limits: Vec::new(),
        allow: Vec::new(),
        no_payloads: false,
    };
    for word in words {
        if word == NO_PAYLOADS {
            grant.no_payloads = true;
        } else if let Some(pattern) = word.strip_prefix(QUEUE) {
            grant.queues.push(pattern.to_owned());
        } else if let Some(pattern) = word.strip_prefix(LIMIT) {
            grant.limits.push(pattern.to_owned());
        } else {
            grant.allow.push(Allowance::named(word.strip_prefix(ALLOW)?)?);
        }
    }
    Some(grant)
}
