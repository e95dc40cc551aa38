//! What operators see of the slots.

use super::{
    Holder,
    rows::{Slot, SlotTable},
};
use crate::{
    base::{
        boxed::{Boxed, boxed},
        ids::DatabaseId,
        join::join_all,
        sqlstate::SqlState,
        time::Timestamp,
    },
    error::{Error, Result},
    kv::{Kv, outcomes::with_retries},
};
use serde::{Deserialize, Serialize};
use std::time::Duration;

/// Why a slot's changes are no longer kept. The names of the variants are stored.
#[derive(Clone, Copy, Debug, PartialEq, Eq, Serialize, Deserialize)]
pub enum Invalidation {
    TooOld,
    TooLarge,
    DiskFull,
    HistoryLost,
}

impl Invalidation {
    pub fn cause(self) -> &'static str {
        match self {
            Invalidation::TooOld => "its lag exceeded the setting slot-retention",
            Invalidation::TooLarge => "its unread changes exceeded the setting slot-bytes",
            Invalidation::DiskFull => "it lagged while the disk of a node was nearly full",
            Invalidation::HistoryLost => {
                "history began anew after a restore, a recovery, a lost tablet, giving up cores or growing into a cluster"
            }
        }
    }

    pub(super) fn error(self, slot: &str) -> Error {
        Error::new(
            SqlState::OBJECT_NOT_IN_PREREQUISITE_STATE,
            format!("can no longer access replication slot \"{slot}\""),
        )
        .with_detail(format!("This replication slot has been invalidated because {}.", self.cause()))
        .with_hint("Drop the slot, create a new one, and copy the data again.")
    }
}

/// What a slot's readers have been sent. A transaction that is sent again counts again.
#[derive(Clone, Copy, Debug, Default, PartialEq, Eq, Serialize, Deserialize)]
pub struct SlotTotals {
    pub transactions: u64,
    pub bytes: u64,
}

/// A slot as it is stored, which may be a second behind its reader.
#[derive(Clone, Debug)]
pub struct SlotStatus {
    pub name: String,
    /// `None` for a slot of all databases.
    pub database: Option<DatabaseId>,
    pub is_temporary: bool,
    /// Its first position.
    pub created: Timestamp,
    pub confirmed: Timestamp,
    pub sent: Timestamp,
    pub totals: SlotTotals,
    pub invalidation: Option<Invalidation>,
    /// The age of the confirmed position. Like the bytes, it is zero once the slot is invalid.
    pub lag: Duration,
    /// By how much a node's data has grown since then.
    pub retained_bytes: u64,
    /// Its reader, or else the session of a temporary slot.
    pub holder: Option<Holder>,
    pub has_reader: bool,
    /// When it was last created, acquired, advanced or released, in microseconds since the Unix epoch.
    pub used_micros: i64,
}

/// All slots, ordered by name.
pub fn list(kv: &Kv) -> Boxed<'_, Result<Vec<SlotStatus>>> {
    boxed(async move {
        if !kv.router().topology().settings.slots.was_used() {
            return Ok(Vec::new());
        }
        let read = async || {
            let mut table = SlotTable::open(kv).await?;
            Ok((table.all().await?, table.present))
        };
        let (slots, present) = with_retries(kv, read).await?;
        let describe = |slot: Slot| {
            let invalidation = slot.invalidation(kv);
            let until = if invalidation.is_some() { slot.confirmed } else { present };
            SlotStatus {
                database: slot.database,
                is_temporary: slot.owner.is_some(),
                created: slot.created,
                confirmed: slot.confirmed.at,
                sent: slot.sent,
                totals: slot.totals,
                invalidation,
                lag: slot.lag(until),
                retained_bytes: slot.retained_bytes(until),
                has_reader: slot.reader.is_some(),
                used_micros: slot.used_micros,
                holder: slot.reader.or(slot.owner),
                name: slot.name,
            }
        };
        let slots = join_all(slots.into_iter().map(|slot| Box::pin(slot.without_ended(kv))).collect()).await;
        Ok(slots.into_iter().flatten().map(describe).collect())
    })
}
