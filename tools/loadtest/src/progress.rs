//! The live line on standard error: one that renews itself on a terminal, one every few seconds elsewhere.

use crate::statistics::{Interval, Statistics};
use indicatif::{ProgressBar, ProgressStyle};
use std::{
    io::{IsTerminal, Write},
    sync::atomic::Ordering,
    time::{Duration, Instant},
};

/// Seconds between lines when standard error is not a terminal.
const PLAIN_EVERY_S: f64 = 5.0;

/// Writes a line to standard error. Unlike `eprintln!` it does not panic when that is closed.
pub fn note(line: &str) {
    let _ = writeln!(std::io::stderr(), "{line}");
}

/// Shows how far a target is.
pub struct Progress {
    bar: ProgressBar,
    terminal: bool,
    next_plain_s: f64,
    /// Seconds to measure; none: until the work is done.
    total_s: Option<f64>,
}

impl Progress {
    pub fn new(total_s: Option<f64>) -> Progress {
        let bar = ProgressBar::new_spinner();
        if let Ok(style) = ProgressStyle::with_template("{spinner} {wide_msg}") {
            bar.set_style(style);
        }
        bar.enable_steady_tick(Duration::from_millis(200));
        Progress { bar, terminal: std::io::stderr().is_terminal(), next_plain_s: f64::MIN, total_s }
    }

    /// What is being done, when there are no figures.
    pub fn say(&self, what: &str) {
        self.bar.set_message(what.to_string());
        if !self.terminal {
            note(what);
        }
    }

    /// What is being done, on a terminal only: it changes often.
    pub fn whisper(&self, what: String) {
        self.bar.set_message(what);
    }

    /// A line that stays, above the live one.
    pub fn note(&self, line: &str) {
        self.bar.suspend(|| note(line));
    }

    /// The figures of the last interval.
    pub fn show(&mut self, interval: &Interval, statistics: &Statistics) {
        let line = self.line(interval, statistics);
        if !self.terminal && interval.at_s >= self.next_plain_s {
            note(&line);
            self.next_plain_s = interval.at_s + PLAIN_EVERY_S;
        }
        self.bar.set_message(line);
    }

    fn line(&self, interval: &Interval, statistics: &Statistics) -> String {
        let time = match self.total_s {
            _ if interval.at_s < 0.0 => format!("warm-up {:.0} s", -interval.at_s),
            Some(total) => format!("{:.0} s of {total:.0} s", interval.at_s.min(total)),
            None => format!("{:.0} s", interval.at_s),
        };
        let mut line = format!("{time}   {:.0} op/s", interval.operations_per_s);
        if interval.rows_per_s > interval.operations_per_s * 1.5 {
            line.push_str(&format!(" ({:.0} rows/s)", interval.rows_per_s));
        }
        if interval.operations_per_s > 0.0 {
            // A shard-local call takes microseconds.
            let digits: usize = if interval.p50_ms < 0.1 { 4 } else { 2 };
            line.push_str(&format!("   p50 {:.digits$} ms   p99 {:.digits$} ms", interval.p50_ms, interval.p99_ms));
        }
        let counts =
            [("failed", &statistics.failed), ("unknown", &statistics.unknown), ("retries", &statistics.retries)];
        for (name, count) in counts {
            match count.load(Ordering::Relaxed) {
                0 => {}
                count => line.push_str(&format!("   {name} {count}")),
            }
        }
        line + &outages(statistics)
    }

    /// Takes the line away.
    pub fn finish(self) {
        self.bar.finish_and_clear();
    }
}

/// How long nobody was answered up to now, and how many nodes answer; nothing while all is well.
fn outages(statistics: &Statistics) -> String {
    let now = Instant::now();
    let mut text = String::new();
    let sum_s = statistics.outages.until(now).sum_s;
    if sum_s > 0.0 {
        text.push_str(&format!("   out {sum_s:.1} s"));
    }
    let out = statistics.nodes.iter().filter(|node| node.outages.is_out(now)).count();
    if out > 0 {
        text.push_str(&format!("   {} of {} nodes answer", statistics.nodes.len() - out, statistics.nodes.len()));
    }
    text
}
