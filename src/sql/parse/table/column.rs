//! Column definitions.

use super::{collation, constraint, invalid_syntax, located_name};
use crate::{
    base::{fiber, sqlstate::SqlState},
    error::{Error, Result},
    sql::{
        names,
        parse::{sequence, utility::Reader},
        syntax::{
            table::{ColumnTree, Constraint},
            table_change::{AlterTable, ColumnChange, Generation},
        },
    },
};

/// `name type [clause …]`
pub(super) fn definition(reader: &mut Reader<'_, '_>) -> Result<ColumnTree> {
    let (name, data_type) = (located_name(reader)?, reader.data_type()?);
    let mut column = ColumnTree {
        name,
        data_type,
        collation: None,
        not_null: None,
        default: None,
        generation: None,
        constraints: Vec::new(),
    };
    if reader.accept("storage") {
        let change = ColumnChange::Storage(super::alter::storage(reader)?);
        column.constraints.push(Constraint::Plain(AlterTable::Column { name: names::fold(&column.name), change }));
    }
    if reader.accept("compression") {
        compression(reader)?;
    }
    while clause(reader, &mut column)? {
        fiber::charge(200);
    }
    Ok(column)
}

/// Reads one clause; false if there is none.
fn clause(reader: &mut Reader<'_, '_>, column: &mut ColumnTree) -> Result<bool> {
    let name = names::fold(&column.name);
    if reader.next_is("collate") {
        if column.collation.is_some() {
            return Err(invalid_syntax(reader, "multiple COLLATE clauses not allowed"));
        }
        column.collation = collation(reader)?;
        return Ok(true);
    }
    let constraint_name = reader.accept("constraint").then(|| reader.identifier()).transpose()?;
    if reader.next_are(&["not", "null"]) || reader.next_is("null") {
        let not_null = reader.next_is("not");
        set_not_null(reader, column, not_null)?;
        reader.accept("not");
        reader.accept("null");
        if not_null {
            reader.accept_all(&["no", "inherit"]);
        }
        if not_null && constraint_name.is_some() {
            let named =
                AlterTable::AddNotNull { name: constraint_name, column: name, validate: true, is_of_column: true };
            column.constraints.push(Constraint::Plain(named));
        }
    } else if reader.next_is("default") {
        check_single_source(reader, column, "default")?;
        reader.parser.advance_token();
        let read = |reader: &mut Reader<'_, '_>| {
            reader.dialect.restricted_expression(reader.parser).map_err(|error| reader.syntax(error))
        };
        column.default = Some(reader.text_of(read)?.1);
    } else if reader.accept("generated") {
        let generation = generation(reader)?;
        let is_identity = matches!(generation, Generation::Identity { .. });
        check_single_source(reader, column, if is_identity { "identity" } else { "generation expression" })?;
        if is_identity {
            set_not_null(reader, column, true)?;
        }
        column.generation = Some(generation);
    } else {
        let is_named = constraint_name.is_some();
        match constraint::of_column(reader, constraint_name, name)? {
            Some(constraint) => column.constraints.push(constraint),
            None if is_named => return reader.here(),
            None => return Ok(false),
        }
    }
    Ok(true)
}

fn set_not_null(reader: &Reader<'_, '_>, column: &mut ColumnTree, not_null: bool) -> Result<()> {
    if column.not_null.replace(not_null) != Some(!not_null) {
        return Ok(());
    }
    let name = names::fold(&column.name);
    Err(invalid_syntax(reader, format!("conflicting NULL/NOT NULL declarations for column \"{name}\"")))
}

/// A column has at most one of a default, an identity and a generation expression.
fn check_single_source(reader: &Reader<'_, '_>, column: &ColumnTree, new: &str) -> Result<()> {
    let old = match (&column.default, &column.generation) {
        (Some(_), _) => "default",
        (_, Some(Generation::Identity { .. })) => "identity",
        (_, Some(Generation::Serial | Generation::Expression(_) | Generation::Virtual(_))) => "generation expression",
        (None, None) => return Ok(()),
    };
    let problem = match (old, new) {
        ("default", "default") => "multiple default values specified".to_owned(),
        ("identity", "identity") => "multiple identity specifications".to_owned(),
        _ if old == new => "multiple generation clauses specified".to_owned(),
        (other, "default") | ("default", other) => format!("both default and {other} specified"),
        _ => "both identity and generation expression specified".to_owned(),
    };
    Err(invalid_syntax(reader, format!("{problem} for column \"{}\"", names::fold(&column.name))))
}

/// What follows GENERATED.
pub(super) fn generation(reader: &mut Reader<'_, '_>) -> Result<Generation> {
    let always = is_always(reader)?;
    reader.expect_word("as")?;
    if reader.accept("identity") {
        let options = (reader.peek(0) == "(").then(|| reader.parenthesized(sequence::clauses)).transpose()?;
        return Ok(Generation::Identity { always, options: Box::new(options.unwrap_or_default()) });
    }
    if !always && reader.peek(0) == "(" {
        return Err(invalid_syntax(reader, "for a generated column, GENERATED ALWAYS must be specified"));
    }
    let text = reader.parenthesized(|reader| reader.expression_text())?;
    Ok(if !reader.accept("virtual") && reader.accept("stored") {
        Generation::Expression(text)
    } else {
        Generation::Virtual(text)
    })
}

/// `ALWAYS` or `BY DEFAULT`.
pub(super) fn is_always(reader: &mut Reader<'_, '_>) -> Result<bool> {
    if reader.accept("always") { Ok(true) } else { reader.expect_all(&["by", "default"]).map(|()| false) }
}

/// The method after COMPRESSION. Table files are compressed as a whole, whichever is named.
pub(super) fn compression(reader: &mut Reader<'_, '_>) -> Result<()> {
    match reader.word()?.as_str() {
        "default" | "pglz" | "lz4" => Ok(()),
        other => Err(Error::new(SqlState::INVALID_PARAMETER_VALUE, format!("invalid compression method \"{other}\""))
            .with_hint("Leave it out: table files are compressed.")),
    }
}
