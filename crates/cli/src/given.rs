//! Records which flags were on the command line, so that a command can route by them and name them in errors.

use clap::parser::ValueSource;
use clap::{ArgMatches, Args, Command, FromArgMatches, Id};

/// A command's arguments, with the flags that the user gave. Defaults and environment variables do not count.
#[derive(Debug)]
pub(crate) struct Given<T> {
    pub(crate) arguments: T,
    flags: Vec<String>,
}

impl<T> Given<T> {
    /// Returns the first of `flags` that was given, such as `--ttl`.
    pub(crate) fn any_of(&self, flags: &[&str]) -> Option<&str> {
        self.flags.iter().map(String::as_str).find(|flag| flags.contains(flag))
    }

    /// Returns the first flag of `Part` that was given, other than those in `except`.
    pub(crate) fn any_in<Part: Args>(&self, except: &[&str]) -> Option<&str> {
        let declared = flags_of::<Part>();
        let is_declared = |flag: &str| declared.iter().any(|(_, own)| own == flag);
        self.flags.iter().map(String::as_str).find(|flag| is_declared(flag) && !except.contains(flag))
    }
}

fn flags_of<T: Args>() -> Vec<(Id, String)> {
    let command = T::augment_args(Command::new("millpond"));
    let flags = command.get_arguments().filter_map(|flag| Some((flag.get_id(), flag.get_long()?)));
    flags.map(|(id, long)| (id.clone(), format!("--{long}"))).collect()
}

impl<T: Args> FromArgMatches for Given<T> {
    fn from_arg_matches(matches: &ArgMatches) -> Result<Self, clap::Error> {
        let is_given = |id: &Id| matches.value_source(id.as_str()) == Some(ValueSource::CommandLine);
        let flags =
            flags_of::<T>().into_iter().filter(|(id, _)| is_given(id)).map(|(_, flag)| flag).collect();
        Ok(Self { arguments: T::from_arg_matches(matches)?, flags })
    }

    fn update_from_arg_matches(&mut self, matches: &ArgMatches) -> Result<(), clap::Error> {
        *self = Self::from_arg_matches(matches)?;
        Ok(())
    }
}

impl<T: Args> Args for Given<T> {
    fn augment_args(command: Command) -> Command {
        T::augment_args(command)
    }

    fn augment_args_for_update(command: Command) -> Command {
        T::augment_args_for_update(command)
    }
}
