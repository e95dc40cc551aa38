//! CREATE PUBLICATION and ALTER PUBLICATION. `objects.rs` reads DROP, RENAME, OWNER TO and COMMENT.

use super::{Tree, utility::Reader};
use crate::{
    error::{Error, Result},
    sql::syntax::publication::{DefinePublication, Member, PublicationChange},
};
use sqlparser::tokenizer::Token;

pub(super) fn statement(reader: &mut Reader<'_, '_>) -> Result<Option<Tree>> {
    let is_new = reader.accept_all(&["create", "publication"]);
    if !is_new && !reader.accept_all(&["alter", "publication"]) {
        return Ok(None);
    }
    let name = reader.identifier()?;
    let change = if is_new {
        PublicationChange::Create { all_tables: reader.accept_all(&["for", "all", "tables"]) }
    } else if reader.accept("add") {
        PublicationChange::Add
    } else if reader.accept("drop") {
        PublicationChange::Drop
    } else {
        reader.expect_word("set")?;
        if reader.peek(0) == "(" { PublicationChange::SetOptions } else { PublicationChange::Set }
    };
    if reader.next_is("except") || reader.peek(1) == "all" && reader.peek(2) == "sequences" {
        return Err(Error::unsupported("a publication with EXCEPT or ALL SEQUENCES").with_hint("List its tables."));
    }
    let has_members = match change {
        PublicationChange::Create { all_tables } => !all_tables && reader.accept("for"),
        other => other != PublicationChange::SetOptions,
    };
    let members = if has_members { members(reader)? } else { Vec::new() };
    let has_options = change == PublicationChange::SetOptions || is_new && reader.accept("with");
    let options = if has_options { reader.parenthesized(|reader| reader.list(option))? } else { Vec::new() };
    Ok(Some(Tree::edit(DefinePublication { name, change, members, options })))
}

/// An item without TABLE or TABLES IN SCHEMA is of the kind of the one before.
fn members(reader: &mut Reader<'_, '_>) -> Result<Vec<Member>> {
    let mut is_schema = None;
    reader.list(|reader| {
        if reader.accept("table") {
            is_schema = Some(false);
        } else if reader.accept_all(&["tables", "in", "schema"]) {
            is_schema = Some(true);
        }
        match is_schema {
            None => reader.here(),
            Some(true) if reader.accept("current_schema") => Ok(Member::Schema(None)),
            Some(true) => Ok(Member::Schema(Some(reader.identifier()?))),
            Some(false) => table(reader),
        }
    })
}

fn table(reader: &mut Reader<'_, '_>) -> Result<Member> {
    let name = match reader.accept("only") && reader.peek(0) == "(" {
        true => reader.parenthesized(Reader::qualified_name)?,
        false => reader.qualified_name()?,
    };
    reader.accept_token(&Token::Mul);
    let has_columns = reader.peek(0) == "(";
    let columns =
        if has_columns { reader.parenthesized(|reader| reader.list(Reader::identifier))? } else { Vec::new() };
    let filter = reader.accept("where").then(|| reader.parenthesized(Reader::expression_text)).transpose()?;
    Ok(Member::Table { name, columns, filter })
}

fn option(reader: &mut Reader<'_, '_>) -> Result<(String, Option<String>)> {
    Ok((reader.word()?, reader.accept_token(&Token::Eq).then(|| reader.option_word()).transpose()?))
}
