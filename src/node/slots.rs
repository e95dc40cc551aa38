//! The node's part in replication slots: their metrics, and their invalidation after a restore.

use super::folder::Identity;
use crate::{
    error::Result,
    kv::slots::{self, SlotStatus},
    observe::metrics::ShardRegistry,
    shard::Shard,
};
use std::{path::Path, time::Duration};

/// How long a scrape waits for the system tablet.
const ANSWER_MAX: Duration = Duration::from_secs(2);

/// A gauge's name, meaning and value. Seconds are given in microseconds.
type Figure = (&'static str, &'static str, fn(&SlotStatus) -> i64);

const FIGURES: &[Figure] = &[
    ("distdb_slot_lag_seconds", "Age of a slot's confirmed position", |slot| slot.lag.as_micros() as i64),
    ("distdb_slot_retained_bytes", "Growth of a node's data since a slot's position", |slot| {
        slot.retained_bytes as i64
    }),
    ("distdb_slot_active", "1 while a session uses a slot", |slot| slot.holder.is_some().into()),
    ("distdb_slot_invalid", "1 once a slot's changes are no longer kept", |slot| slot.invalidation.is_some().into()),
];

/// Every node shows all slots. While the system tablet does not answer, the gauges keep their last values.
pub async fn show(first: &ShardRegistry, shard: &Shard) {
    let settings = shard.router().topology().settings;
    let help = "The lag at which a slot is invalidated";
    first.duration_gauge("distdb_slot_lag_limit_seconds", help, &[]).set(settings.slot_retention().as_micros() as i64);
    let help = "The retained bytes at which a slot is invalidated";
    first.gauge("distdb_slot_retained_limit_bytes", help, &[]).set(settings.slot_bytes() as i64);
    let Some(Ok(slots)) = shard.env().timeout(ANSWER_MAX, slots::list(shard.kv())).await else { return };
    for (name, help, value) in FIGURES {
        first.forget(name);
        let gauge = if name.ends_with("_seconds") { ShardRegistry::duration_gauge } else { ShardRegistry::gauge };
        slots.iter().for_each(|slot| gauge(first, name, help, &[("slot", &slot.name)]).set(value(slot)));
    }
}

/// Readers may have received changes that the backup lacks, so no slot may go on. This runs before the node serves.
pub async fn invalidate_restored(shard: &Shard, folder: &Path) -> Result<()> {
    let identity = Identity::read(shard.env(), folder).await?;
    // Growing into a cluster has invalidated them already.
    if !identity.is_member {
        slots::invalidate_all(shard.kv()).await?;
    }
    Identity { is_restored: false, ..identity }.write(shard.env(), folder).await
}
