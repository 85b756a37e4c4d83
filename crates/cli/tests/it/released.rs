//! Commands, flags and environment variables of released versions still exist.

use crate::process::{Ran, millpond, run};

#[test]
fn every_released_flag_is_still_there() {
    for line in include_str!("../../../compat/fixtures/09e60e5/commands.txt").lines() {
        let (command, names) = line.split_once(':').unwrap();
        let help = Ran::of(run(millpond().args(command.split_whitespace()).arg("-h"))).done();
        // Only declarations count, not mentions in descriptions or examples.
        let flags =
            help.lines().flat_map(|line| line.split_whitespace().take_while(|word| word.starts_with('-')));
        let variables = help.split("[env: ").skip(1).filter_map(|rest| rest.split(['=', ']']).next());
        let declared: Vec<_> = flags.map(|flag| flag.trim_end_matches(',')).chain(variables).collect();
        for name in names.split_whitespace() {
            assert!(declared.contains(&name), "millpond {command} has lost {name}");
        }
    }
}
