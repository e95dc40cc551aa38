//! A bar for long work, on standard error. Where that is no terminal there is none.

use crate::{
    Result,
    node::{Progress, Watch},
};
use indicatif::{BinaryBytes, ProgressBar, ProgressStyle};

const SHAPE: &str = "{msg} [{bar:30}] {binary_bytes} of {binary_total_bytes}, {binary_bytes_per_sec}, {eta} left";

/// A bar that counts bytes, labelled with the work.
pub fn bar(work: &'static str) -> ProgressBar {
    let bar = ProgressBar::new(0).with_message(work);
    // The shape is a constant; without it there is the library's own.
    if let Ok(style) = ProgressStyle::with_template(SHAPE) {
        bar.set_style(style.progress_chars("=> "));
    }
    bar
}

/// A bar that shows a percentage, and a message after it.
pub fn counting_bar() -> ProgressBar {
    let bar = ProgressBar::new(1);
    if let Ok(style) = ProgressStyle::with_template("checking [{bar:30}] {percent}%, {elapsed}, {wide_msg}") {
        bar.set_style(style.progress_chars("=> "));
    }
    bar
}

/// A bar that shows a percentage of the phase that its message names.
pub fn phase_bar() -> ProgressBar {
    let bar = ProgressBar::new(1);
    if let Ok(style) = ProgressStyle::with_template("{msg} [{bar:30}] {percent}%, {elapsed}") {
        bar.set_style(style.progress_chars("=> "));
    }
    bar
}

/// Does long work that says how many bytes of how many it is through.
pub fn with_bar<T>(work: &'static str, run: impl FnOnce(Watch) -> Result<T>) -> Result<T> {
    let bar = bar(work);
    let shown = bar.clone();
    let outcome = run(Box::new(move |progress: Progress| {
        shown.set_length(progress.all_bytes);
        shown.set_position(progress.done_bytes);
        Ok(())
    }));
    bar.finish_and_clear();
    outcome
}

/// Bytes as people read them.
pub fn bytes(count: u64) -> String {
    BinaryBytes(count).to_string()
}
