//! The response latencies of runs as an HdrHistogram interval log, tagged by kind.

use super::Report;
use crate::statistics::{add_encoded, histogram, milliseconds};
use std::fmt::Write;

pub fn render(runs: &[Report]) -> Result<String, String> {
    let base = runs.iter().map(|run| run.targets[0].usage.started_unix_s).fold(f64::MAX, f64::min);
    let mut log = format!(
        "#[Histogram log format version 1.3]\n#[StartTime: {base:.3} (seconds since epoch)]\n\
         #[BaseTime: {base:.3} (seconds since epoch)]\n#Response latency in nanoseconds; Interval_Max in milliseconds\n\
         \"StartTimestamp\",\"Interval_Length\",\"Interval_Max\",\"Interval_Compressed_Histogram\"\n"
    );
    let part = |name: &str, index: usize, count: usize| {
        if count > 1 { format!("{name}{}.", index + 1) } else { String::new() }
    };
    for (run, report) in runs.iter().enumerate() {
        for (index, target) in report.targets.iter().enumerate() {
            let prefix = part("run", run, runs.len()) + &part("target", index, report.targets.len());
            let mut from = 0.0;
            for interval in target.series.iter().filter(|interval| interval.at_s > 0.0) {
                let (start, length) = (target.usage.started_unix_s - base + from, interval.at_s - from);
                for (kind, encoded) in &interval.histograms {
                    let mut decoded = histogram(2);
                    add_encoded(&mut decoded, encoded)?;
                    let (tag, max) =
                        (kind.replace(|it: char| it == ',' || it.is_whitespace(), "_"), milliseconds(decoded.max()));
                    let _ = writeln!(log, "Tag={prefix}{tag},{start:.3},{length:.3},{max:.3},{encoded}");
                }
                from = interval.at_s;
            }
        }
    }
    Ok(log)
}
