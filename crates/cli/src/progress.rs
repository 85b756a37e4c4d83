//! Progress bars on stderr, shown only when it is a terminal.

use std::time::Duration;

use indicatif::{ProgressBar, ProgressStyle};

/// The spinner's tick interval.
const TICK_INTERVAL: Duration = Duration::from_millis(100);
/// The interval at which counts are polled during a long request.
const POLL_INTERVAL: Duration = Duration::from_millis(500);
const BYTES: &str = "{bar:30} {binary_bytes}/{binary_total_bytes} {msg} {eta}";
const MESSAGES: &str = "{bar:30} {pos}/{len} {msg} {eta}";

/// Creates a bar for `total` bytes of input.
pub(crate) fn of_bytes(total: u64) -> ProgressBar {
    ProgressBar::new(total).with_style(style(BYTES))
}

/// Creates a bar for `total` messages.
pub(crate) fn of_messages(total: u64) -> ProgressBar {
    ProgressBar::new(total).with_style(style(MESSAGES))
}

/// Creates a bar for database pages, whose total is set later.
pub(crate) fn of_pages() -> ProgressBar {
    ProgressBar::new(0).with_style(style("{bar:30} {pos}/{len} pages {msg} {eta}"))
}

/// Creates a bar for rows, whose total is set later.
pub(crate) fn of_rows() -> ProgressBar {
    ProgressBar::new(0).with_style(style("{bar:30} {pos}/{len} rows {eta}"))
}

/// Creates a bar for `total` environments.
pub(crate) fn of_environments(total: usize) -> ProgressBar {
    ProgressBar::new(total as u64).with_style(style("{bar:30} {pos}/{len} environments {msg}"))
}

/// Creates a spinner for work of unknown length.
pub(crate) fn spinner() -> ProgressBar {
    let bar = ProgressBar::new_spinner().with_style(style("{spinner} {msg} {elapsed}"));
    bar.enable_steady_tick(TICK_INTERVAL);
    bar
}

/// Waits for a bulk request, and shows its progress by polling the remaining count with `left`.
pub(crate) async fn while_counting<T>(
    doing: &str,
    left: impl AsyncFn() -> Option<u64>,
    call: impl Future<Output = T>,
) -> T {
    let bar = spinner();
    bar.set_message(doing.to_owned());
    let mut call = std::pin::pin!(call);
    let answer = loop {
        let look = async {
            if bar.is_hidden() {
                // Without a terminal the bar is hidden, so there is no need to poll.
                return std::future::pending().await;
            }
            if bar.length().is_some() {
                tokio::time::sleep(POLL_INTERVAL).await;
            }
            left().await
        };
        tokio::select! {
            answer = call.as_mut() => break answer,
            // A failed poll only affects the display. The request itself will report the problem.
            Some(left) = look => {
                if bar.length().is_none() {
                    bar.set_style(style(MESSAGES));
                }
                let total = bar.length().unwrap_or(0).max(left);
                bar.set_length(total);
                bar.set_position(total - left);
            }
        }
    };
    bar.finish_and_clear();
    answer
}

fn style(template: &str) -> ProgressStyle {
    ProgressStyle::with_template(template).expect("the template is one of ours")
}
