//! The items for tables and materialized views, with their columns, indexes, constraints and triggers.

use super::{
    Dump, Step, access, block,
    objects::{collated_type, view_parts},
    order::{Key, Phase},
    rows, set_time_zone,
};
use crate::{
    base::{
        ids::{ColumnId, IndexId, RoleId},
        types::TypeKind,
    },
    catalog::{Address, Index, Object, RECORDS_COLUMNS, Relation, Table, TriggerFiring, expiry, publication},
    error::{Error, Result},
    sql::{
        names::quote,
        system::{
            Viewer,
            class::{self, Attribute, Class},
            constraints::{self, Constraint, Kind},
            definitions::{self, literal},
            policies, publications, show, statistics_objects,
        },
    },
};

pub fn table(dump: &mut Dump<'_>, table: &Table) -> Result<()> {
    let (viewer, oid, class) = (dump.viewer, table.id.0, Class::of_table(table));
    let (catalog, name, object) =
        (viewer.catalog, viewer.qualified(table.schema, &table.name), Object::Table(table.id));
    let keyspace = catalog.keyspace(table.keyspace).ok_or_else(|| Error::internal("a table has no keyspace"))?;
    let mut restored = std::borrow::Cow::Borrowed(table);
    if table.expiry.is_some() && dump.contents.rows {
        expiry::pause(restored.to_mut());
        dump.warn(format!("the rows of {name} will expire only after ALTER TABLE {name} RESET (ttl_paused)"));
    }
    let placement = show::placement(catalog, &restored, keyspace);
    if let Some(view) = catalog.materialized_view(table.id) {
        let (target, (columns, query)) = (format!("MATERIALIZED VIEW {name}"), view_parts(viewer, view)?);
        dump.create(Phase::Relations, oid, format!("CREATE {target}{columns}{placement} AS\n{query}\n  WITH NO DATA"));
        dump.comment(Address::of(oid), &target);
        rows::refresh(dump, oid, view.is_populated.then_some(name.as_str()));
    } else {
        let kind = if table.unlogged { "UNLOGGED TABLE" } else { "TABLE" };
        create(dump, table, &name, format!("CREATE {kind} {name} ({}\n){placement}", elements(viewer, table)?));
        dump.comment(Address::of(oid), &format!("TABLE {name}"));
        rows::of_table(dump, table, &name);
    }
    if !table.is_auto && keyspace.partitioner().is_ordered() && show::bound_literals(table, keyspace).contains(&None) {
        dump.warn(format!("the bounds of {name} that are not a value of its first key column are left out"));
    }
    if table.salting().is_some() {
        dump.warn(format!("the hot keys of {name} will not be salted"));
    }
    if !catalog.is_built_in(table) || catalog.owner(object) != RoleId::ADMINISTRATOR {
        access::owner(dump, object, &format!("TABLE {name}"));
    }
    access::privileges(dump, object, &format!("TABLE {name}"));
    column_details(dump, &class, &name)?;
    class::indexes(table).try_for_each(|(_, it)| index(dump, table, &it, &name))?;
    constraints::of_table(table).iter().try_for_each(|it| constraint(dump, it, &name))?;
    for it in &table.recorded.statistics {
        let target = format!("STATISTICS {}", viewer.qualified(it.schema, &it.name));
        let item = dump.create(Phase::Indexes, it.oid, statistics_objects::definition(viewer, table, it)?);
        item.steps.extend(it.target.map(|number| Step::print(format!("ALTER {target} SET STATISTICS {number}"))));
        dump.comment(Address::of(it.oid), &target);
    }
    if let Some(statement) = publications::identity_statement(table, &name) {
        dump.add(Phase::Indexes, &[oid, publication::identity_index(table).unwrap_or(oid)], statement);
    }
    if table.foreign_keys_disabled {
        dump.add(Phase::Triggers, &[oid], format!("ALTER TABLE {name} DISABLE TRIGGER ALL"));
    }
    triggers(dump, &class, &name)?;
    row_security(dump, table, &name)
}

/// It follows the rows, which COPY could not load under it. Policies keep their roles also in a dump without owners.
fn row_security(dump: &mut Dump<'_>, table: &Table, name: &str) -> Result<()> {
    for policy in &table.row_security.policies {
        let (own, kind) = (quote(&policy.name), if policy.is_permissive { "" } else { " AS RESTRICTIVE" });
        let roles = Vec::from_iter(policy.roles.iter().map(|role| access::role(dump, *role))).join(", ");
        let mut statement = format!("CREATE POLICY {own} ON {name}{kind} FOR {} TO {roles}", policy.command.name());
        for (clause, stored) in [("USING", &policy.using), ("WITH CHECK", &policy.check)] {
            if let Some(stored) = stored {
                statement += &format!(" {clause} ({})", policies::condition(dump.viewer, table, stored, false)?);
            }
        }
        dump.create(Phase::Triggers, policy.oid, statement);
        dump.comment(Address::of(policy.oid), &format!("POLICY {own} ON {name}"));
    }
    for (is_on, action) in [(table.row_security.is_enabled, "ENABLE"), (table.row_security.is_forced, "FORCE")] {
        if is_on {
            dump.add(Phase::Triggers, &[table.id.0], format!("ALTER TABLE {name} {action} ROW LEVEL SECURITY"));
        }
    }
    Ok(())
}

/// Adds CREATE TABLE. The target may have the built-in `kv.records`, which is kept if the source has it too, and else replaced.
fn create(dump: &mut Dump<'_>, table: &Table, name: &str, statement: String) {
    let (catalog, oid) = (dump.viewer.catalog, table.id.0);
    let exists = format!("pg_catalog.to_regclass({}) IS NOT NULL", literal(name));
    let refusal =
        format!("IF EXISTS (SELECT FROM {name}) THEN RAISE 'table % is not empty', {}; END IF", literal(name));
    let is_unchanged = table.namespace_type() == Some(TypeKind::Bytea)
        && table.live_columns().map(|(_, column)| column.not_null).eq([true, true, false])
        && table.live_columns().all(|(_, column)| column.default.is_none());
    if catalog.is_built_in(table) && is_unchanged {
        let schema = quote(dump.viewer.schema_name(table.schema));
        let body = format!("IF NOT {exists} THEN\nCREATE SCHEMA IF NOT EXISTS {schema};\n{statement};\nEND IF");
        let item = dump.create(Phase::Relations, oid, block(&body));
        // A user's table that has displaced the built-in one does so again.
        if let Some(Relation::Table(other)) = catalog.relation(table.schema, "records")
            && other != table.id
        {
            item.needs.insert(Key::Created(other.0));
        }
        return;
    }
    let columns = table.live_columns().map(|(_, column)| column.name.as_str());
    if catalog.is_built_in(table) {
        dump.warn(format!("{name} has changed columns, so it will be an ordinary table in place of the built-in one"));
        let schema = quote(dump.viewer.schema_name(table.schema));
        dump.add(Phase::Schemas, &[], format!("CREATE SCHEMA IF NOT EXISTS {schema}"));
    }
    if name == "kv.records" && columns.take(RECORDS_COLUMNS.len()).eq(RECORDS_COLUMNS) {
        dump.add(Phase::Schemas, &[], block(&format!("IF {exists} THEN\n{refusal};\nDROP TABLE {name};\nEND IF")));
    }
    dump.create(Phase::Relations, oid, statement);
}

/// Whether CREATE TABLE has the expression of a column. A default that names other objects is set later: they may need the table.
fn is_inline(attribute: &Attribute<'_>) -> bool {
    let is_alone = attribute.expression.is_some_and(|it| it.dependencies().next().is_none());
    attribute.is_generated() || attribute.column.is_some() && is_alone
}

/// The columns and the primary key.
fn elements(viewer: &Viewer<'_>, table: &Table) -> Result<String> {
    let (class, mut elements) = (Class::of_table(table), Vec::new());
    for attribute in class.live_attributes() {
        let crdt = attribute.column.and_then(|column| column.crdt).map(|kind| kind.name().to_owned());
        let declared = crdt.unwrap_or_else(|| collated_type(viewer, attribute.declared));
        let not_null = if attribute.column.is_some_and(|column| column.not_null) { " NOT NULL" } else { "" };
        let expression = match definitions::default(viewer, &class, &attribute, false).transpose()? {
            Some(text) if attribute.is_generated() => {
                format!(" GENERATED ALWAYS AS ({text}) {}", attribute.storage_word())
            }
            Some(text) if is_inline(&attribute) => format!(" DEFAULT {text}"),
            _ => String::new(),
        };
        elements.push(format!("\n    {} {declared}{not_null}{expression}", quote(&attribute.name)));
    }
    if let Some(key) = constraints::of_table(table).first().filter(|_| table.primary_key.is_some()) {
        elements.push(format!("\n    CONSTRAINT {} {}", quote(key.name), definitions::constraint(viewer, key, false)?));
    }
    Ok(elements.join(","))
}

/// What the statement that creates a relation does not say about its columns.
pub fn column_details(dump: &mut Dump<'_>, class: &Class<'_>, name: &str) -> Result<()> {
    for attribute in class.live_attributes() {
        let (own, id) = (quote(&attribute.name), ColumnId(attribute.number as u16 - 1));
        let set = format!("ALTER TABLE {name} ALTER COLUMN {own} SET");
        dump.comment(Address::column(class.oid, id), &format!("COLUMN {name}.{own}"));
        if let Some(stored) = attribute.expression.filter(|_| !is_inline(&attribute))
            && let Some(text) = definitions::default(dump.viewer, class, &attribute, false).transpose()?
        {
            let after = Vec::from_iter(stored.dependencies().map(|it| it.on.oid).chain([class.oid]));
            dump.add(Phase::Relations, &after, format!("{set} DEFAULT {text}"));
        }
        let Some(column) = attribute.column else { continue };
        if let Some(identity) = column.identity.filter(|identity| identity.always) {
            dump.add(Phase::Constraints, &[identity.sequence], format!("{set} GENERATED ALWAYS"));
        }
        if !column.options.is_empty() {
            dump.add(Phase::Relations, &[class.oid], format!("{set} ({})", column.options.join(", ")));
        }
        if let Some(target) = column.statistics {
            dump.add(Phase::Relations, &[class.oid], format!("{set} STATISTICS {target}"));
        }
        let storage = match column.storage {
            None => continue,
            Some('p') => "PLAIN",
            Some('e') => "EXTERNAL",
            Some('m') => "MAIN",
            Some(_) => "EXTENDED",
        };
        dump.add(Phase::Relations, &[class.oid], format!("{set} STORAGE {storage}"));
    }
    Ok(())
}

/// An index, or the key that it belongs to. They keep their order, which decides the conflict that a write reports first.
fn index(dump: &mut Dump<'_>, table: &Table, index: &Index, table_name: &str) -> Result<()> {
    let (viewer, own) = (dump.viewer, quote(&index.name));
    let name = viewer.qualified(table.schema, &index.name);
    if !index.state.is_built() {
        dump.warn(format!("index {name} is invalid or still being built, and is left out"));
        return Ok(());
    }
    dump.comment(Address::of(index.oid), &format!("INDEX {name}"));
    if index.id == IndexId::PRIMARY {
        return Ok(());
    }
    if index.constraint && !index.hash {
        let kind = Kind::Key(table, std::borrow::Cow::Borrowed(index));
        let key = Constraint { oid: index.oid, schema: table.schema, name: &index.name, kind };
        let text = definitions::constraint(viewer, &key, false)?;
        let item =
            dump.create(Phase::Indexes, index.oid, format!("ALTER TABLE {table_name} ADD CONSTRAINT {own} {text}"));
        if !index.parameters.is_empty() {
            item.steps.push(Step::print(format!("ALTER INDEX {name} SET ({})", index.parameters.join(", "))));
        }
        return Ok(());
    }
    let time_zone = dump.time_zone();
    let item = dump.create(Phase::Indexes, index.oid, definitions::index(viewer, table, index, false)?);
    if index.constraint {
        item.steps.push(Step::print(format!("ALTER TABLE {table_name} ADD UNIQUE USING INDEX {own}")));
    }
    if let Some(rules) = &index.zone_rules {
        item.search_path.clone_from(&rules.search_path);
        if rules.time_zone != time_zone && !rules.time_zone.is_empty() {
            item.steps.insert(0, Step::print(set_time_zone(&rules.time_zone)));
            item.steps.push(Step::print(set_time_zone(time_zone)));
        }
    }
    Ok(())
}

fn constraint(dump: &mut Dump<'_>, constraint: &Constraint<'_>, table_name: &str) -> Result<()> {
    let (oid, own) = (constraint.oid, quote(constraint.name));
    dump.comment(Address::of(oid), &format!("CONSTRAINT {own} ON {table_name}"));
    let text = definitions::constraint(dump.viewer, constraint, false)?;
    let add = format!("ALTER TABLE {table_name} ADD CONSTRAINT {own} {text}");
    match constraint.kind {
        Kind::Check(_, check) if check.validated && !check.expression.meanings().routines.is_empty() => {
            dump.create(Phase::Constraints, oid, add + " NOT VALID");
            let validate = format!("ALTER TABLE {table_name} VALIDATE CONSTRAINT {own}");
            dump.evaluate(Phase::Constraints, &[oid], vec![Step::print(validate)]);
        }
        Kind::Check(..) | Kind::Foreign(..) => {
            dump.create(Phase::Constraints, oid, add);
        }
        Kind::Key(..) | Kind::Trigger(..) | Kind::Domain(..) => {}
    }
    Ok(())
}

pub fn triggers(dump: &mut Dump<'_>, class: &Class<'_>, name: &str) -> Result<()> {
    for trigger in class.triggers() {
        let (own, statement) = (quote(&trigger.name), definitions::trigger(dump.viewer, class, trigger, false)?);
        dump.create(Phase::Triggers, trigger.oid, statement);
        dump.comment(Address::of(trigger.oid), &format!("TRIGGER {own} ON {name}"));
        let change = match trigger.firing {
            TriggerFiring::Origin => continue,
            TriggerFiring::Replica => "ENABLE REPLICA",
            TriggerFiring::Always => "ENABLE ALWAYS",
            TriggerFiring::Disabled => "DISABLE",
        };
        dump.add(Phase::Triggers, &[trigger.oid], format!("ALTER TABLE {name} {change} TRIGGER {own}"));
    }
    Ok(())
}
