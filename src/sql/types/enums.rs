//! `CREATE TYPE … AS ENUM` and `ALTER TYPE … VALUE`.

use super::owned_type;
use crate::{
    base::{limits::IDENTIFIER_BYTES_MAX, sqlstate::SqlState, types::EnumLabel},
    catalog::{Table, TypeDefinition, UserType},
    error::{Error, Result},
    sql::{
        edit::{CatalogEdit, Editor},
        syntax::types::{AlterEnum, CreateEnum, EnumChange, Place},
    },
};

const LABELS_MAX: usize = 10_000;

impl CatalogEdit for CreateEnum {
    fn tag(&self) -> &'static str {
        "CREATE TYPE"
    }

    fn apply(&self, edit: &mut Editor<'_>) -> Result<()> {
        super::create(edit, &self.name, |edit, schema| {
            let mut labels = Vec::new();
            for (position, label) in self.labels.iter().enumerate() {
                check_new_label(&labels, label).map_err(|error| match error.state() {
                    // PostgreSQL finds it out in the unique index of `pg_enum`.
                    SqlState::DUPLICATE_OBJECT => Error::new(SqlState::UNIQUE_VIOLATION, error.message()),
                    _ => error,
                })?;
                let key = vec![0x80 + (position / 200) as u8, 1 + (position % 200) as u8];
                labels.push(EnumLabel { oid: edit.catalog.next_oid_in(schema), label: label.clone(), key });
            }
            Ok(TypeDefinition::Enum(labels))
        })
    }
}

impl CatalogEdit for AlterEnum {
    fn tag(&self) -> &'static str {
        "ALTER TYPE"
    }

    fn apply(&self, edit: &mut Editor<'_>) -> Result<()> {
        let found = owned_type(edit, &self.name, "an enum")?;
        let TypeDefinition::Enum(mut labels) = found.definition else {
            return Err(super::wrong_kind(&self.name, "an enum"));
        };
        match &self.change {
            EnumChange::Add { label, if_not_exists: true, .. } if position_of(&labels, label).is_ok() => {
                edit.skip(duplicate(label));
            }
            EnumChange::Add { label, place, .. } => {
                check_new_label(&labels, label)?;
                let position = match place {
                    Place::Last => labels.len(),
                    Place::Before(neighbour) => position_of(&labels, neighbour)?,
                    Place::After(neighbour) => position_of(&labels, neighbour)? + 1,
                };
                let low = labels[..position].last().map_or(&[][..], |it| it.key.as_slice());
                let key = key_between(low, labels.get(position).map(|it| it.key.as_slice()));
                labels.insert(
                    position,
                    EnumLabel { oid: edit.catalog.next_oid_in(found.schema), label: label.clone(), key },
                );
                renew_multi_leader_tables(edit, found.oid);
            }
            EnumChange::Rename { from, to } => {
                let position = position_of(&labels, from)?;
                check_label(&labels, to)?;
                labels[position].label.clone_from(to);
            }
        }
        edit.catalog.put_type(UserType { definition: TypeDefinition::Enum(labels), ..found });
        Ok(())
    }
}

/// Their replicas then refuse the coordinators that could not name a new label, and no row gets a label that may be rolled back.
fn renew_multi_leader_tables(edit: &mut Editor<'_>, oid: u32) {
    let has_type = |table: &Table| table.live_columns().any(|(_, it)| it.data_type.kind.user_oid() == Some(oid));
    let tables = Vec::from_iter(edit.catalog.tables().filter(|table| table.is_multi() && has_type(table)).cloned());
    for table in tables {
        edit.catalog.put_table(Table { version: table.version + 1, ..Table::clone(&table) });
    }
}

fn position_of(labels: &[EnumLabel], label: &str) -> Result<usize> {
    labels.iter().position(|it| it.label == label).ok_or_else(|| {
        Error::new(SqlState::INVALID_PARAMETER_VALUE, format!("\"{label}\" is not an existing enum label"))
    })
}

fn duplicate(label: &str) -> Error {
    Error::new(SqlState::DUPLICATE_OBJECT, format!("enum label \"{label}\" already exists"))
}

fn check_label(labels: &[EnumLabel], label: &str) -> Result<()> {
    crate::base::fiber::charge(labels.len());
    if label.len() > IDENTIFIER_BYTES_MAX {
        return Err(Error::new(SqlState::INVALID_NAME, format!("invalid enum label \"{label}\""))
            .with_detail(format!("Labels must be {IDENTIFIER_BYTES_MAX} bytes or less.")));
    }
    if labels.iter().any(|it| it.label == label) { Err(duplicate(label)) } else { Ok(()) }
}

fn check_new_label(labels: &[EnumLabel], label: &str) -> Result<()> {
    if labels.len() >= LABELS_MAX {
        return Err(Error::new(
            SqlState::PROGRAM_LIMIT_EXCEEDED,
            format!("an enum can have at most {LABELS_MAX} labels"),
        )
        .with_hint("Use a table of the values, and a foreign key."));
    }
    check_label(labels, label)
}

/// A key after `low` and before `high`. Keys are fractions in base 256 that do not end in zero, so there always is one.
fn key_between(low: &[u8], mut high: Option<&[u8]>) -> Vec<u8> {
    let is_last = high.is_none();
    let mut key = Vec::new();
    loop {
        let below = u16::from(low.get(key.len()).copied().unwrap_or(0));
        let above = high.and_then(|high| high.get(key.len())).map_or(256, |digit| u16::from(*digit));
        if above > below + 1 {
            // Most labels are added at the end, where small steps keep the keys short.
            let digit = if is_last { below + 1 } else { below.midpoint(above) };
            key.push(digit as u8);
            return key;
        }
        key.push(below as u8);
        high = high.filter(|_| above == below);
    }
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn there_is_always_a_key_in_between() {
        let places: [fn(usize) -> usize; 4] = [|_| 0, |count| count, |count| count / 2, |count| count.min(1)];
        for place in places {
            let mut keys: Vec<Vec<u8>> = Vec::new();
            for count in 0..600 {
                let at = place(count);
                let key = key_between(keys[..at].last().map_or(&[], Vec::as_slice), keys.get(at).map(Vec::as_slice));
                keys.insert(at, key);
            }
            assert!(keys.is_sorted_by(|a, b| a < b));
            assert!(keys.iter().all(|key| key.len() <= 100 && key.last() != Some(&0)));
        }
    }
}
