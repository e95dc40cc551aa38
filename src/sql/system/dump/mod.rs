//! The steps of `distdb dump`, which the function `distdb_dump(rows, owners)` returns: the statements that recreate a database,
//! in the order of their dependencies, and the queries that read its rows. They are made from one version of the catalog.

mod access;
mod objects;
mod order;
mod rows;
mod tables;

use self::order::{Item, Key, Phase};
use super::{Viewer, definitions::literal, publications};
use crate::{
    base::{
        dump_step::{ADD_SIBLING, Action, BEGIN_SIBLINGS, Step},
        fiber,
        ids::{RoleId, TableId},
        text::Style,
    },
    catalog::{Address, Database, Node, Object, Privileges, Schema},
    error::{Error, Result},
    sql::{
        expr::{Context, SessionFacts},
        names::quote,
    },
};
use std::collections::BTreeSet;

/// What a dump has besides definitions.
#[derive(Clone, Copy)]
pub struct Contents {
    /// Also the values of sequences.
    pub rows: bool,
    /// Also privileges.
    pub owners: bool,
}

/// A dump whose items are being collected.
struct Dump<'a> {
    /// It has no search path, so it qualifies all names.
    viewer: &'a Viewer<'a>,
    /// The session that asks.
    session: &'a SessionFacts,
    contents: Contents,
    items: Vec<Item>,
    /// Those that the items name.
    roles: BTreeSet<RoleId>,
}

/// The steps for the session's database. Fails with 42501 unless the session may read all its tables.
pub fn steps(context: &Context, contents: Contents) -> Result<Vec<Step>> {
    let Viewer { catalog, database, .. } = Viewer::of(context);
    let style = Style { types: catalog.types(), ..Style::default() };
    let facts = SessionFacts {
        style,
        role: Some(RoleId::ADMINISTRATOR),
        catalog: context.session.catalog.clone(),
        database_id: database,
        ..SessionFacts::default()
    };
    let neutral = Context::of(facts.into());
    let viewer = &Viewer::new(catalog, database, &neutral);
    let dump = &mut Dump { viewer, session: &context.session, contents, items: Vec::new(), roles: BTreeSet::new() };
    dump.add(Phase::Start, &[], set_time_zone(dump.time_zone()));
    if let Some(found) = catalog.database_by_id(database).filter(|it| !it.is_as_on_new_servers()) {
        dump.warn(format!("restore it into a database that was created with {}", creation_options(found)));
    }
    if catalog.keyspaces().any(|keyspace| keyspace.replication.leader_zone.is_some()) {
        dump.add(Phase::Start, &[], "SET distdb.check_zones = off".into());
    }
    if dump.contents.rows && viewer.tables().any(|table| table.is_multi()) {
        dump.add(Phase::Start, &[], "SET distdb.check_merge_limits = off".into());
    }
    if catalog.resolve_schema(database, "public").is_none() {
        dump.add(Phase::Schemas, &[], "DROP SCHEMA IF EXISTS public".into());
    }
    let mut members = BTreeSet::new();
    for schema in catalog.schemas(database).filter(|schema| !catalog.is_temporary(schema.id)) {
        add_schema(dump, schema);
        members.extend(catalog.members_of(schema.id));
        members.extend(catalog.records_table().filter(|table| table.schema == schema.id).map(|table| table.id.0));
    }
    members.into_iter().try_for_each(|oid| add_member(dump, oid))?;
    for found in publications::all(viewer) {
        let target = format!("PUBLICATION {}", quote(&found.name));
        dump.create(Phase::Database, found.oid, publications::definition(viewer, found)?);
        access::owner(dump, Object::Publication(found.oid), &target);
        dump.comment(Address::of(found.oid), &target);
    }
    access::database(dump);
    order::sorted(std::mem::take(&mut dump.items), catalog)
}

/// The options of CREATE DATABASE that a script cannot set, since it runs in a database that exists.
fn creation_options(database: &Database) -> String {
    let (defaults, locale) = (database.preset().name(), database.shown_locale());
    let (provider, collate, ctype) = (locale.provider.name(), literal(&locale.collate), literal(&locale.ctype));
    let own = locale.name.map(|name| format!(" LOCALE_PROVIDER {provider} LOCALE {}", literal(&name)));
    format!("DEFAULTS {defaults} LC_COLLATE {collate} LC_CTYPE {ctype}{}", own.unwrap_or_default())
}

fn add_schema(dump: &mut Dump<'_>, schema: &Schema) {
    let (catalog, name, object) = (dump.viewer.catalog, quote(&schema.name), Object::Schema(schema.id));
    let may_exist = matches!(schema.name.as_str(), "public" | "kv" | "system");
    if !catalog.is_built_in_schema(schema.id) {
        let condition = if may_exist { "IF NOT EXISTS " } else { "" };
        // The oid tells schemas apart that have swapped their names.
        let (statement, query) = (format!("CREATE SCHEMA {condition}{name}"), format!("-- {}", schema.id.0));
        dump.add_steps(Phase::Schemas, &[], vec![Step { action: Action::PrintChecked, statement, query }]);
    }
    let target = format!("SCHEMA {name}");
    if !may_exist || catalog.owner(object) != RoleId::ADMINISTRATOR {
        access::owner(dump, object, &target);
    }
    access::privileges(dump, object, &target);
    dump.comment(Address::of(schema.id.0), &target);
}

fn add_member(dump: &mut Dump<'_>, oid: u32) -> Result<()> {
    let catalog = dump.viewer.catalog;
    if let Some(table) = catalog.table(TableId(oid)) {
        if catalog.is_divergent_ops(table) {
            dump.warn("system.divergent_ops is left out".into());
            return Ok(());
        }
        // Range bounds are values of the table, so even its definition needs this.
        let allowed = catalog.require_on_table(dump.session.current_role(), table.id, Privileges::SELECT);
        allowed.map_err(|error| error.with_hint("Dump as a superuser, or as a member of pg_read_all_data."))?;
        let sees_all = catalog.require_all_rows(dump.session.current_role(), table);
        sees_all.map_err(|error| error.with_hint("Dump as a superuser, or as a role with BYPASSRLS."))?;
        tables::table(dump, table)?;
    } else if let Some(view) = catalog.view(oid) {
        objects::view(dump, view)?;
    } else if let Some(sequence) = catalog.sequence(oid) {
        objects::sequence(dump, sequence);
    } else if let Some(routine) = catalog.routine(oid) {
        objects::routine(dump, routine);
    } else if let Some(found) = catalog.user_type(oid) {
        objects::user_type(dump, found)?;
    } else if let Some(collation) = catalog.collation(oid) {
        objects::collation(dump, collation);
    } else if let Some(extension) = catalog.extension(oid) {
        objects::extension(dump, extension);
    } else if let Some(found) = catalog.search_object(oid) {
        objects::search_object(dump, found);
    } else {
        return Err(Error::internal(format!("object {oid} is of a kind that cannot be dumped")));
    }
    Ok(())
}

impl<'a> Dump<'a> {
    /// Adds a statement that follows the creation of some objects.
    fn add(&mut self, phase: Phase, after: &[u32], statement: String) -> &mut Item {
        self.add_steps(phase, after, vec![Step::print(statement)])
    }

    fn add_steps(&mut self, phase: Phase, after: &[u32], steps: Vec<Step>) -> &mut Item {
        fiber::charge(2000);
        let (needs, place) = (after.iter().copied().map(Key::Created).collect(), self.items.len());
        self.items.push(Item { phase, provides: None, needs, steps, search_path: Vec::new(), placeholder: None });
        &mut self.items[place]
    }

    /// Adds the statement that creates an object, or an index, constraint or trigger.
    fn create(&mut self, phase: Phase, oid: u32, statement: String) -> &mut Item {
        let item = self.add(phase, &self.needs_of(oid), statement);
        item.provides = Some(Key::Created(oid));
        item
    }

    /// What an object and its columns need, apart from their defaults.
    fn needs_of(&self, oid: u32) -> Vec<u32> {
        let holder = self.viewer.catalog.holder_of(oid);
        let edges = self.viewer.catalog.edges_of(holder.unwrap_or(oid)).into_iter();
        let own = edges.filter(|edge| matches!(edge.from, Node::Object(from) | Node::Column(from, _) if from == oid));
        own.map(|edge| edge.on.oid).filter(|on| *on != oid).chain(holder).collect()
    }

    /// Adds steps that may call routines. Quoted bodies find their names through the search path, so these get the session's.
    fn evaluate(&mut self, phase: Phase, after: &[u32], steps: Vec<Step>) -> &mut Item {
        let search_path = self.session.search_path.to_vec();
        let item = self.add_steps(phase, after, steps);
        item.search_path = search_path;
        item
    }

    fn comment(&mut self, on: Address, target: &str) {
        if let Some(text) = self.viewer.catalog.comment(on) {
            self.add(Phase::Comments, &[on.oid], format!("COMMENT ON {target} IS {}", literal(text)));
        }
    }

    fn warn(&mut self, text: String) {
        self.add_steps(Phase::Start, &[], vec![Step { action: Action::Warn, ..Step::print(text) }]);
    }

    fn time_zone(&self) -> &'a str {
        self.session.settings.get("timezone").map_or("UTC", String::as_str)
    }
}

fn set_time_zone(zone: &str) -> String {
    format!("SET timezone = {}", literal(zone))
}

/// A DO statement with these PL/pgSQL statements.
fn block(body: &str) -> String {
    let mut tag = "$do".to_owned();
    while body.contains(&tag) {
        tag.push('x');
    }
    format!("DO {tag}$ BEGIN {body}; END {tag}$")
}

/// Texts as the values of SET.
fn setting_list(values: &[String]) -> String {
    if values.is_empty() { literal("") } else { Vec::from_iter(values.iter().map(|it| literal(it))).join(", ") }
}
