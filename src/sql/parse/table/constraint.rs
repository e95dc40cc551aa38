//! Constraints of tables and columns.

use super::{invalid_syntax, name_list, object_name, parameters, tablespace};
use crate::{
    base::sqlstate::SqlState,
    catalog::{Deferral, ReferentialAction},
    error::{Error, Result},
    sql::{
        parse::utility::Reader,
        syntax::{
            table::Constraint,
            table_change::{AlterTable, ForeignKeyDefinition, KeyDefinition},
        },
    },
};

/// What may follow any constraint.
#[derive(Default)]
pub(super) struct Attributes {
    pub deferral: Deferral,
    pub not_valid: bool,
    no_inherit: bool,
    /// After ENFORCED or NOT ENFORCED.
    pub enforced: Option<bool>,
}

impl Attributes {
    /// Fails for those that a kind of constraint does not take.
    pub(super) fn check(&self, kind: &str) -> Result<()> {
        let refused = match kind {
            "CHECK" => self.deferral.is_deferrable().then_some("DEFERRABLE"),
            _ if self.enforced.is_some() && kind != "FOREIGN KEY" => Some("ENFORCED or NOT ENFORCED"),
            "NOT NULL" => self.deferral.is_deferrable().then_some("DEFERRABLE"),
            _ if self.no_inherit => Some("NO INHERIT"),
            "FOREIGN KEY" => None,
            _ => self.not_valid.then_some("NOT VALID"),
        };
        let Some(attribute) = refused else { return Ok(()) };
        let message = format!("{kind} constraints cannot be marked {attribute}");
        Err(Error::new(SqlState::FEATURE_NOT_SUPPORTED, message).with_hint(format!("Leave out {attribute}.")))
    }
}

/// A table constraint; `None`, and nothing read, if none begins here.
pub(super) fn of_table(reader: &mut Reader<'_, '_>) -> Result<Option<Constraint>> {
    let name = reader.accept("constraint").then(|| reader.identifier()).transpose()?;
    Ok(Some(match (reader.peek(0), reader.peek(1)) {
        ("check", _) => check(reader, name, true)?,
        ("primary" | "unique", _) => key(reader, name, None)?,
        ("foreign", _) => {
            reader.expect_all(&["foreign", "key"])?;
            let columns = key_columns(reader)?;
            references(reader, name, columns, true)?
        }
        ("exclude", "(" | "using") => {
            Constraint::Plain(AlterTable::AddExclusion(Box::new(super::exclusion::definition(reader, name)?)))
        }
        ("not", "null") => {
            reader.expect_all(&["not", "null"])?;
            let (column, attributes) = (reader.identifier()?, attributes(reader, true)?);
            attributes.check("NOT NULL")?;
            Constraint::Plain(AlterTable::AddNotNull {
                name,
                column,
                validate: !attributes.not_valid,
                is_of_column: false,
            })
        }
        _ if name.is_some() => return reader.here(),
        _ => return Ok(None),
    }))
}

/// The same for a constraint that is written with its column.
pub(super) fn of_column(
    reader: &mut Reader<'_, '_>,
    name: Option<String>,
    column: String,
) -> Result<Option<Constraint>> {
    Ok(Some(match reader.peek(0) {
        "check" => check(reader, name, false)?,
        "primary" | "unique" => key(reader, name, Some(column))?,
        "references" => references(reader, name, vec![column], false)?,
        _ => return Ok(None),
    }))
}

fn check(reader: &mut Reader<'_, '_>, name: Option<String>, is_of_table: bool) -> Result<Constraint> {
    reader.expect_word("check")?;
    let expression = reader.parenthesized(|reader| reader.expression_text())?;
    let _ = !is_of_table && reader.accept_all(&["no", "inherit"]);
    let attributes = attributes(reader, is_of_table)?;
    attributes.check("CHECK")?;
    let (validate, is_enforced) = (!attributes.not_valid, attributes.enforced != Some(false));
    Ok(Constraint::Plain(AlterTable::AddCheck { name, expression, validate, is_enforced }))
}

/// PRIMARY KEY or UNIQUE, of a column if one is given.
fn key(reader: &mut Reader<'_, '_>, name: Option<String>, column: Option<String>) -> Result<Constraint> {
    let is_primary = reader.accept("primary");
    reader.expect_word(if is_primary { "key" } else { "unique" })?;
    let (kind, is_of_table) = (if is_primary { "PRIMARY KEY" } else { "UNIQUE" }, column.is_none());
    if is_of_table && reader.accept_all(&["using", "index"]) {
        let (index, attributes) = (reader.identifier()?, attributes(reader, true)?);
        attributes.check(kind)?;
        let deferral = attributes.deferral;
        return Ok(Constraint::Plain(AlterTable::AddKeyUsingIndex { name, index, is_primary, deferral }));
    }
    let nulls_not_distinct = !is_primary && nulls_not_distinct(reader)?;
    let columns = column.map_or_else(|| key_columns(reader), |column| Ok(vec![column]))?;
    let include = if is_of_table && reader.accept("include") { name_list(reader)? } else { Vec::new() };
    let options = if reader.accept("with") { parameters(reader)? } else { Vec::new() };
    if reader.accept_all(&["using", "index", "tablespace"]) {
        tablespace(reader)?;
    }
    let attributes = attributes(reader, is_of_table)?;
    attributes.check(kind)?;
    let (deferral, parameters) = (attributes.deferral, Vec::new());
    let key = KeyDefinition { name, is_primary, columns, include, nulls_not_distinct, deferral, parameters };
    Ok(Constraint::Key(key, options))
}

/// `(name, …)` of a key or a foreign key.
fn key_columns(reader: &mut Reader<'_, '_>) -> Result<Vec<String>> {
    let column = |reader: &mut Reader<'_, '_>| {
        let name = reader.identifier()?;
        if reader.next_are(&["without", "overlaps"]) || name == "period" && !matches!(reader.peek(0), "," | ")") {
            return Err(Error::unsupported("a temporal key")
                .with_detail("There are no range types.")
                .with_hint(super::exclusion::OVERLAP_HINT));
        }
        Ok(name)
    };
    reader.parenthesized(|reader| reader.list(column))
}

/// `[NULLS [NOT] DISTINCT]`
pub(super) fn nulls_not_distinct(reader: &mut Reader<'_, '_>) -> Result<bool> {
    if !reader.accept("nulls") {
        return Ok(false);
    }
    let is_negated = reader.accept("not");
    reader.expect_word("distinct").map(|()| is_negated)
}

fn references(
    reader: &mut Reader<'_, '_>,
    name: Option<String>,
    columns: Vec<String>,
    is_of_table: bool,
) -> Result<Constraint> {
    reader.expect_word("references")?;
    let parent = object_name(reader)?;
    let mut key = ForeignKeyDefinition { name, columns, ..ForeignKeyDefinition::default() };
    if reader.peek(0) == "(" {
        key.parent_columns = name_list(reader)?;
    }
    if reader.accept("match") && !reader.accept("simple") {
        if reader.next_is("partial") {
            return Err(Error::unsupported("MATCH PARTIAL").with_hint("Use MATCH SIMPLE or MATCH FULL."));
        }
        key.match_full = reader.expect_word("full").map(|()| true)?;
    }
    let (mut has_delete, mut has_update) = (false, false);
    loop {
        if !has_delete && reader.accept_all(&["on", "delete"]) {
            ((key.on_delete, key.delete_set_columns), has_delete) = (action(reader)?, true);
        } else if !has_update && reader.accept_all(&["on", "update"]) {
            let (action, columns) = action(reader)?;
            if !columns.is_empty() {
                let message = format!("a column list with {} is only supported for ON DELETE actions", action.name());
                return Err(Error::new(SqlState::FEATURE_NOT_SUPPORTED, message));
            }
            (key.on_update, has_update) = (action, true);
        } else {
            break;
        }
    }
    let attributes = attributes(reader, is_of_table)?;
    attributes.check("FOREIGN KEY")?;
    (key.deferral, key.validate) = (attributes.deferral, !attributes.not_valid);
    key.is_not_enforced = attributes.enforced == Some(false);
    Ok(Constraint::ForeignKey(key, parent))
}

/// A referential action, and the columns that it lists.
fn action(reader: &mut Reader<'_, '_>) -> Result<(ReferentialAction, Vec<String>)> {
    let actions: [(&[&str], ReferentialAction); 5] = [
        (&["no", "action"], ReferentialAction::NoAction),
        (&["restrict"], ReferentialAction::Restrict),
        (&["cascade"], ReferentialAction::Cascade),
        (&["set", "null"], ReferentialAction::SetNull),
        (&["set", "default"], ReferentialAction::SetDefault),
    ];
    let Some((words, action)) = actions.into_iter().find(|(words, _)| reader.accept_all(words)) else {
        return reader.here();
    };
    Ok((action, if words[0] == "set" && reader.peek(0) == "(" { name_list(reader)? } else { Vec::new() }))
}

/// Only a table constraint takes NOT VALID and NO INHERIT here.
pub(super) fn attributes(reader: &mut Reader<'_, '_>, is_of_table: bool) -> Result<Attributes> {
    let (mut attributes, mut deferrable, mut deferred) = (Attributes::default(), None, None);
    loop {
        let (property, value) = if reader.accept("deferrable") {
            (&mut deferrable, true)
        } else if reader.accept_all(&["not", "deferrable"]) {
            (&mut deferrable, false)
        } else if reader.accept_all(&["initially", "deferred"]) {
            (&mut deferred, true)
        } else if reader.accept_all(&["initially", "immediate"]) {
            (&mut deferred, false)
        } else if reader.accept("enforced") {
            (&mut attributes.enforced, true)
        } else if reader.accept_all(&["not", "enforced"]) {
            (&mut attributes.enforced, false)
        } else if is_of_table && reader.accept_all(&["not", "valid"]) {
            attributes.not_valid = true;
            continue;
        } else if is_of_table && reader.accept_all(&["no", "inherit"]) {
            attributes.no_inherit = true;
            continue;
        } else {
            break;
        };
        if property.replace(value) == Some(!value) {
            return Err(invalid_syntax(reader, "conflicting constraint properties"));
        }
    }
    attributes.deferral = match (deferrable, deferred) {
        (Some(false), Some(true)) => {
            return Err(invalid_syntax(reader, "constraint declared INITIALLY DEFERRED must be DEFERRABLE"));
        }
        (_, Some(true)) => Deferral::InitiallyDeferred,
        (Some(true), _) => Deferral::InitiallyImmediate,
        _ => Deferral::NotDeferrable,
    };
    Ok(attributes)
}
