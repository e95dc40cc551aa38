//! The events on disk, one JSON object a line. Threads read and write the file, so that a stalled disk holds up no core.

use crate::{cluster::proto::Event, env::line_log::LineLog};
use serde::{Deserialize, Serialize};
use std::path::Path;

const FILE_NAME: &str = "events.jsonl";
/// Room for as many events as a node shows, even if they are long. One full file is kept beside the current one.
const FILE_BYTES_MAX: u64 = 1 << 20;
/// A longer line is damaged: a message has at most 1 KiB, and JSON writes a byte as at most six.
const LINE_BYTES_MAX: usize = 8 << 10;
/// No message has this text, since its quotes are escaped there.
const LINE_START: &str = "{\"time_ms\":";

#[derive(Serialize, Deserialize)]
struct Line {
    time_ms: u64,
    kind: String,
    severity: String,
    message: String,
}

#[derive(Clone)]
pub(super) struct EventFile(LineLog);

impl EventFile {
    pub fn new(data_dir: &Path) -> EventFile {
        EventFile(LineLog::new(data_dir.join(FILE_NAME), FILE_BYTES_MAX, 1))
    }

    pub fn append(&self, Event { time_ms, kind, severity, message }: Event) {
        if let Ok(line) = serde_json::to_string(&Line { time_ms, kind, severity, message }) {
            self.0.append(&line);
        }
    }

    /// Oldest first, without damaged lines.
    pub async fn read(&self) -> Vec<Event> {
        let mut parsed = Vec::new();
        self.0.read(|text| Vec::from_iter(text.lines().filter_map(parse))).recv_many(&mut parsed).await;
        parsed.pop().unwrap_or_default()
    }

    /// Blocks until the events are written, or for a few seconds.
    pub fn flush(&self) {
        self.0.flush();
    }
}

fn parse(line: &str) -> Option<Event> {
    // A crash may have left half a line in front of this one.
    let line = &line[line.rfind(LINE_START)?..];
    if line.len() > LINE_BYTES_MAX {
        return None;
    }
    let Line { time_ms, kind, severity, message } = serde_json::from_str(line).ok()?;
    ["info", "warning", "critical"].contains(&severity.as_str()).then_some(Event { time_ms, kind, severity, message })
}
