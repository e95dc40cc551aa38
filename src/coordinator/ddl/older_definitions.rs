//! Definitions of older releases have no record of the fields of row types, nor of the enum labels in array and row literals, and
//! their routines have no record at all. They get it when such a type first changes, from the catalog as it was before.
//!
//! A changed object is locked, so a definition is stored again only if its record gains something about a changed type.

use super::edit::{bound, replace_table};
use crate::{
    base::{
        ids::{SchemaId, TableId},
        sqlstate::SqlState,
        types::{DataType, RowField, TypeCatalog},
    },
    catalog::{Address, BodyForm, Catalog, Meanings, Routine, StoredSql, Table, TypeDefinition, UserType, View},
    coordinator::execution::Execution,
    error::{Error, Result},
    sql::{
        BindContext,
        access::Actor,
        bind::{
            routine_sql::{record_body, store_default},
            stored::{Row, completed_expression, completed_query},
        },
        parse::body,
        plan::expressions::BOOL,
    },
};
use std::collections::BTreeSet;

/// Follows a statement that has begun with the catalog `before`.
pub(super) async fn keep_meanings(execution: &mut Execution<'_>, before: &Catalog) -> Result<()> {
    if execution.connection.catalog_change().is_none() {
        return Ok(());
    }
    let changed = execution.connection.catalog().types_changed_since(before);
    for oid in users(before, &changed).into_iter().filter(|oid| may_be_incomplete(before, *oid)) {
        let mut new = completed(execution, before, &changed, oid).await?;
        if new.table.is_some() {
            // The table may change during the wait.
            execution.connection.lock_table(TableId(oid)).await?;
            new = completed(execution, before, &changed, oid).await?;
        }
        if let Some(table) = new.table {
            replace_table(execution, table)?;
        }
        if let Some(view) = new.view {
            execution.connection.catalog_mut()?.put_view(view);
        }
        if let Some(domain) = new.domain {
            execution.connection.catalog_mut()?.put_type(domain);
        }
        if let Some(routine) = new.routine {
            execution.connection.catalog_mut()?.put_routine(routine);
        }
    }
    Ok(())
}

/// The objects whose definitions can reach values of these types.
fn users(catalog: &Catalog, types: &[u32]) -> BTreeSet<u32> {
    let (mut found, mut followed, mut open) =
        (BTreeSet::from_iter(types.iter().copied()), BTreeSet::new(), types.to_vec());
    while let Some(oid) = open.pop() {
        // A table that uses a type only in its expressions or foreign keys passes on no values of it.
        let has_values = |user: &u32| {
            catalog.table(TableId(*user)).is_none()
                || catalog.view(*user).is_some()
                || catalog.type_of_oid(*user).is_some_and(|row| catalog.types_within(row).contains(&oid))
        };
        found.extend(catalog.users_of(oid));
        open.extend(catalog.users_of(oid).filter(has_values).filter(|user| followed.insert(*user)));
    }
    found
}

fn may_be_incomplete(catalog: &Catalog, oid: u32) -> bool {
    if let Some(routine) = catalog.routine(oid) {
        return has_unbound_body(routine)
            || routine.parameters.iter().flat_map(|it| &it.default).any(StoredSql::is_plain);
    }
    let query = catalog.view(oid).map(|view| &view.query);
    catalog.expressions_of(oid).into_iter().chain(query).any(|sql| !sql.meanings().is_complete)
}

fn has_unbound_body(routine: &Routine) -> bool {
    routine.body_form != BodyForm::Quoted && routine.meanings.is_none()
}

/// The descriptors of one object that must be stored again. A materialized view has two.
struct Completed {
    table: Option<Table>,
    view: Option<View>,
    domain: Option<UserType>,
    routine: Option<Routine>,
}

async fn completed(execution: &Execution<'_>, before: &Catalog, changed: &[u32], oid: u32) -> Result<Completed> {
    let complete = |bind: &BindContext<'_>| {
        let former = BindContext { catalog: before, ..*bind };
        let it = Completion { before: &former, after: bind.catalog, changed, oid };
        Ok(Completed { table: it.table()?, view: it.view()?, domain: it.domain()?, routine: it.routine() })
    };
    bound(execution, complete).await
}

/// Completes the definitions of one object.
struct Completion<'a> {
    before: &'a BindContext<'a>,
    after: &'a Catalog,
    changed: &'a [u32],
    oid: u32,
}

impl Completion<'_> {
    fn table(&self) -> Result<Option<Table>> {
        let id = TableId(self.oid);
        let (Some(old), Some(table)) = (self.before.catalog.table(id), self.after.table(id)) else { return Ok(None) };
        let (mut table, row, mut has_gained) = (Table::clone(table), Row::Table(old), false);
        for column in table.columns.iter_mut().filter(|column| !column.dropped) {
            has_gained |= self.expression(column.default.as_mut(), Row::None, column.data_type)?;
            has_gained |= self.expression(column.generated.as_mut(), row, column.data_type)?;
        }
        for index in &mut table.indexes {
            for key in &mut index.expressions {
                has_gained |= self.expression(Some(&mut key.sql), row, key.data_type)?;
            }
            has_gained |= self.expression(index.predicate.as_mut(), row, BOOL)?;
        }
        for check in &mut table.checks {
            has_gained |= self.expression(Some(&mut check.expression), row, BOOL)?;
        }
        for trigger in &mut table.triggers {
            has_gained |= self.expression(trigger.condition.as_mut(), Row::OldNew(old), BOOL)?;
        }
        Ok(has_gained.then_some(table))
    }

    fn view(&self) -> Result<Option<View>> {
        let (Some(old), Some(view)) = (self.before.catalog.view(self.oid), self.after.view(self.oid)) else {
            return Ok(None);
        };
        let (mut view, mut has_gained) = (View::clone(view), false);
        if old.query == view.query && !old.query.meanings().is_complete {
            has_gained = self.adopt(&mut view.query, completed_query(&old.query, self.before))?;
        }
        for column in &mut view.columns {
            has_gained |= self.expression(column.default.as_mut(), Row::None, column.data_type)?;
        }
        for trigger in &mut view.triggers {
            has_gained |= self.expression(trigger.condition.as_mut(), Row::None, BOOL)?;
        }
        Ok(has_gained.then_some(view))
    }

    fn domain(&self) -> Result<Option<UserType>> {
        let Some(present) = self.after.user_type(self.oid) else { return Ok(None) };
        let mut user_type = UserType::clone(present);
        let TypeDefinition::Domain(domain) = &mut user_type.definition else { return Ok(None) };
        let base = domain.base.data_type;
        let mut has_gained = self.expression(domain.default.as_mut(), Row::None, base)?;
        for check in &mut domain.checks {
            has_gained |= self.expression(Some(&mut check.expression), Row::Value(base), BOOL)?;
        }
        Ok(has_gained.then_some(user_type))
    }

    /// The search path of its definition is not known, and that of this session must not decide what another role's routine does.
    /// So its names are looked up in its own schema and in those of the objects that it is known to use.
    fn routine(&self) -> Option<Routine> {
        let catalog = self.before.catalog;
        let old = self.after.routine(self.oid)?;
        let used = old.uses.iter().copied().chain(old.parameters.iter().filter_map(|it| it.declared.dependency()));
        let schemas = used.filter_map(|oid| catalog.schema_and_name(oid)).map(|(schema, _)| schema);
        let name = |id: SchemaId| catalog.schema(id).map(|schema| schema.name.clone());
        let path = Vec::from_iter([old.schema].into_iter().chain(schemas).filter_map(name));
        let context = BindContext { search_path: &path, actor: Actor::administrator(""), ..*self.before };
        let accepted = |mut meanings: Meanings| {
            // Dates and times go on meaning what they mean to the caller.
            meanings.literals.retain(|literal| catalog.labels(literal.type_oid).is_some());
            let is_known = meanings.relations.iter().chain(&meanings.routines).all(|it| old.uses.contains(&it.oid));
            (is_known && self.entries(&meanings) > 0 && !self.has_lost(&meanings)).then_some(meanings)
        };
        let mut routine = Routine::clone(old);
        for parameter in &mut routine.parameters {
            if let Some(default) = parameter.default.as_mut().filter(|it| it.is_plain())
                && let Ok(stored) = store_default(default.text(), parameter.declared.data_type, &context)
                && let Some(meanings) = accepted(stored.meanings().clone())
            {
                *default = StoredSql::new(stored.text(), meanings);
            }
        }
        if has_unbound_body(old)
            && let (Ok(statements), Some(types)) = (body::statements(old), body::input_types(old))
            && let Some(meanings) = record_body(&statements, &types, &context).ok().flatten().and_then(accepted)
        {
            routine = routine.with_meanings(meanings);
        }
        (routine != **old).then_some(routine)
    }

    fn expression(&self, stored: Option<&mut StoredSql>, row: Row<'_>, to: DataType) -> Result<bool> {
        let Some(stored) = stored.filter(|it| !it.meanings().is_complete) else { return Ok(false) };
        let can_gain = !stored.is_plain() || to.kind.user_oid().is_some() || !matches!(row, Row::None);
        if !can_gain || !self.before.catalog.expressions_of(self.oid).contains(&&*stored) {
            return Ok(false);
        }
        let new = completed_expression(stored, row, to, self.before);
        self.adopt(stored, new)
    }

    /// Takes a new record if it has more about the changed types. A text that could not be bound before must not prevent the change.
    fn adopt(&self, stored: &mut StoredSql, new: Result<StoredSql>) -> Result<bool> {
        let Some(new) = new.ok().filter(|new| self.entries(new.meanings()) > self.entries(stored.meanings())) else {
            return Ok(false);
        };
        if self.has_lost(new.meanings()) {
            let name = self.after.schema_and_name(self.oid).map_or("", |(_, name)| name);
            let message = format!("cannot drop or retype a column that \"{name}\" reads through a row type");
            return Err(Error::new(SqlState::DEPENDENT_OBJECTS_STILL_EXIST, message)
                .with_hint("Drop the view, constraint, default, index or trigger first."));
        }
        *stored = new;
        Ok(true)
    }

    /// How many entries of a record concern the changed types.
    fn entries(&self, meanings: &Meanings) -> usize {
        let columns = meanings.columns.iter().map(|(oid, _)| *oid);
        let used = meanings.uses.iter().filter(|used| used.column.is_some()).map(|used| used.oid);
        let labels = meanings.literals.iter().map(|literal| literal.type_oid);
        columns.chain(used).chain(labels).filter(|oid| self.changed.contains(oid)).count()
    }

    /// Whether the statement has dropped or retyped a column that a text reads.
    fn has_lost(&self, meanings: &Meanings) -> bool {
        let field = |catalog: &Catalog, used: Address| {
            let fields = catalog.composite_fields(used.oid)?;
            fields.get(usize::from(used.column?.0)).map(|it: &RowField| (it.dropped, it.data_type.oid()))
        };
        meanings.uses.iter().any(|used| field(self.before.catalog, *used) != field(self.after, *used))
    }
}
