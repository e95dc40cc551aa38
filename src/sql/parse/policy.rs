//! CREATE POLICY and ALTER POLICY. `objects.rs` reads DROP, RENAME and COMMENT.

use super::{
    Tree,
    roles::{list, role_name},
    utility::Reader,
};
use crate::{
    base::sqlstate::SqlState,
    catalog::PolicyCommand,
    error::{Error, Result},
    sql::syntax::policy::DefinePolicy,
};

pub(super) fn statement(reader: &mut Reader<'_, '_>) -> Result<Option<Tree>> {
    let is_new = reader.accept_all(&["create", "policy"]);
    if !is_new && !reader.accept_all(&["alter", "policy"]) {
        return Ok(None);
    }
    let name = reader.identifier()?;
    reader.expect_word("on")?;
    let table = reader.qualified_name()?;
    let new = is_new.then(|| kind(reader)).transpose()?;
    let roles = reader.accept("to").then(|| list(reader, role_name)).transpose()?;
    let using = reader.accept("using").then(|| reader.parenthesized(Reader::expression_text)).transpose()?;
    let has_check = reader.accept_all(&["with", "check"]);
    let check = has_check.then(|| reader.parenthesized(Reader::expression_text)).transpose()?;
    Ok(Some(Tree::edit(DefinePolicy { name, table, new, roles, using, check })))
}

/// `[AS PERMISSIVE | RESTRICTIVE] [FOR command]`
fn kind(reader: &mut Reader<'_, '_>) -> Result<(PolicyCommand, bool)> {
    use PolicyCommand::{All, Delete, Insert, Select, Update};
    let is_permissive = match reader.accept("as").then(|| reader.identifier()).transpose()?.as_deref() {
        None | Some("permissive") => true,
        Some("restrictive") => false,
        Some(other) => {
            return Err(Error::new(SqlState::SYNTAX_ERROR, format!("unrecognized row security option \"{other}\""))
                .with_hint("Write PERMISSIVE or RESTRICTIVE."));
        }
    };
    if !reader.accept("for") {
        return Ok((All, is_permissive));
    }
    match [All, Select, Insert, Update, Delete].into_iter().find(|command| reader.accept(command.name())) {
        Some(command) => Ok((command, is_permissive)),
        None => reader.here(),
    }
}
