//! The last time that row expiry has counted on a single node, as one row of the system tablet.
//!
//! ```text
//! SYSTEM_STORAGE · EXPIRY_CLOCK     microseconds since the Unix epoch, i64
//! ```

use super::{Kv, Transaction, history::sampler::commit, outcomes::with_retries};
use crate::{
    base::{
        boxed::{Boxed, boxed},
        ids::PartitionId,
        key::{self, system::EXPIRY_CLOCK},
        write::{Write, WriteKind},
    },
    catalog::SYSTEM_STORAGE,
    error::{Error, Result},
};

/// Replaces the stored time, or its absence, and returns the new one. `change` runs again after a conflict.
pub fn update<'a>(kv: &'a Kv, change: &'a dyn Fn(Option<i64>) -> Option<i64>) -> Boxed<'a, Result<Option<i64>>> {
    boxed(with_retries(kv, async move || {
        let key = key::prefix(SYSTEM_STORAGE, EXPIRY_CLOCK, PartitionId(0)).to_vec();
        let mut writer = Transaction::begin_current(kv).await?;
        let row = writer.get(key.clone()).await?.map(<[u8; 8]>::try_from).transpose();
        let old = row.map_err(|_| Error::corrupt("the clock of row expiry cannot be decoded"))?.map(i64::from_be_bytes);
        let new = change(old);
        if new != old {
            let kind = new.map_or(WriteKind::Delete, |micros| WriteKind::Put(micros.to_be_bytes().to_vec()));
            commit(writer, vec![Write { key, kind }]).await?;
        }
        Ok(new)
    }))
}
