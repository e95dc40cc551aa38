//! The audit log: one JSON object on each line.
//!
//! Anybody can cause failures, so only a number of them is written each second, and the next line after them counts the rest.

use crate::env::{Env, line_log::LineLog};
use serde::Serialize;
use std::{
    path::Path,
    sync::{Mutex, PoisonError},
};

const FILE_NAME: &str = "audit.log";
const FILE_BYTES_MAX: u64 = 16 << 20;
const OLD_FILES: u32 = 7;
const FAILURES_PER_SECOND_MAX: u32 = 100;
const DETAIL_BYTES_MAX: usize = 2048;
const NAME_BYTES_MAX: usize = 128;

/// What a line of the audit log is about.
#[derive(Clone, Copy, Debug, PartialEq, Eq, Serialize)]
#[serde(rename_all = "snake_case")]
pub enum AuditKind {
    Login,
    LoginFailed,
    /// A statement or request lacked a privilege.
    Denied,
    Ddl,
    /// A GRANT or REVOKE.
    Grant,
    /// An administrative request, such as moving a partition.
    Action,
    /// Events before this one could not be written.
    Lost,
}

/// A line of the audit log, without its time.
#[derive(Clone, Debug, Serialize)]
pub struct AuditEvent {
    event: AuditKind,
    user: String,
    /// After SET ROLE.
    #[serde(skip_serializing_if = "Option::is_none")]
    pub role: Option<String>,
    #[serde(skip_serializing_if = "Option::is_none")]
    pub database: Option<String>,
    #[serde(skip_serializing_if = "String::is_empty")]
    remote: String,
    #[serde(skip_serializing_if = "String::is_empty")]
    detail: String,
    /// It is not known whether the statement's transaction has committed.
    #[serde(skip_serializing_if = "std::ops::Not::not")]
    pub unconfirmed: bool,
}

impl AuditEvent {
    /// Long texts are cut.
    pub fn new(event: AuditKind, user: &str, remote: &str, detail: &str) -> AuditEvent {
        let cut = |text: &str, bytes: usize| crate::base::text::cut_to_bytes(text, bytes).to_owned();
        let (user, remote, detail) =
            (cut(user, NAME_BYTES_MAX), cut(remote, NAME_BYTES_MAX), cut(detail, DETAIL_BYTES_MAX));
        AuditEvent { event, user, role: None, database: None, remote, detail, unconfirmed: false }
    }
}

#[derive(Serialize)]
struct Line<'a> {
    time: &'a str,
    #[serde(flatten)]
    event: &'a AuditEvent,
}

/// The audit log of a node.
pub struct AuditLog {
    file: LineLog,
    counts: Mutex<Counts>,
}

#[derive(Default)]
struct Counts {
    second: u64,
    failures: u32,
    lost: u64,
}

impl AuditLog {
    pub fn new(folder: &Path) -> AuditLog {
        AuditLog { file: LineLog::new(folder.join(FILE_NAME), FILE_BYTES_MAX, OLD_FILES), counts: Mutex::default() }
    }

    /// Queues an event for the file.
    pub fn record(&self, env: &Env, event: &AuditEvent) {
        let (second, mut counts) = (env.now().as_secs(), self.counts.lock().unwrap_or_else(PoisonError::into_inner));
        if matches!(event.event, AuditKind::LoginFailed | AuditKind::Denied) {
            counts.failures = if counts.second == second { counts.failures.saturating_add(1) } else { 1 };
            counts.second = second;
            if counts.failures > FAILURES_PER_SECOND_MAX {
                counts.lost += 1;
                return;
            }
        }
        let time = jiff::Timestamp::from_microsecond(env.wall_micros()).unwrap_or_default();
        let time = time.strftime("%Y-%m-%dT%H:%M:%S%.6fZ").to_string();
        let append = |event: &AuditEvent| {
            serde_json::to_string(&Line { time: &time, event }).is_ok_and(|line| self.file.append(&line))
        };
        counts.lost += self.file.take_lost();
        if counts.lost > 0 && append(&AuditEvent::new(AuditKind::Lost, "", "", &format!("{} events", counts.lost))) {
            counts.lost = 0;
        }
        counts.lost += u64::from(!append(event));
    }

    /// Blocks until what was recorded is in the file.
    pub fn flush(&self) {
        self.file.flush();
    }
}
