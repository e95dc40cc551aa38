//! The views of schema `system`, which show where tables lie. Their rows come from the running cluster, so the coordinator makes
//! them. A user's table of the same name takes precedence.

use super::relations::Relation;
use crate::base::types::{DataType, TypeKind};

/// The schema of these views.
pub const SCHEMA: &str = "system";

const BOOL: DataType = DataType::of(TypeKind::Bool);
const FLOAT8: DataType = DataType::of(TypeKind::Float8);
const INT4: DataType = DataType::of(TypeKind::Int4);
const INT8: DataType = DataType::of(TypeKind::Int8);
const TEXT: DataType = DataType::of(TypeKind::Text);
const TEXT_ARRAY: DataType = DataType::array_of(TypeKind::Text);

pub const ALL: &[Relation] = &[
    view(
        13_901,
        "tables",
        &[
            ("schema_name", TEXT),
            ("table_name", TEXT),
            ("replication", TEXT),
            ("conflict", TEXT),
            ("replication_factor", INT4),
            ("partitioning", TEXT),
            ("partitions", INT4),
            ("write_quorum", TEXT),
            ("read_quorum", TEXT),
            ("sloppy", BOOL),
            ("topology", TEXT),
            ("sync_followers", INT4),
            ("failover", TEXT),
            ("engine", TEXT),
            ("leader_zone", TEXT),
        ],
    ),
    view(
        13_902,
        "partitions",
        &[
            ("schema_name", TEXT),
            ("table_name", TEXT),
            ("pid", INT4),
            ("lower", TEXT),
            ("upper", TEXT),
            ("tablet", INT8),
            ("owner", TEXT),
            ("replicas", TEXT_ARRAY),
            ("ops", INT8),
        ],
    ),
    view(
        13_903,
        "replicas",
        &[
            ("tablet", INT8),
            ("node", TEXT),
            ("core", INT4),
            ("role", TEXT),
            ("state", TEXT),
            ("epoch", INT8),
            ("lag", INT8),
            ("last_seen", DataType::of(TypeKind::Jsonb)),
            ("op_log", INT8),
            ("tombstones", INT8),
            ("read_repairs", INT8),
        ],
    ),
    view(
        13_904,
        "nodes",
        &[
            ("node", TEXT),
            ("state", TEXT),
            ("address", TEXT),
            ("version", TEXT),
            ("cores", INT4),
            ("replicas", INT4),
            ("leaders", INT4),
            ("io_backend", TEXT),
            ("process_id", INT8),
            ("memory_bytes", INT8),
            ("resident_bytes", INT8),
            ("disk_free_bytes", INT8),
            ("disk_bytes", INT8),
            ("uptime_seconds", FLOAT8),
            ("cpu_seconds", FLOAT8),
            ("clock_offset_seconds", FLOAT8),
            ("replication_paused", BOOL),
            ("zone", TEXT),
        ],
    ),
    view(
        13_905,
        "cores",
        &[
            ("node", TEXT),
            ("core", INT4),
            ("uptime_seconds", FLOAT8),
            ("busy_seconds", FLOAT8),
            ("query_seconds", FLOAT8),
            ("log_seconds", FLOAT8),
            ("load_seconds", FLOAT8),
            ("flush_seconds", FLOAT8),
            ("compaction_seconds", FLOAT8),
            ("replication_seconds", FLOAT8),
            ("background_seconds", FLOAT8),
            ("queued_tasks", INT8),
            ("stalls", INT8),
            ("cpu", INT4),
        ],
    ),
    view(
        13_909,
        "jobs",
        &[
            ("id", TEXT),
            ("job", TEXT),
            ("state", TEXT),
            ("bytes_done", INT8),
            ("bytes_left", INT8),
            ("seconds_left", INT8),
            ("cancellable", BOOL),
        ],
    ),
    view(
        13_948,
        "zones",
        &[
            ("zone", TEXT),
            ("nodes", INT4),
            ("nodes_up", INT4),
            ("replicas", INT4),
            ("leaders", INT4),
            ("survives_loss", BOOL),
            ("tablets_stopped_by_loss", INT4),
        ],
    ),
    view(13_911, "links", &[("tablet", INT8), ("source", TEXT), ("target", TEXT), ("ops_pushed", INT8)]),
    view(13_912, "hints", &[("node", TEXT), ("hinted_for", TEXT), ("tablet", INT8), ("ops", INT8)]),
    view(
        13_913,
        "conflicts",
        &[
            ("schema_name", TEXT),
            ("table_name", TEXT),
            ("losers", INT8),
            ("conflict_log", BOOL),
            ("logged", INT8),
            ("logged_bytes", INT8),
        ],
    ),
    view(
        13_914,
        "conflict_log",
        &[
            ("schema_name", TEXT),
            ("table_name", TEXT),
            ("key", TEXT),
            ("operation", TEXT),
            ("data", DataType::of(TypeKind::Jsonb)),
            ("node", TEXT),
            ("written_at", DataType::of(TypeKind::Timestamptz)),
            ("loser_timestamp", INT8),
            ("winner_node", TEXT),
            ("winner_timestamp", INT8),
        ],
    ),
    view(
        13_931,
        "index_conversions",
        &[
            ("schema_name", TEXT),
            ("table_name", TEXT),
            ("index_name", TEXT),
            ("state", TEXT),
            ("decided_at", DataType::of(TypeKind::Timestamptz)),
            ("reason", TEXT),
        ],
    ),
    view(
        13_936,
        "replication_slots",
        &[
            ("slot_name", TEXT),
            ("database", TEXT),
            ("state", TEXT),
            ("temporary", BOOL),
            ("node", TEXT),
            ("pid", INT4),
            ("confirmed_lsn", DataType::of(TypeKind::PgLsn)),
            ("lag_seconds", FLOAT8),
            ("retained_bytes", INT8),
            ("invalidation", TEXT),
        ],
    ),
    view(13_921, crate::catalog::DIVERGENT_OPS, crate::catalog::DIVERGENT_OPS_COLUMNS),
];

const fn view(oid: u32, name: &'static str, columns: &'static [(&'static str, DataType)]) -> Relation {
    Relation { oid, schema: SCHEMA, name, columns }
}
