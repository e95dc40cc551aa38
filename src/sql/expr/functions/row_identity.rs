//! The value of `ctid` for a table that has no primary key of one column.

use super::{bytea, bytes::hexadecimal};
use crate::{
    base::value::Value,
    sql::expr::registry::{Entry, internal},
};

/// Takes the stored key of a row.
pub(crate) const ROW_IDENTITY: &str = "row_identity";

/// Being volatile keeps conditions on it out of the scan, whose filters cannot read the key.
pub(crate) const ENTRIES: &[Entry] =
    &[internal(ROW_IDENTITY, |_, arguments| Ok(Value::text(hexadecimal(bytea(arguments, 0)?)))).volatile()];
