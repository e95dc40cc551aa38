//! Feature negotiation for rolling upgrades.
//!
//! A [`Feature`] stands for stored data or messages that an older build cannot handle. Every node announces its [`Build`]; the
//! cluster enables a feature once all members support it, and from then on refuses nodes that do not (`cluster/upgrade.rs`).
//!
//! Only the writer or sender checks whether a feature is enabled. The receiver may learn of it later, but its build supports it.

use serde::{Deserialize, Serialize};
use std::{fmt, ops::RangeInclusive};

/// The versions of the call encoding (`rpc/codec`) that this build reads. It writes the lowest until a feature allows a higher one.
pub const ENCODINGS: RangeInclusive<u8> = 4..=4;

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
    /// A node that has lost its data directory is replaced under its name, and an older copy of one is rebuilt.
    NodeReplacement = 0, "node_replacement";
    /// Roles, ownership and privileges.
    Roles = 1, "roles";
    /// Open transactions survive a planned change of leader.
    TransactionHandover = 2, "transaction_handover";
    /// A backup is restored into a running cluster.
    ClusterBackup = 3, "cluster_backup";
    /// Catalog objects, column types, constraints, plan operators and lock modes beyond those of the first build of format 2.
    ApplicationSql = 4, "application_sql";
    /// Calls and log records that batch reads and commits, and the streams of a hash exchange.
    BatchedCalls = 5, "batched_calls";
    /// Calls and fields with which nodes check each other's state, such as what a transaction has left on a tablet.
    IntegrityChecks = 6, "integrity_checks";
    /// Parameter defaults and SQL-standard bodies of routines are stored with the meanings of their names.
    /// Members and indexes record their time zone rules.
    BoundDefinitions = 7, "bound_definitions";
    /// Schema changes lock the objects that they change, and travel between nodes as differences.
    ObjectLocks = 8, "object_locks";
    /// Calls that run row programs and batches of record operations where the rows are.
    RowPrograms = 9, "row_programs";
    /// Raft messages, snapshots and tablet calls are encoded as protobuf.
    ProtobufCalls = 10, "protobuf_calls";
    /// Multi-leader replicas push the changes of a CRDT instead of its whole state.
    CrdtDeltas = 11, "crdt_deltas";
    /// Record calls address the rows of any table, and take shared locks.
    TableRecords = 12, "table_records";
    /// Zones, placement by size and load for every pool, and jobs that can be cancelled.
    PlacementRules = 13, "placement_rules";
    /// Tablets without a quorum are rebuilt or dropped, and single tables are restored.
    TabletRecovery = 14, "tablet_recovery";
    /// History is retained for reads and backups as of a past time.
    HistoryReads = 15, "history_reads";
    /// A table changes its replication factor or mode.
    ReplicationChanges = 16, "replication_changes";
    /// Multi-leader tables have checks, enums, generated columns and a conflict log.
    MultiLeaderChecks = 17, "multi_leader_checks";
    /// Databases have PostgreSQL's defaults and a locale, sequences can be ordered, and index keys follow their collation.
    PostgresDefaults = 18, "postgres_defaults";
    /// Plan operators and scan bounds that keep more queries from reading whole tables.
    IndexPlans = 19, "index_plans";
    /// GIN indexes have entries.
    InvertedIndexes = 20, "inverted_indexes";
    /// The types and functions of full-text search.
    TextSearch = 21, "text_search";
    /// Row-level security and column privileges.
    RowSecurity = 22, "row_security";
    /// Exclusion constraints, statistics objects, and the SQL of PostgreSQL 16 to 18.
    RecentSql = 23, "recent_sql";
    /// Indexes record the revision of the functions that computed their keys. `citext` has collations, and an ICU keyword can turn
    /// off a default of its language.
    CorrectedKeys = 24, "corrected_keys";
    /// One call serves short scans of several key ranges.
    RangeProbes = 25, "range_probes";
    /// The leader of the system tablet draws the values of ordered sequences.
    SequenceDraws = 26, "sequence_draws";
    /// An index has its own range keyspace.
    IndexKeyspaces = 27, "index_keyspaces";
    /// The cluster chooses the ranges of a table and the placement of its indexes, and a table changes its partitioning.
    AutoPartitioning = 28, "auto_partitioning";
    /// The timestamp oracle reads the clocks of all members when its epochs are too far ahead of the wall clock.
    ClockPolls = 29, "clock_polls";
    /// A row program changes all rows whose primary keys begin with given values.
    PrefixChanges = 30, "prefix_changes";
    /// Nodes report the rows that they have written, so that estimates and automatic `ANALYZE` cover the cluster.
    SharedRowCounts = 31, "shared_row_counts";
    /// One call locks many rows for a locking clause, and can skip those that are locked.
    LockBatches = 32, "lock_batches";
    /// A write under `READ COMMITTED` reports the rows that have changed, so that only those are evaluated again.
    RowRechecks = 33, "row_rechecks";
    /// Long values are stored apart from their rows.
    LongValues = 34, "long_values";
    /// One call changes the first free row of a queue, and commits.
    RowClaims = 35, "row_claims";
    /// Publications, replication slots, the role attribute `REPLICATION`, and the calls that read committed changes.
    ChangeStreams = 36, "change_streams";
    /// Tables have a time to live for their rows.
    RowExpiry = 37, "row_expiry";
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
        Features(Feature::ALL.iter().fold(0, |bits, feature| bits | (1 << *feature as u32)))
    }

    /// Whether it has a feature.
    #[inline]
    pub fn contains(self, feature: Feature) -> bool {
        self.0 & (1 << feature as u32) != 0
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
        let name = |bit: u32| match Feature::ALL.iter().find(|feature| **feature as u32 == bit) {
            Some(feature) => feature.name().to_owned(),
            None => format!("feature_{bit}"),
        };
        (0..u64::BITS).filter(|bit| self.0 & (1 << bit) != 0).map(name).collect()
    }
}

impl fmt::Display for Features {
    fn fmt(&self, f: &mut fmt::Formatter<'_>) -> fmt::Result {
        f.write_str(&self.names().join(", "))
    }
}

/// What a node's program announces about itself. The default stands for the first build of format 2, which announces nothing.
#[derive(Clone, Debug, PartialEq, Eq, Serialize, Deserialize)]
#[serde(default)]
pub struct Build {
    /// The release number; empty if it is not known.
    pub version: String,
    pub features: Features,
    /// See [`ENCODINGS`].
    pub encodings: RangeInclusive<u8>,
    /// The release of its time zone rules, unless that is `tzdb::UNRECORDED_VERSION`. Only heartbeats have it, with the feature
    /// `bound_definitions`.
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
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn features_of_a_newer_build_are_kept_and_named() {
        let newer = Features(1 | (1 << 63));
        assert!(newer.contains(Feature::NodeReplacement) && !newer.contains(Feature::Roles));
        assert_eq!(newer.to_string(), "node_replacement, feature_63");
        assert_eq!(newer.without(Features::supported()), Features(1 << 63));
    }
}
