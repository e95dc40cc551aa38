//! What the unit tests in `tests/sim/units` need. No product code imports it.

pub use super::{
    changes::intake::Intake,
    execution::query::rounds::Given,
    jobs::{
        auto_analyze::Retries,
        core_load::CoreLoads,
        load::Load,
        load_splits::{HOT_CORE_RATIO, Round, Streaks},
    },
    key_value::namespace::Namespace,
    session::{
        replication::{feedback::Feedback, messages::Status},
        scroll::Position,
    },
    state::{
        activity::{
            live::rows_after,
            statements::{STATEMENTS_MAX, StatementKey, Statements},
        },
        cold_sort,
        settings::Settings,
        status::zone_survival::Outage,
        transaction::{
            journal::{
                entry::{Emptied, Entry, Message, RowEntry, Truncate},
                written::{EXACT_MAX, FILTER_BYTES, WrittenKeys},
            },
            open_cursors::{MOVE_BYTES, OpenCursors},
        },
    },
};
