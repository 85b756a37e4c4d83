//! The filter of a list of events: `type`, `source`, `subject` and `event_id` compared with `=` or `!=`, and at
//! most one `topic = ID`.

use super::{FIELD, Pattern, Scanner, read_terms};
use crate::event::Event;
use crate::input_error::{Fault, InputError};
use crate::name::TopicReference;

/// Selects events.
#[derive(Clone, Debug, PartialEq, Eq)]
pub struct EventFilter {
    /// The topic to list, if the filter names one.
    pub topic: Option<TopicReference>,
    terms: Vec<Term>,
}

#[derive(Clone, Debug, PartialEq, Eq)]
struct Term {
    attribute: &'static str,
    pattern: Pattern,
    like: bool,
}

const TOPIC: &str = "topic";

impl EventFilter {
    /// Parses a filter. An empty one selects every event.
    pub fn parse(text: &str) -> Result<Self, InputError> {
        let (topics, terms): (Vec<_>, _) =
            read_terms(text, term)?.into_iter().partition(|term| term.attribute == TOPIC);
        let topic = match &topics[..] {
            [] => None,
            [Term { pattern, like: true, .. }] if !pattern.open => {
                Some(TopicReference::parse(FIELD, &pattern.text)?)
            }
            _ => return Err(Fault::new("at most one term topic = ID, without *").at(FIELD, text)),
        };
        Ok(Self { topic, terms })
    }

    /// Returns whether every event of the topic is selected.
    pub fn matches_all(&self) -> bool {
        self.terms.is_empty()
    }

    /// Returns whether this event is selected. A missing attribute differs from every value.
    pub fn takes(&self, event: &Event) -> bool {
        let fits = |term: &Term| event.text(term.attribute).is_some_and(|value| term.pattern.takes(value));
        self.terms.iter().all(|term| fits(term) == term.like)
    }
}

fn term(scanner: &mut Scanner<'_>) -> Result<Term, InputError> {
    let before = scanner.rest;
    let attribute = match scanner.word() {
        "event_id" => "id",
        "source" => "source",
        "subject" => "subject",
        "topic" => TOPIC,
        "type" => "type",
        _ => {
            scanner.rest = before;
            return Err(scanner.refuse("topic, type, source, subject or event_id"));
        }
    };
    let like = scanner.comparison()?;
    Ok(Term { attribute, pattern: Pattern::of(scanner.value()?), like })
}
