//! A cleanup process that waits for this one to exit, even by a crash or SIGKILL, then stops the server and
//! removes its directory. It detects the exit through a pipe that only this process can write to.
//!
//! PDEATHSIG would not work: it fires when the spawning thread exits, each test is a thread, and changing the
//! user clears it.

use std::ffi::OsStr;
use std::io;
use std::os::unix::process::CommandExt as _;
use std::path::{Path, PathBuf};
use std::process::{Child, Command, Stdio};

/// Finds the server by the data directory in its arguments. Its children have other command lines, and exit
/// with it. A zombie has no arguments, so it does not match. The script checks the search's output rather
/// than its exit code, which reports an error if any process exits during the search.
const SCRIPT: &str = r#"
cat > /dev/null
while found=$(printf %s "$GUARDED_DATA" | grep -Fzlxs -f - /proc/[0-9]*/cmdline); [ -n "$found" ]; do
    for process in $found; do
        process=${process#/proc/}
        kill -QUIT "${process%/cmdline}"
    done
    sleep 0.05
done
rm -rf "$GUARDED_DIRECTORY"
"#;

/// The cleanup process. Dropping it runs the cleanup and waits for it.
#[derive(Debug)]
pub(crate) struct Guard {
    process: Child,
}

impl Guard {
    /// Starts a guard for servers on any of the `data` directories, which are under `directory`.
    pub(crate) fn start(directory: &Path, data: &[PathBuf]) -> io::Result<Self> {
        let mut command = Command::new("sh");
        let data = data.iter().map(|path| path.as_os_str()).collect::<Vec<_>>().join(OsStr::new("\n"));
        command.args(["-c", SCRIPT]).env("GUARDED_DATA", data).env("GUARDED_DIRECTORY", directory);
        command.stdin(Stdio::piped()).stdout(Stdio::null()).stderr(Stdio::null());
        // The guard must survive a Ctrl-C, or a kill of the tests' process group.
        command.process_group(0);
        Ok(Self { process: command.spawn()? })
    }
}

impl Drop for Guard {
    fn drop(&mut self) {
        drop(self.process.stdin.take());
        if let Err(error) = self.process.wait() {
            eprintln!("the guard of a PostgreSQL cannot be waited for: {error}");
        }
    }
}
