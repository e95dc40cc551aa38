//! Streams the rows of one table into a dump.

use super::{other_release, script::Script};
use crate::{
    Result,
    base::{
        dump_step::{ADD_SIBLING, BEGIN_SIBLINGS, Step},
        json::{self, Json},
        sqlstate::SqlState,
        types::TypeKind,
    },
    cli::pg::{Column, Connection, Event, copy_text, literal},
};

/// Runs the query of a step, and writes each row as it arrives.
pub fn copy(connection: &mut Connection, step: &Step, script: &mut Script) -> Result<()> {
    let (mut columns, mut notice) = (Vec::new(), None);
    connection.start(&step.query)?;
    loop {
        match connection.next()? {
            Event::CopyData(data) => script.copy_data(&step.statement, &data)?,
            Event::Columns(all) => columns = all.into_iter().skip(1).collect(),
            Event::Row(row) => match row.split_first().ok_or_else(other_release)? {
                (None, values) => {
                    let mut line = Vec::new();
                    copy_text::write_row(values, &mut line);
                    script.copy_data(&step.statement, &line)?;
                }
                (Some(versions), _) => siblings(versions, &columns, script)?,
            },
            Event::Notice(it) => notice = Some(it.body),
            Event::Failed(error) if error.state() == SqlState::CANNOT_CONNECT_NOW => {
                return Err(error.with_hint(
                    "Start the missing nodes. For multi-leader tables, a lower --read-quorum needs fewer.",
                ));
            }
            Event::Failed(error) => return Err(error),
            Event::Ready => break,
            _ => {}
        }
    }
    script.end_table()?;
    notice.map_or(Ok(()), |notice| script.warn(notice.message()))
}

/// Writes the oldest first, so that the restored row shows the same one.
fn siblings(versions: &str, columns: &[Column], script: &mut Script) -> Result<()> {
    let parsed = json::parse(versions)?;
    let Json::Array(versions) = &parsed else { return Err(other_release()) };
    for (place, version) in versions.iter().rev().enumerate() {
        let values: Option<Vec<String>> = columns.iter().map(|column| value_of(version, column)).collect();
        let values = values.ok_or_else(other_release)?.join(", ");
        if place == 0 {
            script.statement(&format!("EXECUTE {BEGIN_SIBLINGS}({values})"))?;
        }
        script.statement(&format!("EXECUTE {ADD_SIBLING}({values})"))?;
    }
    Ok(())
}

/// A column of an element of `_versions`, as a literal. `None` if the replica did not give its exact text.
fn value_of(version: &Json, column: &Column) -> Option<String> {
    if let Some(exact) = member(version, "text").and_then(|texts| member(texts, &column.name)) {
        return Some(if let Json::String(text) = exact { literal(text) } else { "NULL".into() });
    }
    let is_of = |kinds: [TypeKind; 2]| kinds.iter().any(|kind| kind.oid() == column.type_oid);
    match member(member(version, "value")?, &column.name)? {
        _ if is_of([TypeKind::Json, TypeKind::Jsonb]) => None,
        Json::Null => Some("NULL".into()),
        Json::Array(_) => None,
        Json::String(text) => Some(literal(text)),
        scalar => {
            let mut text = String::new();
            scalar.write(&mut text);
            let may_lack_sign = text == "0" && is_of([TypeKind::Float4, TypeKind::Float8]);
            (!may_lack_sign).then(|| literal(&text))
        }
    }
}

fn member<'j>(object: &'j Json, name: &str) -> Option<&'j Json> {
    let Json::Object(members) = object else { return None };
    members.iter().find(|(key, _)| key == name).map(|(_, value)| value)
}
