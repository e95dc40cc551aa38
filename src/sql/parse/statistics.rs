//! CREATE STATISTICS and ALTER STATISTICS.

use super::{Tree, table::alter::statistics_target, utility::Reader};
use crate::{
    error::Result,
    sql::syntax::objects::{AlterStatistics, CreateStatistics},
};

/// `None` for any other statement.
pub(super) fn statement(reader: &mut Reader<'_, '_>) -> Result<Option<Tree>> {
    if reader.accept_all(&["alter", "statistics"]) {
        let (if_exists, name) = (reader.accept_all(&["if", "exists"]), reader.qualified_name()?);
        reader.expect_all(&["set", "statistics"])?;
        return Ok(Some(Tree::edit(AlterStatistics { name, if_exists, target: statistics_target(reader)? })));
    }
    if !reader.accept_all(&["create", "statistics"]) {
        return Ok(None);
    }
    let if_not_exists = reader.accept_all(&["if", "not", "exists"]);
    let name = (if_not_exists || !matches!(reader.peek(0), "on" | "(")).then(|| reader.qualified_name()).transpose()?;
    let mut kinds = Vec::new();
    if reader.peek(0) == "(" {
        kinds = reader.parenthesized(|reader| reader.list(|reader| reader.identifier()))?;
    }
    reader.expect_word("on")?;
    let items = reader.list(|reader| reader.expression_text())?;
    reader.expect_word("from")?;
    Ok(Some(Tree::edit(CreateStatistics { name, if_not_exists, kinds, items, table: reader.qualified_name()? })))
}
