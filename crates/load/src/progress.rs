//! A progress bar on stderr, shown only when it is a terminal.

use indicatif::{ProgressBar, ProgressStyle};

const TEMPLATE: &str = "[{bar:30}] {pos} of {len} done, about {eta} left: {msg}";

/// The progress of a benchmark run.
#[derive(Debug)]
pub struct Progress {
    bar: ProgressBar,
}

impl Progress {
    /// Creates a bar for `steps` steps of similar length.
    pub fn new(steps: u64) -> Self {
        let bar = ProgressBar::new(steps);
        if let Ok(style) = ProgressStyle::with_template(TEMPLATE) {
            bar.set_style(style.progress_chars("##."));
        }
        Self { bar }
    }

    /// Begins the next step.
    pub fn begin(&self, label: String) {
        self.bar.set_message(label);
    }

    /// Ends the current step.
    pub fn end(&self) {
        self.bar.inc(1);
    }

    /// Redraws the line.
    pub fn show(&self) {
        self.bar.tick();
    }
}

impl Drop for Progress {
    fn drop(&mut self) {
        self.bar.finish_and_clear();
    }
}
