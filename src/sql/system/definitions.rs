//! The SQL that defines indexes, constraints, triggers, views and stored expressions, as the `pg_get_*def` functions print it.

use super::{
    Viewer,
    class::{self, Attribute, Class, Source},
    constraints::{self, Constraint, Kind},
    describe, policies, routines,
};
use crate::{
    base::{
        ids::{ColumnId, DatabaseId},
        text::Style,
        types::{DataType, TypeKind},
    },
    catalog::{
        Catalog, Deferral, ForeignKey, Index, ReferentialAction, StoredSql, Table, Trigger, TypeDefinition, View,
    },
    error::Result,
    sql::{
        BindContext,
        access::Actor,
        bind::{stored::Row, view_target},
        deparse,
        expr::{Context, SessionFacts},
        names::{index_expression, quote},
        plan::statistics::Unknown,
    },
};
use std::fmt;

const BOOL: Option<DataType> = Some(DataType::of(TypeKind::Bool));

/// Where an expression is stored. This stands in the columns that hold a `pg_node_tree` in PostgreSQL, so that only
/// `pg_get_expr` pays for printing it.
#[derive(Clone, Copy)]
pub enum StoredAt {
    /// A relation, and the number of its column.
    Default(u32, usize),
    DomainDefault(u32),
    Check(u32),
    IndexKeys(u32),
    Predicate(u32),
    /// WHEN of a trigger.
    Condition(u32),
    /// The defaults of a routine's parameters.
    Arguments(u32),
    /// The query of a view.
    Query(u32),
    /// The conditions of a policy.
    PolicyUsing(u32),
    PolicyCheck(u32),
    /// WHERE of a table in a publication.
    RowFilter(u32),
}

const RULE_START: &str = "({QUERY ";

impl fmt::Display for StoredAt {
    fn fmt(&self, f: &mut fmt::Formatter<'_>) -> fmt::Result {
        match self {
            StoredAt::Default(oid, number) => write!(f, "{{DEFAULT {oid} {number}}}"),
            StoredAt::DomainDefault(oid) => write!(f, "{{DOMAINDEFAULT {oid}}}"),
            StoredAt::Check(oid) => write!(f, "{{CHECK {oid}}}"),
            StoredAt::IndexKeys(oid) => write!(f, "{{INDEXKEYS {oid}}}"),
            StoredAt::Predicate(oid) => write!(f, "{{PREDICATE {oid}}}"),
            StoredAt::Condition(oid) => write!(f, "{{CONDITION {oid}}}"),
            StoredAt::Arguments(oid) => write!(f, "{{ARGUMENTS {oid}}}"),
            StoredAt::PolicyUsing(oid) => write!(f, "{{POLICYUSING {oid}}}"),
            StoredAt::PolicyCheck(oid) => write!(f, "{{POLICYCHECK {oid}}}"),
            StoredAt::RowFilter(oid) => write!(f, "{{ROWFILTER {oid}}}"),
            StoredAt::Query(oid) => write!(f, "{{QUERY {oid}}}"),
        }
    }
}

impl StoredAt {
    pub fn parse(text: &str) -> Option<StoredAt> {
        if let Some(rest) = text.strip_prefix(RULE_START) {
            return Some(StoredAt::Query(rest.split(' ').next()?.parse().ok()?));
        }
        let mut words = text.strip_prefix('{')?.strip_suffix('}')?.split(' ');
        let (kind, oid) = (words.next()?, words.next()?.parse().ok()?);
        Some(match kind {
            "DEFAULT" => StoredAt::Default(oid, words.next()?.parse().ok()?),
            "DOMAINDEFAULT" => StoredAt::DomainDefault(oid),
            "CHECK" => StoredAt::Check(oid),
            "INDEXKEYS" => StoredAt::IndexKeys(oid),
            "PREDICATE" => StoredAt::Predicate(oid),
            "CONDITION" => StoredAt::Condition(oid),
            "ARGUMENTS" => StoredAt::Arguments(oid),
            "QUERY" => StoredAt::Query(oid),
            "ROWFILTER" => StoredAt::RowFilter(oid),
            "POLICYUSING" => StoredAt::PolicyUsing(oid),
            "POLICYCHECK" => StoredAt::PolicyCheck(oid),
            _ => return None,
        })
    }

    /// Its SQL; `None` if it does not exist any more.
    pub fn print(self, viewer: &Viewer<'_>, pretty: bool) -> Option<Result<String>> {
        let index = |oid| match class::find(viewer, oid)?.source {
            Source::Index(table, index) => Some((table, index)),
            _ => None,
        };
        match self {
            StoredAt::Default(oid, number) => {
                let class = class::find(viewer, oid)?;
                default(viewer, &class, class.attributes().get(number.checked_sub(1)?)?, pretty)
            }
            StoredAt::DomainDefault(oid) => {
                let found = viewer.catalog.user_type(oid).filter(|found| viewer.has_schema(found.schema))?;
                let TypeDefinition::Domain(domain) = &found.definition else { return None };
                Some(expression(viewer, domain.default.as_ref()?, Row::None, Some(domain.base.data_type), pretty))
            }
            StoredAt::RowFilter(oid) => super::publications::filter(viewer, oid, pretty),
            StoredAt::Check(oid) => check(viewer, &constraints::find(viewer, oid)?, pretty),
            StoredAt::IndexKeys(oid) => {
                let (table, index) = index(oid)?;
                let keys =
                    (0..index.columns.len()).filter_map(|place| computed_key(viewer, table, &index, place, pretty));
                Some(keys.collect::<Result<Vec<_>>>().map(|keys| keys.join(", ")))
            }
            StoredAt::Predicate(oid) => {
                let (table, index) = index(oid)?;
                Some(expression(viewer, index.predicate.as_ref()?, Row::Table(table), BOOL, pretty))
            }
            StoredAt::Condition(oid) => {
                let (class, trigger) = constraints::find_trigger(viewer, oid)?;
                trigger_condition(viewer, &class, trigger, pretty)
            }
            StoredAt::Arguments(oid) => {
                let routine = viewer.catalog.routine(oid).filter(|it| viewer.has_schema(it.schema))?;
                Some(Ok(
                    Vec::from_iter(routine.parameters.iter().filter_map(|it| routines::default(viewer, it))).join(", ")
                ))
            }
            StoredAt::PolicyUsing(oid) | StoredAt::PolicyCheck(oid) => {
                let (table, policy) = policies::find(viewer, oid)?;
                let stored = if matches!(self, StoredAt::PolicyUsing(_)) { &policy.using } else { &policy.check };
                Some(policies::condition(viewer, table, stored.as_ref()?, pretty))
            }
            StoredAt::Query(oid) => {
                Some(view(viewer, viewer.catalog.view(oid).filter(|it| viewer.has_schema(it.schema))?, pretty))
            }
        }
    }
}

pub(super) fn expression(
    viewer: &Viewer<'_>,
    stored: &StoredSql,
    row: Row<'_>,
    to: Option<DataType>,
    pretty: bool,
) -> Result<String> {
    deparse::expression(stored, row, to, viewer.names(), pretty)
}

/// The query of a view.
pub fn view(viewer: &Viewer<'_>, view: &View, pretty: bool) -> Result<String> {
    deparse::view(view, viewer.names(), pretty)
}

/// `ev_action`: a reference to the query of a view, with the origins of its columns in the form of PostgreSQL's query trees.
/// PostgREST finds the keys behind views there.
pub fn rule_action(viewer: &Viewer<'_>, view: &View) -> String {
    let origins = deparse::view_origins(view, viewer.names()).unwrap_or_default();
    let entry = |(origin, number): (Option<(u32, u16)>, usize)| {
        let (relation, column) = origin.unwrap_or_default();
        format!("{{TARGETENTRY :resno {number} :resorigtbl {relation} :resorigcol {column}}}")
    };
    let entries = Vec::from_iter(origins.into_iter().zip(1..).map(entry)).join(" ");
    format!("{RULE_START}{} :targetList ({entries})}})", view.oid)
}

/// For each column of a view, whether it can be written; none if the view cannot.
pub fn updatable_columns(viewer: &Viewer<'_>, view: &View) -> Vec<bool> {
    let (role, session) = (viewer.role(), &viewer.context.session);
    let context = BindContext {
        catalog: viewer.catalog,
        database: viewer.database,
        search_path: viewer.search_path(),
        actor: Actor { role, name: &session.user, session_role: role, session_name: &session.user },
        settings: &|_| None,
        style: &session.style,
        fixes_clock: false,
        statistics: &Unknown,
        state: &Default::default(),
    };
    view_target::updatable_columns(view, &context).unwrap_or_default()
}

/// The default or the generation expression of a column.
pub fn default(viewer: &Viewer<'_>, class: &Class<'_>, of: &Attribute<'_>, pretty: bool) -> Option<Result<String>> {
    let row = match class.source {
        Source::Table(table) if of.is_generated() => Row::Table(table),
        _ => Row::None,
    };
    Some(expression(viewer, of.expression?, row, Some(of.declared.data_type), pretty))
}

/// The condition of a CHECK constraint.
pub(super) fn check(viewer: &Viewer<'_>, constraint: &Constraint<'_>, pretty: bool) -> Option<Result<String>> {
    let (stored, row) = match constraint.kind {
        Kind::Check(table, check) => (&check.expression, Row::Table(table)),
        Kind::Domain(_, domain, check) => (&check.expression, Row::Value(domain.base.data_type)),
        _ => return None,
    };
    Some(expression(viewer, stored, row, BOOL, pretty))
}

pub fn column_name(table: &Table, column: ColumnId) -> String {
    table.columns.get(usize::from(column.0)).map(|column| quote(&column.name)).unwrap_or_default()
}

fn column_list(table: &Table, columns: &[ColumnId]) -> String {
    Vec::from_iter(columns.iter().map(|column| column_name(table, *column))).join(", ")
}

/// Printing for people leaves out the schema where it can; printing for a dump does not.
fn relation_name(viewer: &Viewer<'_>, class: &Class<'_>, pretty: bool) -> String {
    viewer.shortest(class.schema, class.name, pretty && describe::is_class_visible(viewer, class))
}

/// The function that a text calls, if the call is the whole text.
pub(super) fn called_function(text: &str) -> Option<&str> {
    let (name, rest) = text.split_once('(')?;
    let is_name =
        !name.is_empty() && name.chars().all(|it| it.is_alphanumeric() || matches!(it, '_' | '.' | '"' | '$'));
    let (mut depth, mut quote) = (1, None);
    let end = rest.find(|character| {
        match (character, quote) {
            ('\'' | '"', None) => quote = Some(character),
            (_, Some(open)) if open == character => quote = None,
            ('(', None) => depth += 1,
            (')', None) => depth -= 1,
            _ => {}
        }
        depth == 0
    })?;
    (is_name && end + 1 == rest.len()).then(|| name.rsplit('.').next().unwrap_or(name))
}

fn computed_key(
    viewer: &Viewer<'_>,
    table: &Table,
    index: &Index,
    place: usize,
    pretty: bool,
) -> Option<Result<String>> {
    let Some(computed) = index.columns.get(place)?.expression() else { return index_expression(table, index).map(Ok) };
    Some(expression(viewer, &index.expressions.get(computed)?.sql, Row::Table(table), None, pretty))
}

/// A key or INCLUDE column of an index, without its options; empty beyond the last.
pub fn index_column(viewer: &Viewer<'_>, table: &Table, index: &Index, place: usize, pretty: bool) -> Result<String> {
    let Some(text) = computed_key(viewer, table, index, place, pretty).transpose()? else {
        let mut columns = index.columns.iter().map(|part| part.column).chain(index.include.iter().copied());
        return Ok(columns.nth(place).map(|column| column_name(table, column)).unwrap_or_default());
    };
    Ok(if called_function(&text).is_some() { text } else { format!("({text})") })
}

/// The keys of an index with their options.
fn index_keys(viewer: &Viewer<'_>, table: &Table, index: &Index, pretty: bool) -> Result<Vec<String>> {
    let mut keys = Vec::new();
    for (place, part) in index.columns.iter().enumerate() {
        let mut key = index_column(viewer, table, index, place, pretty)?;
        let options = index.key_options.get(place);
        let collation = options.and_then(|it| crate::catalog::collation::by_oid(viewer.catalog, it.collation?));
        let own = table.declared_key_type(index, part).collation_oid();
        key += &viewer.names().collate_clause(collation.filter(|it| it.oid() != own));
        if let Some(class) = options.and_then(|it| it.class.as_ref()) {
            key += &format!(" {}", operator_class_name(viewer, class));
        }
        key += match (part.descending, part.nulls_first) {
            (false, false) => "",
            (false, true) => " NULLS FIRST",
            (true, true) => " DESC",
            (true, false) => " DESC NULLS LAST",
        };
        keys.push(key);
    }
    Ok(keys)
}

/// CREATE INDEX.
pub fn index(viewer: &Viewer<'_>, table: &Table, index: &Index, pretty: bool) -> Result<String> {
    let keys = index_keys(viewer, table, index, pretty)?;
    let (unique, on) = (
        if index.unique && index.exclusion.is_none() { "UNIQUE " } else { "" },
        relation_name(viewer, &Class::of_table(table), pretty),
    );
    let (name, method, keys) = (quote(&index.name), index.method_name(), keys.join(", "));
    let mut text = format!("CREATE {unique}INDEX {name} ON {on} USING {method} ({keys}){}", included(table, index));
    if index.nulls_not_distinct {
        text += " NULLS NOT DISTINCT";
    }
    if !index.parameters.is_empty() {
        let options = index.parameters.iter().map(|option| match option.split_once('=') {
            Some((name, value)) if quote(value) != value => format!("{name}={}", literal(value)),
            _ => option.clone(),
        });
        text += &format!(" WITH ({})", Vec::from_iter(options).join(", "));
    }
    if let Some(predicate) = &index.predicate {
        text += &format!(" WHERE {}", expression(viewer, predicate, Row::Table(table), BOOL, pretty)?);
    }
    Ok(text)
}

/// The classes of an extension lie in its schema.
fn operator_class_name(viewer: &Viewer<'_>, class: &str) -> String {
    let extension = viewer.catalog.extension_named(viewer.database, "pg_trgm").filter(|_| class.ends_with("_trgm_ops"));
    match extension {
        Some(extension) => viewer.shortest(extension.schema, class, viewer.names().is_searched(extension.schema)),
        None => quote(class),
    }
}

fn included(table: &Table, index: &Index) -> String {
    if index.include.is_empty() { String::new() } else { format!(" INCLUDE ({})", column_list(table, &index.include)) }
}

pub(super) fn literal(text: &str) -> String {
    format!("'{}'", text.replace('\'', "''"))
}

/// A constraint as ALTER TABLE … ADD CONSTRAINT takes it.
pub fn constraint(viewer: &Viewer<'_>, constraint: &Constraint<'_>, pretty: bool) -> Result<String> {
    let text = match &constraint.kind {
        Kind::Key(table, index) if index.exclusion.is_some() => exclusion(viewer, table, index, pretty)?,
        Kind::Check(table, check) if check.is_not_null => format!("NOT NULL {}", column_list(table, &check.columns)),
        Kind::Key(table, index) => {
            let kind = match index.primary {
                true => "PRIMARY KEY",
                false if index.nulls_not_distinct => "UNIQUE NULLS NOT DISTINCT",
                false => "UNIQUE",
            };
            format!("{kind} ({}){}", column_list(table, &constraint.columns()), included(table, index))
        }
        Kind::Foreign(table, key) => foreign_key(viewer, table, key),
        Kind::Trigger(..) => "TRIGGER".to_owned(),
        Kind::Check(..) | Kind::Domain(..) => {
            format!("CHECK ({})", check(viewer, constraint, pretty).transpose()?.unwrap_or_default())
        }
    };
    let deferral = match constraint.deferral() {
        Deferral::NotDeferrable => "",
        Deferral::InitiallyImmediate => " DEFERRABLE",
        Deferral::InitiallyDeferred => " DEFERRABLE INITIALLY DEFERRED",
    };
    let state = match constraint.is_validated() {
        true => "",
        false if constraint.is_enforced() => " NOT VALID",
        false => " NOT ENFORCED",
    };
    Ok(format!("{text}{deferral}{state}"))
}

fn exclusion(viewer: &Viewer<'_>, table: &Table, index: &Index, pretty: bool) -> Result<String> {
    let keys = index_keys(viewer, table, index, pretty)?.join(" WITH =, ");
    let mut text = format!("EXCLUDE USING {} ({keys} WITH =){}", index.method_name(), included(table, index));
    if let Some(predicate) = &index.predicate {
        text += &format!(" WHERE ({})", expression(viewer, predicate, Row::Table(table), BOOL, pretty)?);
    }
    Ok(text)
}

fn foreign_key(viewer: &Viewer<'_>, table: &Table, key: &ForeignKey) -> String {
    let mut text = format!("FOREIGN KEY ({}) REFERENCES ", column_list(table, &key.columns));
    if let Some(parent) = viewer.catalog.table(key.parent) {
        let name = relation_name(viewer, &Class::of_table(parent), true);
        text += &format!("{name}({})", column_list(parent, &key.parent_columns));
    }
    if key.match_full {
        text += " MATCH FULL";
    }
    for (event, action) in [("UPDATE", key.on_update), ("DELETE", key.on_delete)] {
        if action != ReferentialAction::NoAction {
            text += &format!(" ON {event} {}", action.name());
        }
    }
    if !key.delete_set_columns.is_empty() {
        text += &format!(" ({})", column_list(table, &key.delete_set_columns));
    }
    text
}

pub(super) fn trigger_condition(
    viewer: &Viewer<'_>,
    class: &Class<'_>,
    trigger: &Trigger,
    pretty: bool,
) -> Option<Result<String>> {
    let row = if let Source::Table(table) = class.source { Row::OldNew(table) } else { Row::None };
    Some(expression(viewer, trigger.condition.as_ref()?, row, BOOL, pretty))
}

/// `EXECUTE FUNCTION f(…)`.
pub(super) fn trigger_action(viewer: &Viewer<'_>, trigger: &Trigger) -> String {
    let function = viewer.catalog.routine(trigger.function).map(|routine| routines::name(viewer, routine));
    let function = function.or_else(|| super::functions::signature_of(trigger.function).map(|(name, _)| name));
    let arguments = Vec::from_iter(trigger.arguments.iter().map(|argument| literal(argument)));
    format!("EXECUTE FUNCTION {}({})", function.unwrap_or_default(), arguments.join(", "))
}

/// CREATE TRIGGER.
pub fn trigger(viewer: &Viewer<'_>, class: &Class<'_>, trigger: &Trigger, pretty: bool) -> Result<String> {
    let mut events = trigger.events.clone();
    events.sort();
    let events = events.iter().map(|event| match (event.name(), &class.source) {
        ("UPDATE", Source::Table(table)) if !trigger.columns.is_empty() => {
            format!("UPDATE OF {}", column_list(table, &trigger.columns))
        }
        (name, _) => name.to_owned(),
    });
    let (kind, deferral) = match trigger.deferral {
        _ if !trigger.is_constraint => ("", ""),
        Deferral::NotDeferrable => ("CONSTRAINT ", " NOT DEFERRABLE INITIALLY IMMEDIATE"),
        Deferral::InitiallyImmediate => ("CONSTRAINT ", " DEFERRABLE INITIALLY IMMEDIATE"),
        Deferral::InitiallyDeferred => ("CONSTRAINT ", " DEFERRABLE INITIALLY DEFERRED"),
    };
    let condition = trigger_condition(viewer, class, trigger, pretty).transpose()?;
    let sides = [("OLD", &trigger.old_table), ("NEW", &trigger.new_table)].into_iter();
    let tables: String =
        sides.filter_map(|(side, name)| Some(format!(" {side} TABLE AS {}", quote(name.as_ref()?)))).collect();
    let referencing = if tables.is_empty() { "" } else { " REFERENCING" };
    Ok(format!(
        "CREATE {kind}TRIGGER {} {} {} ON {}{deferral}{referencing}{tables} FOR EACH {} {}{}",
        quote(&trigger.name),
        trigger.timing.name(),
        Vec::from_iter(events).join(" OR "),
        relation_name(viewer, class, pretty),
        if trigger.for_each_row { "ROW" } else { "STATEMENT" },
        condition.map(|condition| format!("WHEN ({condition}) ")).unwrap_or_default(),
        trigger_action(viewer, trigger),
    ))
}

/// The parts of a table's definition that do not concern its placement. All names have their schemas.
pub struct TableDefinition {
    /// The columns and constraints, as they stand between the parentheses of CREATE TABLE.
    pub items: Vec<String>,
    /// CREATE INDEX for each index that is no constraint.
    pub indexes: Vec<String>,
}

/// For SHOW CREATE TABLE.
pub fn table(catalog: &Catalog, database: DatabaseId, table: &Table) -> Result<TableDefinition> {
    let style = Style { types: catalog.types(), ..Style::default() };
    let context = Context::of(SessionFacts { style, ..SessionFacts::default() }.into());
    let (viewer, class, mut items) = (Viewer::new(catalog, database, &context), Class::of_table(table), Vec::new());
    for attribute in class.live_attributes() {
        items.push(column(&viewer, &class, &attribute)?);
    }
    for it in constraints::of_table(table).iter().filter(|it| !matches!(it.kind, Kind::Trigger(..))) {
        items.push(format!("CONSTRAINT {} {}", quote(it.name), constraint(&viewer, it, false)?));
    }
    let indexes =
        class::indexes(table).filter(|(_, it)| !it.constraint).map(|(_, it)| index(&viewer, table, &it, false));
    Ok(TableDefinition { items, indexes: indexes.collect::<Result<_>>()? })
}

fn column(viewer: &Viewer<'_>, class: &Class<'_>, attribute: &Attribute<'_>) -> Result<String> {
    let (column, data_type) = (attribute.column, attribute.declared.data_type);
    let crdt = column.and_then(|column| column.crdt).map(|kind| kind.name().to_owned());
    let mut text =
        format!("{} {}", quote(&attribute.name), crdt.unwrap_or_else(|| viewer.type_name(attribute.declared)));
    text += &viewer.names().collate_clause(data_type.collation());
    if attribute.is_not_null() {
        text += " NOT NULL";
    }
    if let Some(identity) = column.and_then(|column| column.identity) {
        text += if identity.always { " GENERATED ALWAYS AS IDENTITY" } else { " GENERATED BY DEFAULT AS IDENTITY" };
    }
    text.extend(default(viewer, class, attribute, false).transpose()?.map(
        |expression| match attribute.is_generated() {
            true => format!(" GENERATED ALWAYS AS ({expression}) {}", attribute.storage_word()),
            false => format!(" DEFAULT {expression}"),
        },
    ));
    Ok(text)
}
