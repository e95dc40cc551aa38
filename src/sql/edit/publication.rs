//! CREATE PUBLICATION and ALTER PUBLICATION.

use super::{CatalogEdit, Editor};
use crate::{
    base::{
        fiber,
        ids::{ColumnId, RoleId, SchemaId},
        sqlstate::SqlState,
        text,
        value::Value,
    },
    catalog::{
        Catalog, Dependency, Object, Privileges, Relation, ReplicationMode, StoredSql, Table, TableKind,
        publication::{self, Actions, ListedSchema, ListedTable, Publication},
        replacement,
    },
    error::{Error, Result},
    sql::{
        bind::stored::{Purpose, Row, store_expression},
        names::quote,
        plan::expressions::{BOOL, any, columns_of, needs_coordinator},
        syntax::{
            name::QualifiedName,
            publication::{DefinePublication, Member, PublicationChange},
        },
        system,
    },
};
use std::sync::Arc;

/// Those of one database. Planning an UPDATE or DELETE looks at all of them.
const PUBLICATIONS_MAX: usize = 1000;
/// The tables and schemas that one publication names. They are one row of the catalog.
const MEMBERS_MAX: usize = 5000;
/// The tables that one warning names.
const NAMED_MAX: usize = 1000;

impl CatalogEdit for DefinePublication {
    fn tag(&self) -> &'static str {
        if matches!(self.change, PublicationChange::Create { .. }) { "CREATE PUBLICATION" } else { "ALTER PUBLICATION" }
    }

    fn apply(&self, edit: &mut Editor<'_>) -> Result<()> {
        let old = self.subject(edit)?;
        let mut new = old.clone();
        set_options(&mut new, &self.options)?;
        match self.change {
            PublicationChange::Create { all_tables } => new.all_tables = all_tables,
            PublicationChange::Set => (new.listed, new.schemas) = Default::default(),
            _ => {}
        }
        for member in &self.members {
            fiber::charge(2_000 + new.listed.len());
            match self.change {
                PublicationChange::Drop => remove(edit, &old, &mut new, member)?,
                _ => self.add(edit, &old, &mut new, member)?,
            }
        }
        if !new.schemas.is_empty() && new.listed.iter().any(|it| !it.columns.is_empty()) {
            let message = format!("cannot use column lists and schemas together in publication \"{}\"", new.name);
            return Err(invalid(message).with_hint("Create a publication for each."));
        }
        check_no_mode_change(&edit.catalog, &old, &new)?;
        report_left_out(edit, &old, &new);
        publication::put(&mut edit.catalog, new);
        if matches!(self.change, PublicationChange::Create { .. }) {
            edit.adopt(Object::Publication(old.oid));
        }
        Ok(())
    }
}

impl DefinePublication {
    /// The publication before the statement, or an empty one.
    fn subject(&self, edit: &mut Editor<'_>) -> Result<Publication> {
        let (database, name) = (edit.session().database, self.name.clone());
        if let PublicationChange::Create { all_tables } = self.change {
            require_new_name(edit, &name)?;
            if all_tables {
                require_superuser(edit, "create FOR ALL TABLES publication")?;
            }
            if publication::of_database(&edit.catalog, database).count() >= PUBLICATIONS_MAX {
                let message = format!("a database can have at most {PUBLICATIONS_MAX} publications");
                return Err(Error::new(SqlState::PROGRAM_LIMIT_EXCEEDED, message).with_hint("Drop one first."));
            }
            let oid = edit.catalog.next_oid();
            return Ok(Publication { oid, database, name, actions: Actions::ALL, ..Publication::default() });
        }
        let Some(found) = publication::named(&edit.catalog, database, &name) else {
            return Err(Error::new(SqlState::UNDEFINED_OBJECT, format!("publication \"{name}\" does not exist")));
        };
        edit.require_owner(Object::Publication(found.oid))?;
        if found.all_tables && !self.members.is_empty() {
            let message = format!("publication \"{name}\" is defined as FOR ALL TABLES");
            return Err(Error::new(SqlState::OBJECT_NOT_IN_PREREQUISITE_STATE, message)
                .with_hint("Create another publication to choose tables."));
        }
        Ok(Publication::clone(found))
    }

    fn add(&self, edit: &mut Editor<'_>, old: &Publication, new: &mut Publication, member: &Member) -> Result<()> {
        if new.listed.len() + new.schemas.len() >= MEMBERS_MAX {
            let message = format!("a publication can name at most {MEMBERS_MAX} tables and schemas");
            return Err(Error::new(SqlState::PROGRAM_LIMIT_EXCEEDED, message).with_hint("Publish whole schemas."));
        }
        let duplicate = |kind: &str, name: &str| {
            let message = format!("{kind} \"{name}\" is already member of publication \"{}\"", old.name);
            Err(Error::new(SqlState::DUPLICATE_OBJECT, message))
        };
        match member {
            Member::Schema(name) => {
                require_superuser(edit, "publish the tables of a schema")?;
                let (schema, name) = find_schema(edit, name.as_deref())?;
                if self.change == PublicationChange::Add && old.covers(&edit.catalog, schema) {
                    return duplicate("schema", &name);
                }
                if !new.covers(&edit.catalog, schema) {
                    new.schemas.push(ListedSchema { oid: edit.catalog.next_oid(), schema });
                }
            }
            Member::Table { name, columns, filter } => {
                let table = publishable_table(edit, name)?;
                if self.change == PublicationChange::Add && old.listing(table.id).is_some() {
                    return duplicate("relation", &table.name);
                }
                let filter = filter.as_deref().map(|text| row_filter(edit, &table, text)).transpose()?;
                let (oid, columns) = (edit.catalog.next_oid(), column_list(&table, columns)?);
                let listed = ListedTable { oid, table: table.id, columns, filter };
                let is_whole = |it: &ListedTable| it.columns.is_empty() && it.filter.is_none();
                match new.listed.binary_search_by_key(&table.id, |it| it.table) {
                    Err(place) => new.listed.insert(place, listed),
                    Ok(place) if is_whole(&listed) && is_whole(&new.listed[place]) => {}
                    Ok(_) => {
                        let message =
                            format!("conflicting or redundant column lists or WHERE clauses for table \"{name}\"");
                        return Err(Error::new(SqlState::DUPLICATE_OBJECT, message).with_hint("Name the table once."));
                    }
                }
            }
        }
        Ok(())
    }
}

fn remove(edit: &Editor<'_>, old: &Publication, new: &mut Publication, member: &Member) -> Result<()> {
    let (was_member, subject) = match member {
        Member::Schema(name) => {
            let (schema, name) = find_schema(edit, name.as_deref())?;
            new.schemas.retain(|it| it.schema != schema);
            (old.covers(&edit.catalog, schema), format!("tables from schema \"{name}\" are"))
        }
        Member::Table { name, columns, filter: None } if columns.is_empty() => {
            let table = edit.table(name)?;
            new.listed.retain(|it| it.table != table.id);
            (old.listing(table.id).is_some(), format!("relation \"{}\" is", table.name))
        }
        Member::Table { .. } => {
            let message = "cannot use a column list or a WHERE clause when removing a table from a publication";
            return Err(Error::new(SqlState::SYNTAX_ERROR, message));
        }
    };
    match was_member {
        true => Ok(()),
        false => Err(Error::new(SqlState::UNDEFINED_OBJECT, format!("{subject} not part of the publication"))),
    }
}

fn invalid(message: String) -> Error {
    Error::new(SqlState::INVALID_PARAMETER_VALUE, message)
}

fn require_superuser(edit: &Editor<'_>, action: &str) -> Result<()> {
    if edit.catalog.roles().is_superuser(edit.role()) {
        return Ok(());
    }
    Err(Error::new(SqlState::INSUFFICIENT_PRIVILEGE, format!("must be superuser to {action}"))
        .with_hint("List your own tables with FOR TABLE."))
}

/// Fails unless the role may give a publication this name.
fn require_new_name(edit: &Editor<'_>, name: &str) -> Result<()> {
    let database = edit.session().database;
    edit.catalog.require(edit.role(), Object::Database(database), Privileges::CREATE)?;
    match publication::named(&edit.catalog, database, name) {
        Some(_) => Err(Error::new(SqlState::DUPLICATE_OBJECT, format!("publication \"{name}\" already exists"))),
        None => Ok(()),
    }
}

/// RENAME TO, for the owner.
pub(super) fn rename(edit: &mut Editor<'_>, oid: u32, name: &str) -> Result<()> {
    require_new_name(edit, name)?;
    edit.catalog.rename_object(oid, SchemaId::default(), name);
    Ok(())
}

/// Fails unless a role that is no superuser may give its publication to `owner`.
pub(in crate::sql) fn check_new_owner(catalog: &Catalog, found: &Publication, owner: RoleId) -> Result<()> {
    if (found.all_tables || !found.schemas.is_empty()) && !catalog.roles().is_superuser(owner) {
        let message = format!("permission denied to change owner of publication \"{}\"", found.name);
        return Err(Error::new(SqlState::INSUFFICIENT_PRIVILEGE, message)
            .with_hint("The owner of a publication of all tables, or of a schema, must be a superuser."));
    }
    catalog.require(owner, Object::Database(found.database), Privileges::CREATE)
}

fn find_schema(edit: &Editor<'_>, name: Option<&str>) -> Result<(SchemaId, String)> {
    let (finder, catalog) = (edit.finder(), &edit.catalog);
    let is_permanent = |name: &&str| finder.schema(name).is_ok_and(|id| !catalog.is_temporary(id));
    let Some(name) = name.or_else(|| finder.session.search_path.iter().map(String::as_str).find(is_permanent)) else {
        return Err(Error::new(SqlState::INVALID_SCHEMA_NAME, "no schema has been selected for CURRENT_SCHEMA"));
    };
    if system::namespace_oid(name).is_some() || catalog.is_temporary(finder.schema(name)?) {
        return Err(invalid(format!("cannot add schema \"{name}\" to publication"))
            .with_detail("System schemas and temporary schemas cannot be published."));
    }
    Ok((finder.schema(name)?, name.to_owned()))
}

fn publishable_table(edit: &Editor<'_>, name: &QualifiedName) -> Result<Arc<Table>> {
    let refused = |state: SqlState, what: &str| {
        Err(Error::new(state, format!("cannot add relation \"{}\" to publication", name.name))
            .with_detail(format!("It is {what}."))
            .with_hint("Only permanent tables with replication = 'raft' can be published."))
    };
    let Relation::Table(id) = edit.existing_relation(name)? else {
        return refused(SqlState::INVALID_PARAMETER_VALUE, "not a table");
    };
    edit.require_owner(Object::Table(id))?;
    let table = edit.table(name)?;
    match publication::obstacle(&edit.catalog, &table) {
        None => Ok(table),
        Some(what) if table.unlogged || table.kind != TableKind::Ordinary => {
            refused(SqlState::INVALID_PARAMETER_VALUE, what)
        }
        Some(what) => refused(SqlState::FEATURE_NOT_SUPPORTED, what),
    }
}

fn column_list(table: &Table, names: &[String]) -> Result<Vec<ColumnId>> {
    let mut ids = Vec::new();
    for name in names {
        let (state, message) = match table.column_by_name(name) {
            None => {
                (SqlState::UNDEFINED_COLUMN, format!("column \"{name}\" of relation \"{}\" does not exist", table.name))
            }
            Some((_, column)) if column.is_virtual => (
                SqlState::INVALID_COLUMN_REFERENCE,
                format!("cannot use virtual generated column \"{name}\" in publication column list"),
            ),
            Some((_, column)) if ids.contains(&column.id) => {
                (SqlState::DUPLICATE_OBJECT, format!("duplicate column \"{name}\" in publication column list"))
            }
            Some((_, column)) => {
                ids.push(column.id);
                continue;
            }
        };
        return Err(Error::new(state, message));
    }
    ids.sort_unstable();
    Ok(ids)
}

/// A stream evaluates a filter later and without a session, so it may depend on nothing but the columns that it names.
fn row_filter(edit: &Editor<'_>, table: &Table, text: &str) -> Result<StoredSql> {
    let refused = || {
        Error::new(SqlState::FEATURE_NOT_SUPPORTED, "invalid publication WHERE expression")
            .with_hint("Use only columns, constants, built-in types and immutable built-in functions.")
    };
    let stored = store_expression(text, Purpose::RowFilter, Row::Table(table), None, &edit.bind());
    let (sql, bound) =
        stored.map_err(|error| if error.state() == SqlState::INVALID_OBJECT_DEFINITION { refused() } else { error })?;
    let is_plain = sql.dependencies().all(|used| used.on.oid == table.id.0)
        && !needs_coordinator(&bound)
        && !any(&bound, &|part| Dependency::on_type(part.data_type()).is_some())
        && columns_of(&bound).len() == sql.row_columns().count();
    if is_plain { Ok(sql) } else { Err(refused()) }
}

fn set_options(publication: &mut Publication, options: &[(String, Option<String>)]) -> Result<()> {
    for (place, (name, value)) in options.iter().enumerate() {
        if options[..place].iter().any(|(earlier, _)| earlier == name) {
            return Err(Error::new(SqlState::SYNTAX_ERROR, "conflicting or redundant options"));
        }
        let value = value.as_deref().unwrap_or("true").to_ascii_lowercase();
        let wrong = |hint: &'static str| {
            let message = format!("invalid value for publication parameter \"{name}\": \"{value}\"");
            Error::new(SqlState::SYNTAX_ERROR, message).with_hint(hint)
        };
        match (name.as_str(), value.as_str()) {
            ("publish", list) => {
                publication.actions =
                    actions(list).ok_or_else(|| wrong("List any of insert, update, delete and truncate."))?;
            }
            ("publish_via_partition_root", truth) => {
                let truth = text::parse(truth, BOOL).map_err(|_| wrong("Valid values are true and false."))?;
                publication.via_partition_root = matches!(truth, Value::Bool(true));
            }
            ("publish_generated_columns", "none" | "stored") => publication.has_generated_columns = value == "stored",
            ("publish_generated_columns", _) => return Err(wrong("Valid values are none and stored.")),
            _ => {
                return Err(Error::new(
                    SqlState::SYNTAX_ERROR,
                    format!("unrecognized publication parameter: \"{name}\""),
                )
                .with_hint("Publications take publish, publish_generated_columns and publish_via_partition_root."));
            }
        }
    }
    Ok(())
}

fn actions(list: &str) -> Option<Actions> {
    let mut actions = Actions::default();
    for word in list.trim().split_terminator(',') {
        match word.trim() {
            "insert" => actions.insert = true,
            "update" => actions.update = true,
            "delete" => actions.delete = true,
            "truncate" => actions.truncate = true,
            _ => return None,
        }
    }
    Some(actions)
}

/// Fails if a job is taking a newly published table out of Raft. A job that starts meanwhile gives up before its switch.
fn check_no_mode_change(catalog: &Catalog, old: &Publication, new: &Publication) -> Result<()> {
    let is_raft =
        |table: &Table| catalog.keyspace(table.keyspace).is_some_and(|it| it.replication.mode == ReplicationMode::Raft);
    let mut leaving =
        replacement::pending(catalog).filter(|it| !is_raft(it.hidden)).filter_map(|it| catalog.table(it.change.table));
    let Some(table) = leaving.find(|table| new.includes(catalog, table) && !old.includes(catalog, table)) else {
        return Ok(());
    };
    Err(Error::new(SqlState::OBJECT_IN_USE, format!("table \"{}\" is changing its replication mode", table.name))
        .with_hint("Wait until SHOW JOBS no longer lists the job, or cancel it."))
}

fn report_left_out(edit: &mut Editor<'_>, old: &Publication, new: &Publication) {
    let catalog = &edit.catalog;
    let is_added = |schema: &SchemaId| new.covers(catalog, *schema) && !old.covers(catalog, *schema);
    let schemas = catalog.schemas(new.database).map(|schema| schema.id).filter(is_added);
    let tables = schemas.flat_map(|schema| catalog.tables_of(schema)).filter_map(|id| catalog.table(id));
    edit.effects.warnings.extend(left_out(catalog, new, tables.filter(|table| catalog.is_user_table(table))));
    // It exists whether or not it is used, so it gets no warning.
    let records = left_out(catalog, new, catalog.records_table().into_iter().filter(|table| is_added(&table.schema)));
    edit.effects.notices.extend(records.map(|it| Error::new(SqlState::SUCCESSFUL_COMPLETION, it.message())));
}

/// The warning about those of the tables that are in a publication's schemas, but cannot be published.
pub fn left_out<'t>(
    catalog: &Catalog,
    found: &Publication,
    tables: impl Iterator<Item = &'t Arc<Table>>,
) -> Option<Error> {
    let covered = tables.filter(|table| table.kind == TableKind::Ordinary && found.covers(catalog, table.schema));
    let mut names = covered.filter_map(|table| {
        let (what, schema) = (publication::obstacle(catalog, table)?, catalog.schema(table.schema)?);
        Some(format!("{}.{} ({what})", quote(&schema.name), quote(&table.name)))
    });
    let mut named = Vec::from_iter(names.by_ref().take(NAMED_MAX));
    named.extend(Some(names.count()).filter(|more| *more > 0).map(|more| format!("and {more} more")));
    (!named.is_empty()).then(|| {
        Error::new(SqlState::WARNING, format!("publication \"{}\" leaves out {}", found.name, named.join(", ")))
            .with_hint("Only logged tables with replication = 'raft' are published.")
    })
}
