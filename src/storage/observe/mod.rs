//! Row 1: what the system says about itself: log lines and metrics.
//!
//! What it is: [`logging`] sets up `tracing` with text on standard error; [`metrics`] has counters, gauges and histograms
//! that a core changes without a lock, and their Prometheus text. What it does not do: it opens no file and no socket,
//! and it knows no metric by name: each folder registers its own.
//!
//! Start reading at [`metrics::Registry`].

pub mod logging;
pub mod metrics;

/// The interval of the samples that a node keeps of its metrics.
pub const SAMPLE_MILLIS: u64 = 10_000;
/// How long it keeps samples and events.
pub const HISTORY_MILLIS: u64 = 24 * 3600 * 1000;
/// The most events that it keeps.
pub const EVENTS_MAX: u32 = 1000;
