//! Session settings as they are defined: names, defaults, and which values they take. A session's values are the coordinator's.
//!
//! A value is honoured or refused. Settings that only tune PostgreSQL's planner, or concern objects that do not exist here, cannot
//! change a result: they are checked and remembered, because drivers and dumps set them on every connection.

mod check;
mod definitions;
mod for_tools;
mod units;

pub(crate) use check::{check_changeable, check_permitted, check_permitted_in_session, checked, schema_names};
pub(crate) use definitions::{DEFINITIONS, Kind, REQUIRE_TLS, canonical, definition, needs_upgraded_nodes, unknown};
pub(crate) use for_tools::FOR_TOOLS;
pub(crate) use units::{duration_millis, size_kib, time_in};
