//! CREATE STATISTICS and ALTER STATISTICS. A statistics object is a part of its table, and has that table's owner.

use super::{CatalogEdit, Editor};
use crate::{
    base::{
        ids::{ColumnId, SchemaId},
        sqlstate::SqlState,
    },
    catalog::{Object, StoredSql, Table, recorded::StatisticsObject},
    error::{Error, Result},
    sql::{
        bind::stored::{Purpose, Row, store_expression},
        expr::Expr,
        syntax::{
            name::QualifiedName,
            objects::{Action, AlterStatistics, CreateStatistics},
            target::{Kind, Target},
        },
    },
};

/// The columns and expressions of one object, as in PostgreSQL.
const ITEMS_MAX: usize = 8;
const TABLE_OBJECTS_MAX: usize = 256;

impl CatalogEdit for CreateStatistics {
    fn tag(&self) -> &'static str {
        "CREATE STATISTICS"
    }

    fn apply(&self, edit: &mut Editor<'_>) -> Result<()> {
        let mut table = Table::clone(&*edit.table(&self.table)?);
        edit.require_owner(Object::Table(table.id))?;
        edit.require_changeable(table.id.0)?;
        if table.recorded.statistics.len() >= TABLE_OBJECTS_MAX {
            let message = format!("a table can have {TABLE_OBJECTS_MAX} statistics objects");
            return Err(Error::new(SqlState::PROGRAM_LIMIT_EXCEEDED, message).with_hint("Drop one first."));
        }
        let ((columns, expressions), kinds) = (self.items(edit, &table)?, self.kinds()?);
        let mut object = StatisticsObject {
            oid: 0,
            schema: table.schema,
            name: String::new(),
            kinds,
            columns,
            expressions,
            target: None,
        };
        // That of a temporary table goes when its table does.
        if let Some(name) = self.name.as_ref().filter(|_| !edit.catalog.is_temporary(table.schema)) {
            object.schema = permanent_schema(edit, name)?;
        }
        object.name =
            self.name.as_ref().map_or_else(|| object.free_name(&edit.catalog, &table), |name| name.name.clone());
        if let Err(error) = require_free(edit, object.schema, &object.name) {
            return edit.skip_if(self.if_not_exists, error);
        }
        object.oid = edit.catalog.next_oid_in(table.schema);
        table.recorded.statistics.push(object);
        edit.catalog.put_table(table);
        Ok(())
    }
}

impl CreateStatistics {
    fn items(&self, edit: &Editor<'_>, table: &Table) -> Result<(Vec<ColumnId>, Vec<StoredSql>)> {
        if self.items.len() > ITEMS_MAX {
            let message = format!("cannot have more than {ITEMS_MAX} columns in statistics");
            return Err(Error::new(SqlState::TOO_MANY_COLUMNS, message));
        }
        let (mut columns, mut expressions, mut seen) = (Vec::new(), Vec::new(), Vec::<Expr>::new());
        for text in &self.items {
            let (sql, bound) = store_expression(text, Purpose::IndexKey, Row::Table(table), None, &edit.bind())?;
            if seen.iter().any(|other| other.is_same(&bound)) {
                return Err(Error::new(SqlState::DUPLICATE_COLUMN, "duplicate column in statistics definition"));
            }
            match &bound {
                Expr::Column { position, .. } => columns.push(table.columns[*position].id),
                _ => expressions.push(sql),
            }
            seen.push(bound);
        }
        if columns.len() == 1 && expressions.is_empty() {
            let error =
                Error::new(SqlState::INVALID_OBJECT_DEFINITION, "extended statistics require at least 2 columns");
            return Err(error.with_hint("ANALYZE gathers the statistics of each single column."));
        }
        columns.sort_unstable();
        Ok((columns, expressions))
    }

    fn kinds(&self) -> Result<String> {
        let known = StatisticsObject::KINDS;
        if let Some(other) = self.kinds.iter().find(|kind| known.iter().all(|(name, _)| name != kind)) {
            let error = Error::new(SqlState::SYNTAX_ERROR, format!("unrecognized statistics kind \"{other}\""));
            return Err(error.with_hint("The kinds are ndistinct, dependencies and mcv."));
        }
        match (self.items.len(), self.kinds.is_empty()) {
            (1, true) => Ok(String::new()),
            (1, false) => {
                Err(Error::unsupported("a kind of statistics for a single expression").with_hint("Leave it out."))
            }
            (_, is_all) => {
                let chosen = known.iter().filter(|(name, _)| is_all || self.kinds.iter().any(|kind| kind == name));
                Ok(chosen.map(|(_, letter)| *letter).collect())
            }
        }
    }
}

fn permanent_schema(edit: &mut Editor<'_>, name: &QualifiedName) -> Result<SchemaId> {
    let schema = edit.creation_schema(name, false)?;
    if edit.effects.needs_temporary_schema || edit.catalog.is_temporary(schema) {
        return Err(
            Error::unsupported("a temporary statistics object of a permanent table").with_hint("Name another schema.")
        );
    }
    Ok(schema)
}

fn require_free(edit: &Editor<'_>, schema: SchemaId, name: &str) -> Result<()> {
    match edit.catalog.statistics_object(schema, name) {
        Some(_) => Err(Error::new(SqlState::DUPLICATE_OBJECT, format!("statistics object \"{name}\" already exists"))),
        None => Ok(()),
    }
}

fn change(edit: &mut Editor<'_>, oid: u32, change: impl FnOnce(&mut StatisticsObject)) -> Result<()> {
    let mut table = Table::clone(edit.catalog.table_of_part(oid).ok_or_else(no_table)?);
    change(table.recorded.statistics.iter_mut().find(|it| it.oid == oid).ok_or_else(no_table)?);
    edit.catalog.put_table(table);
    Ok(())
}

fn no_table() -> Error {
    Error::internal("a statistics object has no table")
}

impl CatalogEdit for AlterStatistics {
    fn tag(&self) -> &'static str {
        "ALTER STATISTICS"
    }

    fn apply(&self, edit: &mut Editor<'_>) -> Result<()> {
        let oid = match edit.finder().find(&Target::named(Kind::Statistics, self.name.clone())) {
            Ok(found) => found.oid,
            Err(error) => return edit.skip_if(self.if_exists, error),
        };
        edit.require_owner(edit.finder().owning_object(oid)?)?;
        change(edit, oid, |it| it.target = self.target)
    }
}

/// RENAME TO, SET SCHEMA and OWNER TO, for a role that owns the table.
pub(super) fn alter(edit: &mut Editor<'_>, oid: u32, action: &Action) -> Result<()> {
    let table = edit.catalog.table_of_part(oid).cloned().ok_or_else(no_table)?;
    let old = table.recorded.statistics.iter().find(|it| it.oid == oid).ok_or_else(no_table)?;
    let (schema, name) = match action {
        Action::Rename(name) => (old.schema, name.clone()),
        Action::SetSchema(_) if edit.catalog.is_temporary(table.schema) => {
            return Err(Error::unsupported("moving the statistics object of a temporary table").with_hint("Leave it."));
        }
        Action::SetSchema(schema) => {
            let name = QualifiedName::from_parts(vec![schema.clone(), old.name.clone()])?;
            (permanent_schema(edit, &name)?, name.name)
        }
        Action::SetOwner(owner) => {
            if edit.session().scope().holder(&edit.catalog, owner)? != edit.catalog.owner(Object::Table(table.id)) {
                let message = format!("statistics object \"{}\" keeps the owner of its table", old.name);
                edit.effects.warnings.push(Error::new(SqlState::WARNING, message));
            }
            return Ok(());
        }
    };
    require_free(edit, schema, &name)?;
    change(edit, oid, |it| (it.schema, it.name) = (schema, name))
}
