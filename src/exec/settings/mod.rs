//! Session settings as they are defined: names, defaults, and which values they take. A session's values are the coordinator's.
//!
//! A value is honoured or refused. Settings that only tune PostgreSQL's planner, or concern objects that do not exist here, cannot
//! change a result: they are checked and remembered, because drivers and dumps set them on every connection.

mod check;
mod definitions;
mod extra_checks;
mod for_tools;
mod units;

pub use crate::base::text::name_list::schema_names;
pub use check::check_changeable;
pub use check::check_permitted;
pub use check::check_permitted_in_session;
pub use check::checked;
pub use definitions::Kind;
pub use definitions::canonical;
pub use definitions::definition;
pub use definitions::unknown;
pub use definitions::{DEFINITIONS, REQUIRE_TLS};
pub use extra_checks::{EXTRA_ERRORS, EXTRA_WARNINGS, ExtraCheck, ExtraChecks};
pub use for_tools::FOR_TOOLS;
pub use units::duration_millis;
pub use units::size_kib;
pub use units::time_in;

/// Each of these turns row programs off.
pub const ROW_PROGRAM_SWITCHES: [&str; 2] = ["distdb.row_programs", "distdb.shortcuts"];
/// These make up the style in which literals are read. A prepared statement keeps the style of its first plan.
pub const STYLE_SETTINGS: [&str; 6] =
    ["bytea_output", "extra_float_digits", "DateStyle", "IntervalStyle", "array_nulls", "TimeZone"];
