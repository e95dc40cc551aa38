//! CREATE TRIGGER.

use crate::{
    base::{
        ids::{ColumnId, KeyspaceId, StorageId, TableId},
        sqlstate::SqlState,
        types::{DataType, TypeKind},
    },
    catalog::{
        Column, Object, Privileges, Relation, StoredSql, Table, View,
        trigger::{Trigger, TriggerEvent, TriggerTiming},
    },
    error::{Error, Result},
    sql::{
        bind::stored::{Purpose, Row, store_expression},
        edit::{CatalogEdit, Editor},
        expr::functions::{full_text, redundant_updates},
        plan::expressions,
        syntax::routine::CreateTrigger,
    },
};

impl CatalogEdit for CreateTrigger {
    fn tag(&self) -> &'static str {
        "CREATE TRIGGER"
    }

    fn apply(&self, edit: &mut Editor<'_>) -> Result<()> {
        let relation = edit.existing_relation(&self.relation)?;
        if let Relation::View(oid) = relation
            && let Some(view) = edit.catalog.view(oid).cloned()
        {
            edit.catalog.require(edit.role(), Object::View(oid), Privileges::TRIGGER)?;
            let mut draft = draft_table(&view);
            self.check_for_view()?;
            self.add(edit, &mut draft)?;
            edit.catalog.put_view(View { triggers: draft.triggers, ..View::clone(&view) });
            return Ok(());
        }
        let mut table = Table::clone(&*edit.table(&self.relation)?);
        edit.catalog.require(edit.role(), Object::Table(table.id), Privileges::TRIGGER)?;
        if edit.catalog.materialized_view(table.id).is_some() {
            return Err(self.misplaced("a materialized view", "Materialized views cannot have triggers."));
        }
        if self.trigger.timing == TriggerTiming::InsteadOf {
            return Err(self.misplaced("a table", "Tables cannot have INSTEAD OF triggers."));
        }
        if table.is_multi() {
            return Err(Error::new(SqlState::FEATURE_NOT_SUPPORTED, "a multi-leader table cannot have triggers")
                .with_detail(
                    "Its writes are not part of a transaction, and arrive from other nodes without a session.",
                ));
        }
        if edit.catalog.is_namespace(&table) {
            return Err(Error::unsupported(format_args!("a trigger on key-value table \"{}\"", table.name))
                .with_detail("The key-value calls write its rows without evaluating SQL.")
                .with_hint("Use a table outside the schema kv."));
        }
        self.add(edit, &mut table)?;
        edit.catalog.put_table(table);
        Ok(())
    }
}

impl CreateTrigger {
    fn misplaced(&self, kind: &str, detail: &str) -> Error {
        Error::new(SqlState::WRONG_OBJECT_TYPE, format!("\"{}\" is {kind}", self.relation.name)).with_detail(detail)
    }

    fn check_for_view(&self) -> Result<()> {
        let Trigger { timing, for_each_row, events, .. } = &self.trigger;
        let refusal = |message: &str| Err(Error::new(SqlState::FEATURE_NOT_SUPPORTED, message));
        match (*timing == TriggerTiming::InsteadOf, *for_each_row) {
            _ if self.trigger.old_table.is_some() || self.trigger.new_table.is_some() => {
                Err(self.misplaced("a view", "Triggers on views cannot have transition tables."))
            }
            _ if events.contains(&TriggerEvent::Truncate) => {
                Err(self.misplaced("a view", "Views cannot have TRUNCATE triggers."))
            }
            (false, true) => Err(self.misplaced("a view", "Views cannot have row-level BEFORE or AFTER triggers.")),
            (true, false) => refusal("INSTEAD OF triggers must be FOR EACH ROW"),
            (true, _) if self.condition.is_some() => refusal("INSTEAD OF triggers cannot have WHEN conditions"),
            (true, _) if !self.columns.is_empty() => refusal("INSTEAD OF triggers cannot have column lists"),
            _ => Ok(()),
        }
    }

    fn add(&self, edit: &mut Editor<'_>, table: &mut Table) -> Result<()> {
        if self.trigger.for_each_row && self.trigger.events.contains(&TriggerEvent::Truncate) {
            return Err(Error::new(
                SqlState::FEATURE_NOT_SUPPORTED,
                "TRUNCATE FOR EACH ROW triggers are not supported",
            ));
        }
        self.check_transition_tables()?;
        let (function, columns) = (self.function(edit)?, self.columns(table)?);
        let condition = self.condition.as_ref().map(|text| self.stored_condition(edit, table, text)).transpose()?;
        let mut trigger = Trigger { function, columns, condition, ..self.trigger.clone() };
        match table.triggers.binary_search_by(|other| other.name.cmp(&trigger.name)) {
            Ok(place) if self.replaces && !table.triggers[place].is_constraint => {
                trigger.oid = table.triggers[place].oid;
                table.triggers[place] = trigger;
            }
            Ok(_) => {
                let message = format!("trigger \"{}\" for relation \"{}\" already exists", trigger.name, table.name);
                return Err(Error::new(SqlState::DUPLICATE_OBJECT, message));
            }
            Err(place) => {
                table.triggers.insert(place, Trigger { oid: edit.catalog.next_oid_in(table.schema), ..trigger })
            }
        }
        Ok(())
    }

    fn check_transition_tables(&self) -> Result<()> {
        const INVALID: SqlState = SqlState::INVALID_OBJECT_DEFINITION;
        const REFUSED: SqlState = SqlState::FEATURE_NOT_SUPPORTED;
        let Trigger { timing, events, old_table, new_table, .. } = &self.trigger;
        let (state, message) = match events[..] {
            _ if old_table.is_none() && new_table.is_none() => return Ok(()),
            _ if *timing != TriggerTiming::After => (INVALID, "only an AFTER trigger can have transition tables"),
            [TriggerEvent::Truncate] => (REFUSED, "a TRUNCATE trigger cannot have transition tables"),
            [_, _, ..] => (REFUSED, "a trigger with transition tables can have only one event"),
            _ if !self.columns.is_empty() => (REFUSED, "a trigger with transition tables cannot have a column list"),
            [TriggerEvent::Insert] if old_table.is_some() => (INVALID, "OLD TABLE needs a DELETE or UPDATE trigger"),
            [TriggerEvent::Delete] if new_table.is_some() => (INVALID, "NEW TABLE needs an INSERT or UPDATE trigger"),
            _ if old_table == new_table => (INVALID, "OLD TABLE and NEW TABLE cannot have the same name"),
            _ => return Ok(()),
        };
        Err(Error::new(state, message))
    }

    fn function(&self, edit: &Editor<'_>) -> Result<u32> {
        let name = &self.function;
        if let Some((oid, _)) = full_text::trigger::FUNCTIONS.into_iter().find(|(_, known)| *known == name.name)
            && name.schema.as_deref().is_none_or(|schema| schema == "pg_catalog")
        {
            return full_text::trigger::check(&self.trigger).map(|()| oid);
        }
        let mut named =
            edit.schemas_for(name)?.into_iter().flat_map(|schema| edit.catalog.routines_named(schema, &name.name));
        let Some(function) = named.find(|routine| routine.inputs().next().is_none()) else {
            // Applications have had to define it themselves, and keep theirs.
            if name.name == redundant_updates::NAME && name.schema.as_deref().is_none_or(|it| it == "pg_catalog") {
                return redundant_updates::check(&self.trigger).map(|()| redundant_updates::OID);
            }
            return Err(Error::new(SqlState::UNDEFINED_FUNCTION, format!("function {name}() does not exist")));
        };
        edit.catalog.require(edit.role(), Object::Routine(function.oid), Privileges::EXECUTE)?;
        if function.result.data_type.kind != TypeKind::Trigger {
            let message = format!("function {name} must return type trigger");
            return Err(Error::new(SqlState::INVALID_OBJECT_DEFINITION, message));
        }
        Ok(function.oid)
    }

    fn columns(&self, table: &Table) -> Result<Vec<ColumnId>> {
        let mut ids = Vec::with_capacity(self.columns.len());
        for name in &self.columns {
            let Some((_, column)) = table.column_by_name(name) else {
                let message = format!("column \"{name}\" of relation \"{}\" does not exist", table.name);
                return Err(Error::new(SqlState::UNDEFINED_COLUMN, message));
            };
            if ids.contains(&column.id) {
                return Err(Error::new(
                    SqlState::DUPLICATE_COLUMN,
                    format!("column \"{name}\" specified more than once"),
                ));
            }
            ids.push(column.id);
        }
        Ok(ids)
    }

    fn stored_condition(&self, edit: &Editor<'_>, table: &Table, text: &str) -> Result<StoredSql> {
        let (boolean, width) = (Some(DataType::of(TypeKind::Bool)), table.columns.len());
        let (stored, bound) = store_expression(text, Purpose::TriggerWhen, Row::OldNew(table), boolean, &edit.bind())?;
        let Trigger { timing, for_each_row, events, .. } = &self.trigger;
        for position in expressions::columns_of(&bound) {
            let is_generated = table.columns[position % width].generated.is_some();
            let refusal = match position < width {
                _ if !for_each_row => "statement trigger's WHEN condition cannot reference column values",
                true if events.contains(&TriggerEvent::Insert) => {
                    "INSERT trigger's WHEN condition cannot reference OLD values"
                }
                false if events.contains(&TriggerEvent::Delete) => {
                    "DELETE trigger's WHEN condition cannot reference NEW values"
                }
                false if is_generated && *timing == TriggerTiming::Before => {
                    "BEFORE trigger's WHEN condition cannot reference NEW generated columns"
                }
                _ => continue,
            };
            return Err(Error::new(SqlState::INVALID_OBJECT_DEFINITION, refusal));
        }
        Ok(stored)
    }
}

/// A table with the name, columns and triggers of a view.
fn draft_table(view: &View) -> Table {
    let columns =
        view.columns.iter().zip(0..).map(|(column, id)| Column::new(ColumnId(id), &column.name, column.data_type));
    let empty = Table::new(TableId(view.oid), view.schema, &view.name, KeyspaceId(0), StorageId(0));
    Table { columns: columns.collect(), triggers: view.triggers.clone(), ..empty }
}
