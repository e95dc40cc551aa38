//! `CREATE TYPE … AS (…)` and `ALTER TYPE … ATTRIBUTE`.

use super::{owned_type, stored_columns};
use crate::{
    base::{ids::ColumnId, limits::TABLE_COLUMNS_MAX, sqlstate::SqlState, types::RowField},
    catalog::{Address, Node, TypeDefinition, UserType},
    error::{Error, Result},
    sql::{
        edit::{CatalogEdit, Editor},
        syntax::types::{AlterComposite, Attribute, AttributeChange, CreateComposite},
    },
};

const KIND: &str = "a composite type";

impl Attribute {
    fn field(&self, edit: &Editor<'_>) -> Result<RowField> {
        let declared = self.written.resolve(edit)?;
        if declared.data_type.kind.is_pseudo() {
            let message = format!("column \"{}\" has pseudo-type {}", self.name, declared.data_type);
            return Err(Error::new(SqlState::INVALID_TABLE_DEFINITION, message));
        }
        Ok(RowField { domain: declared.domain, ..RowField::new(&self.name, declared.data_type) })
    }

    /// The same for a type that exists, which others may already contain.
    fn field_of(&self, edit: &Editor<'_>, owner: &UserType) -> Result<RowField> {
        let field = self.field(edit)?;
        if edit.catalog.types_within(field.declared()).contains(&owner.oid) {
            let message = format!("composite type {} cannot be made a member of itself", owner.name);
            return Err(Error::new(SqlState::INVALID_TABLE_DEFINITION, message));
        }
        Ok(field)
    }
}

impl CatalogEdit for CreateComposite {
    fn tag(&self) -> &'static str {
        "CREATE TYPE"
    }

    fn apply(&self, edit: &mut Editor<'_>) -> Result<()> {
        let schema = edit.creation_schema(&self.name, false)?;
        edit.require_free_type(schema, &self.name.name)?;
        edit.require_free_relation(schema, &self.name.name)?;
        super::create(edit, &self.name, |edit, _| {
            let mut fields = Vec::new();
            for attribute in &self.attributes {
                if position_of(&fields, &attribute.name).is_some() {
                    let message = format!("column \"{}\" specified more than once", attribute.name);
                    return Err(Error::new(SqlState::DUPLICATE_COLUMN, message));
                }
                push(&mut fields, attribute.field(edit)?)?;
            }
            Ok(TypeDefinition::Composite(fields))
        })
    }
}

impl CatalogEdit for AlterComposite {
    fn tag(&self) -> &'static str {
        "ALTER TYPE"
    }

    fn apply(&self, edit: &mut Editor<'_>) -> Result<()> {
        self.changes.iter().try_for_each(|change| self.change(edit, change))
    }
}

impl AlterComposite {
    fn change(&self, edit: &mut Editor<'_>, change: &AttributeChange) -> Result<()> {
        let found = owned_type(edit, &self.name, KIND)?;
        let TypeDefinition::Composite(mut fields) = found.definition.clone() else {
            return Err(super::wrong_kind(&self.name, KIND));
        };
        let column = |state: SqlState, name: &str, problem: &str| {
            Error::new(state, format!("column \"{name}\" of relation \"{}\" {problem}", found.name))
        };
        let existing = |fields: &[RowField], name: &str| {
            position_of(fields, name).ok_or_else(|| column(SqlState::UNDEFINED_COLUMN, name, "does not exist"))
        };
        let free = |fields: &[RowField], name: &str| match position_of(fields, name) {
            Some(_) => Err(column(SqlState::DUPLICATE_COLUMN, name, "already exists")),
            None => Ok(()),
        };
        match change {
            AttributeChange::Add(attribute) => {
                free(&fields, &attribute.name)?;
                push(&mut fields, attribute.field_of(edit, &found)?)?;
                // Their writers may now have a domain to check.
                stored_columns(&edit.catalog, found.oid).iter().for_each(|(table, _)| edit.lock(table.id));
            }
            AttributeChange::Drop { name, if_exists, cascade } => {
                let position = match existing(&fields, name) {
                    Ok(position) => position,
                    Err(error) => return edit.skip_if(*if_exists, error),
                };
                // Stored values would still be compared by the attribute.
                require_unstored(edit, &found)?;
                return edit.drop_objects(&[Node::Column(found.oid, ColumnId(position as u16))], *cascade);
            }
            AttributeChange::Retype(attribute) => {
                let position = existing(&fields, &attribute.name)?;
                require_unstored(edit, &found)?;
                require_unnamed(edit, &found, position)?;
                fields[position] = attribute.field_of(edit, &found)?;
            }
            AttributeChange::Rename { from, to } => {
                let position = existing(&fields, from)?;
                free(&fields, to)?;
                fields[position].name.clone_from(to);
            }
        }
        edit.catalog.put_type(UserType { definition: TypeDefinition::Composite(fields), ..found });
        super::check_nesting(&edit.catalog, found.oid)
    }
}

fn position_of(fields: &[RowField], name: &str) -> Option<usize> {
    crate::base::fiber::charge(fields.len());
    fields.iter().position(|field| !field.dropped && field.name == name)
}

fn push(fields: &mut Vec<RowField>, field: RowField) -> Result<()> {
    if fields.len() >= TABLE_COLUMNS_MAX {
        return Err(Error::new(
            SqlState::TOO_MANY_COLUMNS,
            format!("composite types can have at most {TABLE_COLUMNS_MAX} attributes"),
        ));
    }
    fields.push(field);
    Ok(())
}

fn require_unstored(edit: &Editor<'_>, found: &UserType) -> Result<()> {
    match stored_columns(&edit.catalog, found.oid).first() {
        Some((table, column)) => Err(super::used_by(found, table, column)),
        None => Ok(()),
    }
}

/// Fails if stored SQL reads an attribute.
fn require_unnamed(edit: &Editor<'_>, found: &UserType, position: usize) -> Result<()> {
    if edit.catalog.dependents(Address::column(found.oid, ColumnId(position as u16))).is_empty() {
        return Ok(());
    }
    Err(Error::unsupported("altering an attribute that a view, constraint, default or index uses")
        .with_hint("Drop that object first, and create it again afterwards."))
}
