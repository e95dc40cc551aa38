//! The options with which a data set was loaded. They are stored beside it, so that a run need not repeat them.

use super::{Plan, flags::spelling};
use crate::replication::{Mode, Replication};
use serde::{Deserialize, Serialize};
use std::fmt;

#[derive(Clone, Debug, Default, PartialEq, Serialize, Deserialize)]
pub struct Manifest {
    pub data_set: String,
    /// The value of `--rows`.
    pub rows: u64,
    /// Rows that the load wrote: none for `bulk-load`.
    pub loaded: u64,
    /// None if the rows have no payload.
    pub value_bytes: Option<usize>,
    pub seed: u64,
    pub shrink: Option<i32>,
    pub mode: Option<Mode>,
    pub sync_followers: Option<u8>,
    /// The defaults for runs.
    pub write_quorum: Option<String>,
    pub read_quorum: Option<String>,
}

impl Manifest {
    pub fn of(plan: &Plan) -> Manifest {
        let (has_payload, mode) =
            (plan.workload.tables().have_payloads() && plan.tpcc.is_none(), plan.replication.mode);
        Manifest {
            data_set: plan.data_set().into(),
            rows: plan.rows,
            loaded: plan.loaded,
            value_bytes: has_payload.then_some(plan.content.value_bytes),
            seed: plan.content.seed,
            shrink: plan.tpcc.as_ref().map(|tpcc| tpcc.scale.shrink),
            mode,
            sync_followers: (mode == Some(Mode::Leader)).then(|| plan.replication.sync_followers.unwrap_or(0)),
            write_quorum: plan.replication.write_quorum.clone(),
            read_quorum: plan.replication.read_quorum.clone(),
        }
    }

    /// The options of a run on this data, whose own quorums come first.
    pub fn replication(&self, given: &Replication) -> Replication {
        Replication {
            mode: self.mode,
            sync_followers: self.sync_followers,
            write_quorum: given.write_quorum.clone().or_else(|| self.write_quorum.clone()),
            read_quorum: given.read_quorum.clone().or_else(|| self.read_quorum.clone()),
        }
    }
}

/// As flags.
impl fmt::Display for Manifest {
    fn fmt(&self, f: &mut fmt::Formatter<'_>) -> fmt::Result {
        write!(f, "--{} {}", if self.shrink.is_some() { "warehouses" } else { "rows" }, self.rows)?;
        self.value_bytes.iter().try_for_each(|bytes| write!(f, " --value-bytes {bytes}"))?;
        self.shrink.iter().try_for_each(|shrink| write!(f, " --shrink {shrink}"))?;
        self.mode.iter().try_for_each(|mode| write!(f, " --replication {}", spelling(mode)))?;
        self.sync_followers.iter().try_for_each(|count| write!(f, " --sync-followers {count}"))?;
        self.write_quorum.iter().try_for_each(|quorum| write!(f, " --write-quorum {quorum}"))?;
        self.read_quorum.iter().try_for_each(|quorum| write!(f, " --read-quorum {quorum}"))?;
        write!(f, " --seed {}", self.seed)
    }
}
