//! Finds mistakes in a worker's command before the first lease.
//!
//! A delivery counts towards `max_deliveries` even if the command never starts, so a mistake that is found only
//! afterwards can dead-letter the messages in flight.

use std::fs::File;
use std::io::Read as _;
use std::path::Path;
use std::process::{Command, Output, Stdio};

use rustix::fs::{Access, access};

/// The longest `#!` line that Linux reads.
const SHEBANG_BYTES: u64 = 256;

/// Checks the script's syntax and, if it is a single command, that its program can be run. Nothing is executed.
pub(super) fn check(script: &str) -> Result<(), String> {
    let parsed = shell(&["-n", "-c", script])?;
    if !parsed.status.success() {
        return Err(format!("--exec is not valid: {}", String::from_utf8_lossy(&parsed.stderr).trim()));
    }
    let Some(program) = program(script) else { return Ok(()) };
    if !program.contains('/') {
        let is_found = shell(&["-c", r#"command -v -- "$1""#, "sh", program])?.status.success();
        return if is_found { Ok(()) } else { Err(format!("{program} cannot be run: it is not in PATH")) };
    }
    check_file(program)
}

/// Checks that a program can be run without a shell, which rules out the shell's built-in commands.
pub(super) fn check_without_shell(program: &str) -> Result<(), String> {
    if program.contains('/') {
        return check_file(program);
    }
    // Without PATH, the C library has a default of its own.
    let Some(path) = std::env::var_os("PATH") else { return Ok(()) };
    let mut candidates = std::env::split_paths(&path).map(|directory| directory.join(program));
    let is_found = candidates.any(|file| file.is_file() && access(&file, Access::EXEC_OK).is_ok());
    if is_found { Ok(()) } else { Err(format!("{program} cannot be run: it is not in PATH")) }
}

fn check_file(program: &str) -> Result<(), String> {
    if Path::new(program).is_dir() {
        return Err(format!("{program} cannot be run: it is a directory"));
    }
    access(program, Access::EXEC_OK).map_err(|error| format!("{program} cannot be run: {error}"))?;
    check_interpreter(program).map_err(|why| format!("{program} cannot be run: {why}"))
}

/// Checks the `#!` line of a script, if the file is one and can be read.
fn check_interpreter(program: &str) -> Result<(), String> {
    let mut start = Vec::new();
    let read = File::open(program).and_then(|file| file.take(SHEBANG_BYTES).read_to_end(&mut start));
    let start = String::from_utf8_lossy(&start);
    let Some(line) =
        start.strip_prefix("#!").filter(|_| read.is_ok()).and_then(|rest| rest.split('\n').next())
    else {
        return Ok(());
    };
    if line.ends_with('\r') {
        return Err("its #! line ends in CRLF; save it with Unix line ends".to_owned());
    }
    match line.split_ascii_whitespace().collect::<Vec<_>>()[..] {
        ["/usr/bin/env", interpreter] if !interpreter.contains(['-', '/']) => check(interpreter),
        [interpreter, ..] => access(interpreter, Access::EXEC_OK)
            .map_err(|error| format!("its interpreter {interpreter}: {error}")),
        [] => Ok(()),
    }
}

/// Returns the first word, unless the shell could expand it or the script could succeed without it.
fn program(script: &str) -> Option<&str> {
    let word = script.split_ascii_whitespace().next().filter(|_| !script.contains([';', '|', '(', '\n']))?;
    word.chars().all(|character| character.is_alphanumeric() || "/._-+".contains(character)).then_some(word)
}

fn shell(arguments: &[&str]) -> Result<Output, String> {
    let output = Command::new("sh").args(arguments).stdin(Stdio::null()).output();
    output.map_err(|error| format!("sh cannot be run: {error}"))
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn scripts_that_can_succeed_pass() {
        for script in ["cat", "exit 1", "A=1 env", "\"$HANDLER\" x", "./no-such || cat", "f () { cat; }; f"] {
            assert_eq!(check(script), Ok(()), "{script}");
        }
    }
}
