//! The statements that are parsed by hand, each group in a file of its own.

use super::{Tree, utility::Reader};
use crate::error::Result;

/// Reads a statement of its group, or gives `None` and leaves the reader where it was.
type Group = fn(&mut Reader<'_, '_>) -> Result<Option<Tree>>;

/// The first group that knows a statement reads it.
const GROUPS: &[Group] = &[
    super::session_commands::statement,
    super::objects::statement,
    super::statistics::statement,
    super::views::statement,
    super::types::statement,
    super::text_search::statement,
    super::sequence::statement,
    super::routine::statement,
    super::trigger::statement,
    super::policy::statement,
    super::publication::statement,
    super::table::statement,
];

/// `None` if no group knows the statement.
pub(super) fn by_hand(reader: &mut Reader<'_, '_>) -> Result<Option<Tree>> {
    let start = reader.mark();
    for group in GROUPS {
        if let Some(tree) = group(reader)? {
            return Ok(Some(tree));
        }
        reader.rewind(start);
    }
    Ok(None)
}
