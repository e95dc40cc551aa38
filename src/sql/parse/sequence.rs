//! CREATE SEQUENCE, ALTER SEQUENCE, and the options that identity columns share with them.

use super::{Tree, utility::Reader};
use crate::{
    base::sqlstate::SqlState,
    error::{Error, Result},
    sql::syntax::{
        name::QualifiedName,
        sequence::{AlterSequence, CreateSequence, SequenceClauses},
    },
};
use sqlparser::tokenizer::Token;

pub(super) fn statement(reader: &mut Reader<'_, '_>) -> Result<Option<Tree>> {
    if reader.accept_all(&["alter", "sequence"]) {
        let (if_exists, name) = (reader.accept_all(&["if", "exists"]), reader.qualified_name()?);
        let mut all = SequenceClauses::default();
        // Every sequence is durable, so the two are the same.
        if !reader.accept_all(&["set", "logged"]) && !reader.accept_all(&["set", "unlogged"]) {
            if matches!(reader.peek(0), "rename" | "set" | "owner") {
                return Ok(None);
            }
            if reader.is_at_end() {
                return reader.here();
            }
            all = clauses(reader)?;
        }
        return Ok(Some(Tree::edit(AlterSequence { name, if_exists, clauses: all })));
    }
    if !reader.accept("create") {
        return Ok(None);
    }
    let _ = reader.accept("global") || reader.accept("local");
    let is_temporary = !reader.accept("unlogged") && (reader.accept("temp") || reader.accept("temporary"));
    if !reader.accept("sequence") {
        return Ok(None);
    }
    let (if_not_exists, name) = (reader.accept_all(&["if", "not", "exists"]), reader.qualified_name()?);
    let clauses = clauses(reader)?;
    Ok(Some(Tree::edit(CreateSequence { name, is_temporary, if_not_exists, clauses })))
}

/// Reads options as long as one follows.
pub(super) fn clauses(reader: &mut Reader<'_, '_>) -> Result<SequenceClauses> {
    let mut all = SequenceClauses::default();
    while clause(reader, &mut all)? {}
    Ok(all)
}

/// Reads one option; false if none follows.
pub(super) fn clause(reader: &mut Reader<'_, '_>, all: &mut SequenceClauses) -> Result<bool> {
    if reader.accept("as") {
        once(&mut all.data_type, reader.data_type()?.into())
    } else if reader.accept("increment") {
        reader.accept("by");
        once(&mut all.increment, reader.integer()?)
    } else if reader.accept("minvalue") {
        once(&mut all.min, Some(reader.integer()?))
    } else if reader.accept("maxvalue") {
        once(&mut all.max, Some(reader.integer()?))
    } else if reader.accept_all(&["no", "minvalue"]) {
        once(&mut all.min, None)
    } else if reader.accept_all(&["no", "maxvalue"]) {
        once(&mut all.max, None)
    } else if reader.accept("start") {
        reader.accept("with");
        once(&mut all.start, reader.integer()?)
    } else if reader.accept("restart") {
        let has_value = reader.accept("with")
            || matches!(reader.parser.peek_token_ref().token, Token::Number(..) | Token::Minus | Token::Plus);
        once(&mut all.restart, has_value.then(|| reader.integer()).transpose()?)
    } else if reader.accept("cache") {
        once(&mut all.cache, reader.integer()?)
    } else if reader.accept("cycle") {
        once(&mut all.cycle, true)
    } else if reader.accept_all(&["no", "cycle"]) {
        once(&mut all.cycle, false)
    } else if reader.accept("order") {
        once(&mut all.is_ordered, true)
    } else if reader.accept_all(&["no", "order"]) {
        once(&mut all.is_ordered, false)
    } else if reader.accept_all(&["owned", "by"]) {
        once(&mut all.owned_by, owning_column(reader)?)
    } else if reader.accept_all(&["sequence", "name"]) {
        once(&mut all.name, reader.qualified_name()?)
    } else {
        Ok(false)
    }
}

/// Sets an option that may be given only once.
pub(super) fn once<T>(option: &mut Option<T>, value: T) -> Result<bool> {
    match option.replace(value) {
        None => Ok(true),
        Some(_) => Err(Error::new(SqlState::SYNTAX_ERROR, "conflicting or redundant options")),
    }
}

fn owning_column(reader: &mut Reader<'_, '_>) -> Result<Option<(QualifiedName, String)>> {
    let mut parts = reader.dotted_name()?;
    match parts.pop() {
        Some(column) if !parts.is_empty() => Ok(Some((QualifiedName::from_parts(parts)?, column))),
        Some(word) if word == "none" => Ok(None),
        _ => Err(Error::new(SqlState::SYNTAX_ERROR, "invalid OWNED BY option")
            .with_hint("Specify OWNED BY table.column or OWNED BY NONE.")),
    }
}
