//! Feature negotiation for rolling upgrades.
//!
//! A [`Feature`] stands for stored data or messages that an older build cannot handle. Every node announces its [`Build`]; the
//! cluster enables a feature once all members support it, and from then on refuses nodes that do not (`cluster/upgrade.rs`).
//!
//! Only the writer or sender checks whether a feature is enabled. The receiver may learn of it later, but its build supports it.
//!
//! The features of release 0.4 are the [`BASELINE`]. No code checks them, because a node works only in a cluster that has them all
//! (`control/baseline.rs`).

use serde::{Deserialize, Serialize};
use std::{fmt, ops::RangeInclusive};

/// The versions of the call encoding (`rpc/codec`) that this build reads. It writes the lowest until a feature allows a higher one.
pub const ENCODINGS: RangeInclusive<u8> = 4..=4;

/// The features of release 0.4, which is the oldest peer. A build announces them, or nodes of 0.4 would refuse it.
pub const BASELINE: Features = Features((1 << BASELINE_NAMES.len()) - 1);

/// The names of the baseline's bits, from bit 0. The HTTP API lists them, and `distdb status` of 0.4 reports those that it misses.
const BASELINE_NAMES: [&str; 38] = [
    "node_replacement",
    "roles",
    "transaction_handover",
    "cluster_backup",
    "application_sql",
    "batched_calls",
    "integrity_checks",
    "bound_definitions",
    "object_locks",
    "row_programs",
    "protobuf_calls",
    "crdt_deltas",
    "table_records",
    "placement_rules",
    "tablet_recovery",
    "history_reads",
    "replication_changes",
    "multi_leader_checks",
    "postgres_defaults",
    "index_plans",
    "inverted_indexes",
    "text_search",
    "row_security",
    "recent_sql",
    "corrected_keys",
    "range_probes",
    "sequence_draws",
    "index_keyspaces",
    "auto_partitioning",
    "clock_polls",
    "prefix_changes",
    "shared_row_counts",
    "lock_batches",
    "row_rechecks",
    "long_values",
    "row_claims",
    "change_streams",
    "row_expiry",
];

/// The two ways to upgrade a cluster that lacks the baseline.
pub const BASELINE_HINT: &str =
    "Upgrade the cluster to release 0.4 first, or stop all its nodes and start them with the new release.";

/// Declares the features, each with its bit and its name.
macro_rules! features {
    ($($(#[$doc:meta])* $variant:ident = $bit:literal, $name:literal;)*) => {
        /// A capability that all members must have before any uses it. The discriminant is a bit in stored and transmitted sets, and is never reused.
        #[derive(Clone, Copy, Debug, PartialEq, Eq)]
        pub enum Feature {
            $($(#[$doc])* $variant = $bit,)*
        }

        impl Feature {
            /// All that this build supports.
            pub const ALL: &[Feature] = &[$(Feature::$variant),*];

            /// Its name in messages and in the HTTP API.
            pub fn name(self) -> &'static str {
                match self {
                    $(Feature::$variant => $name,)*
                }
            }
        }
    };
}

features! {
    /// Functions, keys and calls that correct wrong results of release 0.4.
    CorrectedResults = 38, "corrected_results";
    /// A commit records what its statements did to published tables, and floats have the text that PostgreSQL gives them.
    ExactChanges = 39, "exact_changes";
}

/// A set of features. It keeps the bits of features that only a newer build knows.
#[derive(Clone, Copy, Debug, Default, PartialEq, Eq, Serialize, Deserialize)]
#[serde(transparent)]
pub struct Features(pub u64);

impl Features {
    /// All that this build supports.
    pub fn supported() -> Features {
        Features(Feature::ALL.iter().fold(BASELINE.0, |bits, feature| bits | (1 << *feature as u32)))
    }

    /// Whether it has a feature.
    #[inline]
    pub fn contains(self, feature: Feature) -> bool {
        self.0 & (1 << feature as u32) != 0
    }

    /// Whether it has all features of the [`BASELINE`].
    pub fn has_baseline(self) -> bool {
        BASELINE.without(self).is_empty()
    }

    /// Whether it has no feature.
    #[inline]
    pub fn is_empty(self) -> bool {
        self.0 == 0
    }

    /// The features that `other` lacks.
    #[inline]
    pub fn without(self, other: Features) -> Features {
        Features(self.0 & !other.0)
    }

    /// The features that both have.
    pub fn intersection(self, other: Features) -> Features {
        Features(self.0 & other.0)
    }

    /// The features that either has.
    pub fn union(self, other: Features) -> Features {
        Features(self.0 | other.0)
    }

    /// The name of each. One that this build does not know is `feature_N`.
    pub fn names(self) -> Vec<String> {
        let name = |bit: u32| {
            let later = || Feature::ALL.iter().find(|feature| **feature as u32 == bit).map(|feature| feature.name());
            let known = BASELINE_NAMES.get(bit as usize).copied().or_else(later);
            known.map_or_else(|| format!("feature_{bit}"), str::to_owned)
        };
        (0..u64::BITS).filter(|bit| self.0 & (1 << bit) != 0).map(name).collect()
    }
}

impl fmt::Display for Features {
    fn fmt(&self, f: &mut fmt::Formatter<'_>) -> fmt::Result {
        f.write_str(&self.names().join(", "))
    }
}

/// What a node's program announces about itself. The default stands for release 0.1, which announces nothing.
#[derive(Clone, Debug, PartialEq, Eq, Serialize, Deserialize)]
#[serde(default)]
pub struct Build {
    /// The release number; empty if it is not known.
    pub version: String,
    pub features: Features,
    /// See [`ENCODINGS`].
    pub encodings: RangeInclusive<u8>,
    /// The release of its time zone rules, unless that is `tzdb::UNRECORDED_VERSION`. Only heartbeats have it.
    #[serde(skip_serializing_if = "Option::is_none")]
    pub time_zones: Option<Box<str>>,
}

impl Default for Build {
    fn default() -> Build {
        Build { version: String::new(), features: Features::default(), encodings: 4..=4, time_zones: None }
    }
}

impl Build {
    /// That of this program.
    pub fn current() -> Build {
        Build {
            version: env!("CARGO_PKG_VERSION").into(),
            features: Features::supported(),
            encodings: ENCODINGS,
            time_zones: None,
        }
    }

    /// Whether it is newer than release 0.4. Such a build works only with the baseline, whereas 0.4 also serves older peers.
    pub fn requires_baseline(&self) -> bool {
        !self.features.without(BASELINE).is_empty()
    }
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn features_of_a_newer_build_are_kept_and_named() {
        let newer = Features(1 | (1 << 37) | (1 << 38) | (1 << 63));
        assert!(newer.contains(Feature::CorrectedResults) && !newer.contains(Feature::ExactChanges));
        assert_eq!(newer.to_string(), "node_replacement, row_expiry, corrected_results, feature_63");
        assert_eq!(newer.without(Features::supported()), Features(1 << 63));
    }
}
