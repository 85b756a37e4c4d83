//! `millpond group create`.

use clap::{Args, ValueEnum};
use millpond_client::{NewGroup, Start};

use crate::commands::Common;
use crate::commands::policies::CreateOptions;
use crate::exit::{Exit, Failure, Outcome};
use crate::value;

#[derive(Clone, Copy, Debug, ValueEnum)]
enum AtLimit {
    /// Keep it as a dead letter of the group
    #[value(alias = "dead_letter_set")]
    DeadLetterSet,
    /// Skip it
    Drop,
}

#[derive(Clone, Copy, Debug, ValueEnum)]
enum Begin {
    /// The oldest retained message
    Earliest,
    /// The next message to become visible
    Latest,
}

#[derive(Debug, Args)]
pub(crate) struct Create {
    /// Group ID: 1 to 255 characters from A-Z, a-z, 0-9, _ and -
    group: String,

    /// ID or full name of the topic
    #[arg(long, value_name = "TOPIC")]
    topic: String,

    /// Where the group starts reading
    #[arg(long, value_enum, default_value_t = Begin::Earliest)]
    start: Begin,

    /// What happens to a message that is out of attempts [default: dead-letter-set]
    #[arg(long, value_enum, value_name = "ACTION", conflicts_with = "dead_letter_queue")]
    at_limit: Option<AtLimit>,

    /// Queue that receives messages that are out of attempts
    #[arg(long, value_name = "QUEUE", value_parser = value::not_blank)]
    dead_letter_queue: Option<String>,

    #[command(flatten)]
    made: CreateOptions,

    #[command(flatten)]
    common: Common,
}

impl Create {
    pub(super) async fn run(&self) -> Outcome {
        let start = match self.start {
            Begin::Earliest => Start::Earliest,
            Begin::Latest => Start::Latest,
        };
        let what = format!("create group {} of topic {}", self.group, self.topic);
        let made = self.common.client()?.create_group(&self.topic, &self.request(&what)?, start).await;
        let made = made.map_err(|error| Failure::call(&what, &error))?;
        let done = self.made.done();
        self.common.format.show(&made, || format!("{done} group {} of topic {}", made.id(), self.topic))?;
        Ok(Exit::Done)
    }

    fn request(&self, what: &str) -> Outcome<NewGroup> {
        let mut new: NewGroup = self.made.of(&self.group)?;
        let at_limit = self.at_limit.map(|action| match action {
            AtLimit::DeadLetterSet => "dead_letter_set",
            AtLimit::Drop => "drop",
        });
        for (field, value) in
            [("at_limit", at_limit), ("dead_letter_queue", self.dead_letter_queue.as_deref())]
        {
            let Some(value) = value else { continue };
            let option = format!("--{}", field.replace('_', "-"));
            if new.spec.others.insert(field.to_owned(), value.into()).is_some() {
                let why = format!("{option} and --set {field} were both specified");
                return Err(Failure::usage(format!("cannot {what}"), why).advise("remove one of them"));
            }
        }
        Ok(new)
    }
}
