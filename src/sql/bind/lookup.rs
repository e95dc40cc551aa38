//! Finding the objects that names mean, in a way that stored SQL can record and repeat.
//!
//! A statement resolves its names through the search path. While a text is bound for storing, each answer is also recorded; when
//! the stored text is bound again, only the record answers.

use super::{
    Binder, column_needs,
    relation::Name,
    scope::{Namespace, ScopeColumn},
    trace::Trace,
};
use crate::{
    base::{
        ids::{ColumnId, RoleId, SchemaId},
        types::{DataType, DeclaredType, RowField},
    },
    catalog::{Address, Meanings, NamedObject, Object, Relation, Routine, StoredLiteral, StoredSql, temporary_alias},
    error::Result,
    sql::{expr::Expr, resolve::types, syntax::variables::Resolution},
};
use sqlparser::{ast, tokenizer::Span};
use std::{borrow::Cow, cell::RefCell, sync::Arc};

/// How the text that is being bound finds its objects.
#[derive(Default)]
pub(super) struct Lookup {
    pub mode: Mode,
    /// The role has not written the text, and needs no USAGE on the schemas that it names.
    pub is_trusted: bool,
    /// Within a view, the role whose privileges count in place of the user's.
    pub owner: Option<RoleId>,
    /// The views, and the tables with policies, whose definitions enclose the text, the outermost first.
    pub views: Vec<u32>,
    /// The plan will not run, so it may read materialized views without data, and ON CONFLICT may lack its index.
    pub only_describes: bool,
    /// The server has generated the text to check or remove all rows of a table.
    pub needs_all_rows: bool,
    /// The relations of the text that have grants on columns.
    pub by_columns: RefCell<Vec<Object>>,
    /// What the deparser wants to know of the text.
    pub trace: Option<RefCell<Trace>>,
}

#[derive(Default)]
pub(super) enum Mode {
    #[default]
    Searching,
    Recording(RefCell<Meanings>),
    Replaying(StoredSql),
    /// Replays, and adds to a copy of the record what an older release has left out.
    Completing(StoredSql, RefCell<Meanings>),
}

impl Lookup {
    pub fn of(resolution: &Resolution) -> Lookup {
        match resolution {
            Resolution::Checked => Lookup::default(),
            Resolution::Defining => Lookup { only_describes: true, ..Lookup::default() },
            Resolution::Trusted => Lookup { is_trusted: true, ..Lookup::default() },
            Resolution::Generated => Lookup { is_trusted: true, needs_all_rows: true, ..Lookup::default() },
            Resolution::Recorded(stored) => Lookup::replaying(stored),
        }
    }

    pub fn completing(stored: &StoredSql) -> Lookup {
        let mode = Mode::Completing(stored.clone(), RefCell::new(stored.meanings().clone()));
        Lookup { mode, is_trusted: true, only_describes: true, ..Lookup::default() }
    }

    pub fn recording() -> Lookup {
        Lookup { mode: Mode::Recording(RefCell::default()), only_describes: true, ..Lookup::default() }
    }

    pub fn replaying(stored: &StoredSql) -> Lookup {
        Lookup { mode: Mode::Replaying(stored.clone()), is_trusted: true, ..Lookup::default() }
    }

    pub fn tracing(stored: &StoredSql) -> Lookup {
        Lookup { trace: Some(RefCell::default()), only_describes: true, ..Lookup::replaying(stored) }
    }

    pub fn replayed(&self) -> Option<&Meanings> {
        if let Mode::Replaying(stored) | Mode::Completing(stored, _) = &self.mode {
            Some(stored.meanings())
        } else {
            None
        }
    }

    pub fn record(&self, add: impl FnOnce(&mut Meanings)) {
        if let Mode::Recording(meanings) | Mode::Completing(_, meanings) = &self.mode {
            add(&mut meanings.borrow_mut());
        }
    }

    pub fn is_recording(&self) -> bool {
        matches!(self.mode, Mode::Recording(_))
    }

    /// Whether the columns that the text reads are recorded or traced.
    pub fn follows_columns(&self) -> bool {
        matches!(self.mode, Mode::Recording(_) | Mode::Completing(..)) || self.trace.is_some()
    }

    /// Whether a reference to the whole row of a relation has its present columns. Older releases have fixed them instead.
    pub fn follows_whole_row(&self, oid: u32, may_record: bool) -> bool {
        let Mode::Recording(meanings) = &self.mode else {
            return self.replayed().is_some_and(|meanings| meanings.whole_rows.contains(&oid));
        };
        let mut meanings = meanings.borrow_mut();
        if may_record && meanings.columns_of(oid).is_some() && !meanings.whole_rows.contains(&oid) {
            meanings.whole_rows.push(oid);
        }
        meanings.whole_rows.contains(&oid)
    }

    /// The present columns of a relation for such a reference. They have no names, so nothing else finds them.
    pub fn whole_row_columns(&self, oid: u32, present: &[ScopeColumn]) -> Vec<ScopeColumn> {
        let wanted = if self.follows_whole_row(oid, false) { present } else { &[] };
        wanted.iter().map(|column| ScopeColumn { name: String::new(), ..column.clone() }).collect()
    }

    /// The fields of a named row type under the names that the text knows. One that it does not know has an empty name.
    pub fn known_fields(&self, oid: u32, fields: &[RowField]) -> Arc<[RowField]> {
        let numbered = || (0..).map(ColumnId).zip(fields);
        self.record(|meanings| {
            if meanings.columns_of(oid).is_none() {
                let live = numbered().filter(|(_, field)| !field.dropped);
                meanings.columns.push((oid, live.map(|(id, field)| (id, field.name.clone())).collect()));
            }
        });
        let mut recorded = self.replayed().and_then(|meanings| meanings.columns_of(oid)).map(|it| it.iter().peekable());
        let known = |(id, field): (ColumnId, &RowField)| {
            let name = match &mut recorded {
                Some(recorded) => recorded.next_if(|(it, _)| *it == id).map(|(_, name)| name),
                None => (!field.dropped).then_some(&field.name),
            };
            RowField { name: name.cloned().unwrap_or_default(), ..*field }
        };
        numbered().map(known).collect()
    }

    /// See [`Trace::keep`].
    pub fn keep_trace(&self, span: Span, tree: &ast::Expr) {
        if let Some(trace) = &self.trace {
            trace.borrow_mut().keep(span, tree);
        }
    }

    /// All that was recorded.
    pub fn take_meanings(&mut self) -> Meanings {
        let (Mode::Recording(meanings) | Mode::Completing(_, meanings)) = &mut self.mode else {
            return Meanings::default();
        };
        let mut meanings = meanings.take();
        meanings.uses.sort_unstable();
        meanings.uses.dedup();
        meanings
    }

    pub fn record_name(
        &self,
        list: fn(&mut Meanings) -> &mut Vec<NamedObject>,
        schema: Option<&str>,
        name: &str,
        oid: u32,
    ) {
        self.record(|meanings| {
            let named = NamedObject { schema: schema.map(str::to_owned), name: name.to_owned(), oid };
            if !list(meanings).contains(&named) {
                list(meanings).push(named);
                meanings.uses.push(Address::of(oid));
            }
        });
    }
}

/// The OIDs that were recorded for a name.
pub(in crate::sql) fn recorded(list: &[NamedObject], schema: Option<&str>, name: &str) -> Vec<u32> {
    list.iter().filter(|it| it.name == name && it.schema.as_deref() == schema).map(|it| it.oid).collect()
}

impl<'a> Binder<'a> {
    /// The role that needs USAGE on the schema of each routine and type that the text names.
    pub(super) fn naming_role(&self) -> RoleId {
        if self.lookup.is_trusted { RoleId::ADMINISTRATOR } else { self.context.actor.role }
    }

    /// The schemas in which a name is looked for, in order.
    fn searched(&self, schema: Option<&str>) -> Vec<SchemaId> {
        let context = self.context;
        let find = |name: &str| context.catalog.resolve_schema(context.database, name).map(|schema| schema.id);
        match schema {
            Some(schema) => find(temporary_alias(schema, context.search_path)).into_iter().collect(),
            None => context.search_path.iter().filter_map(|name| find(name)).collect(),
        }
    }

    /// The relation of a name.
    pub(super) fn relation(&self, name: &Name) -> Option<Relation> {
        let (context, schema) = (self.context, name.schema.as_deref());
        if let Some(meanings) = self.lookup.replayed() {
            return context.catalog.relation_by_oid(*recorded(&meanings.relations, schema, &name.name).first()?);
        }
        let found = context.catalog.resolve_relation(context.database, context.search_path, schema, &name.name)?;
        if self.lookup.is_recording() {
            self.lookup.record_name(|it| &mut it.relations, schema, &name.name, context.catalog.relation_oid(found)?);
        }
        Some(found)
    }

    /// The type that a type name means, built in or user-defined.
    pub(in crate::sql) fn declared_type(&self, tree: &ast::DataType) -> Result<DeclaredType> {
        let found = types::resolve_with(self.context.catalog, tree, &|schema, name| self.lookup_type(schema, name))?;
        let data_type = self.context.catalog.type_in(self.context.database, found.data_type);
        self.context.catalog.nameable_type(self.naming_role(), DeclaredType { data_type, ..found })
    }

    /// The OID of the user's type of a name, or of the table or view whose row type it is.
    pub(super) fn lookup_type(&self, schema: Option<&str>, name: &str) -> Option<u32> {
        if let Some(meanings) = self.lookup.replayed() {
            return recorded(&meanings.types, schema, name).first().copied();
        }
        let oid = self.searched(schema).into_iter().find_map(|it| self.context.catalog.type_oid_named(it, name))?;
        self.lookup.record_name(|it| &mut it.types, schema, name, oid);
        Some(oid)
    }

    /// The OID of the user's collation of a name.
    pub(super) fn lookup_collation(&self, schema: Option<&str>, name: &str) -> Option<u32> {
        if let Some(meanings) = self.lookup.replayed() {
            return recorded(&meanings.collations, schema, name).first().copied();
        }
        let in_schema = |schema| crate::catalog::collation::named(self.context.catalog, schema, name);
        let oid = self.searched(schema).into_iter().find_map(in_schema)?.oid;
        self.lookup.record_name(|it| &mut it.collations, schema, name, oid);
        Some(oid)
    }

    /// The routines of a name, in the order of the search path. A temporary one must be called with its schema.
    pub(super) fn lookup_routines(&self, schema: Option<&str>, name: &str) -> Vec<&'a Arc<Routine>> {
        let catalog = self.context.catalog;
        if let Some(meanings) = self.lookup.replayed() {
            return recorded(&meanings.routines, schema, name)
                .into_iter()
                .filter_map(|oid| catalog.routine(oid))
                .collect();
        }
        let schemas = self.searched(schema).into_iter().filter(|it| schema.is_some() || !catalog.is_temporary(*it));
        schemas.flat_map(|schema| catalog.routines_named(schema, name)).collect()
    }

    /// Notes which of [`Binder::lookup_routines`] is called.
    pub(super) fn uses_routine(&self, schema: Option<&str>, name: &str, oid: u32) {
        self.lookup.record_name(|it| &mut it.routines, schema, name, oid);
    }

    /// Notes that stored SQL needs an object that it does not name, such as the extension of a function.
    pub(super) fn uses_object(&self, oid: u32) {
        self.lookup.record(|meanings| meanings.uses.push(Address::of(oid)));
    }

    /// Notes that a column is read. `span` is where it is named, or where the `*` stands. Without a `namespace` it is not named.
    pub(super) fn uses_column(&self, column: &ScopeColumn, namespace: Option<&Namespace>, span: Span) {
        column_needs::need_to_read(self, column);
        if let Some((oid, number)) = column.origin {
            self.lookup.record(|meanings| {
                if meanings.columns.iter().any(|(relation, _)| *relation == oid) {
                    meanings.uses.push(Address::column(oid, ColumnId(number.saturating_sub(1))));
                }
            });
        }
        if let Some((trace, namespace)) = self.lookup.trace.as_ref().zip(namespace) {
            let is_it = |other: &ScopeColumn| other.name == column.name && other.expression.is_same(&column.expression);
            let table = namespace.tables.iter().find(|table| table.columns.iter().any(is_it));
            let is_own = |(oid, _): &(u32, u16)| {
                table.is_some_and(|table| {
                    table.is_relation || table.is_target || trace.borrow().is_function(&table.name, *oid)
                })
            };
            let origin = column.origin.filter(is_own);
            trace.borrow_mut().column(span, table, &column.name, origin);
        }
    }

    /// Shows the deparser what an expression was bound into.
    #[inline]
    pub(super) fn trace_expression(&self, tree: &ast::Expr, bound: &Expr) {
        if let Some(trace) = &self.lookup.trace {
            trace.borrow_mut().expression(tree, bound);
        }
    }

    /// The text to read a literal from. In stored SQL a time means what it meant to the session that wrote it, and an enum label
    /// is followed through renames.
    pub(super) fn literal_text<'t>(&self, written: &'t str, to: DataType) -> Cow<'t, str> {
        let is_stored = !matches!(self.lookup.mode, Mode::Searching);
        let present = is_stored.then(|| super::literal_text::present_text(self, written, to));
        present.flatten().map_or(written.into(), Cow::Owned)
    }

    pub(super) fn replayed_literal(&self, written: &str, type_oid: u32) -> Option<&str> {
        let mut literals = self.lookup.replayed()?.literals.iter();
        literals.find(|it| it.type_oid == type_oid && it.written == written).map(|it| it.meaning.as_str())
    }

    pub(super) fn record_literal(&self, written: &str, type_oid: u32, meaning: String) {
        if self.replayed_literal(written, type_oid).is_none() {
            self.lookup.record(|it| it.literals.push(StoredLiteral { written: written.to_owned(), type_oid, meaning }));
        }
    }
}
