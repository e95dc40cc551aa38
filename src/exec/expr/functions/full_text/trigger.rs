//! `tsvector_update_trigger` and `tsvector_update_trigger_column`.
//!
//! Their arguments are the vector's column, the configuration or its column, and the columns of the text.

use super::configuration;
use crate::{
    base::{
        search::configuration::Document,
        sqlstate::SqlState,
        types::{DataType, RowField, TypeKind},
        value::Value,
    },
    catalog::trigger::{Trigger, TriggerEvent, TriggerTiming},
    error::{Error, Result},
    sql::expr::Context,
};

const BY_NAME: u32 = 3752;
const BY_COLUMN: u32 = 3753;
/// Their oids, which triggers store, and their names.
pub const FUNCTIONS: [(u32, &str); 2] =
    [(BY_NAME, "tsvector_update_trigger"), (BY_COLUMN, "tsvector_update_trigger_column")];

/// The columns of the text, if a trigger has one of these functions. An UPDATE that assigns none of them leaves the vector alone.
pub fn sources(trigger: &Trigger) -> Option<&[String]> {
    trigger.arguments.get(2..).filter(|_| matches!(trigger.function, BY_NAME | BY_COLUMN))
}

/// Fails for a trigger with one of these functions that could never run.
pub fn check(trigger: &Trigger) -> Result<()> {
    let is_before_rows = trigger.timing == TriggerTiming::Before && trigger.for_each_row;
    if is_before_rows && !trigger.events.contains(&TriggerEvent::Delete) && trigger.arguments.len() >= 3 {
        return Ok(());
    }
    Err(Error::new(SqlState::INVALID_OBJECT_DEFINITION, "this trigger cannot maintain a tsvector column").with_hint(
        "Make it BEFORE INSERT OR UPDATE and FOR EACH ROW, with the arguments (tsvector column, configuration, text columns).",
    ))
}

/// Sets the vector of a new row, which has a value for each of `fields`.
pub fn update(trigger: &Trigger, fields: &[&RowField], row: &mut [Value], context: &Context) -> Result<()> {
    let [target, named, sources @ ..] = &trigger.arguments[..] else { return check(trigger) };
    let column = |name: &String, kinds: &[TypeKind]| {
        let missing = || Error::new(SqlState::UNDEFINED_COLUMN, format!("column \"{name}\" does not exist"));
        let at =
            fields.iter().position(|field| field.name == *name).filter(|at| *at < row.len()).ok_or_else(missing)?;
        match fields[at].data_type {
            DataType { kind, array: false, .. } if kinds.contains(&kind) => Ok(at),
            _ => Err(Error::new(
                SqlState::DATATYPE_MISMATCH,
                format!("column \"{name}\" is not of type {}", kinds[0].shown()),
            )),
        }
    };
    let target = column(target, &[TypeKind::Tsvector])?;
    let oid = if trigger.function == BY_COLUMN {
        let Value::Oid(oid) = row[column(named, &[TypeKind::Regconfig])?] else {
            let message = format!("configuration column \"{named}\" must not be null");
            return Err(Error::new(SqlState::NULL_VALUE_NOT_ALLOWED, message));
        };
        oid
    } else if named.contains('.') {
        context.object_oid(named, TypeKind::Regconfig)?
    } else {
        // Else the vector would depend on the search path.
        let message = format!("text search configuration name \"{named}\" must be schema-qualified");
        return Err(
            Error::new(SqlState::INVALID_PARAMETER_VALUE, message).with_hint("Write, for example, pg_catalog.english.")
        );
    };
    let configuration = configuration(context, oid)?;
    let mut document = Document::new(&configuration);
    for source in sources {
        let at = column(source, &[TypeKind::Text, TypeKind::Varchar, TypeKind::Citext, TypeKind::UnicodeCitext])?;
        document.add(row[at].as_text().unwrap_or_default())?;
    }
    row[target] = Value::bytea(document.finish()?);
    Ok(())
}
