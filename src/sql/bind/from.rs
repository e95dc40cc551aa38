//! FROM: tables, subqueries and functions, and the names they offer.

use super::{
    Binder, Query,
    clauses::{Alias, Factor, alias_clauses, factor_clauses},
    column_needs,
    lateral::dependent,
    relation::Name,
    row_identity::with_row_identity,
    scope::{Namespace, ScopeColumn, of_field, plain},
    size::{count_implied, too_complex},
    trace::UNNAMED_SUBQUERY,
    view::Stored,
};
use crate::{
    base::{
        fiber, limits,
        sqlstate::SqlState,
        types::{DataType, TypeKind},
    },
    catalog::Table,
    error::Result,
    sql::{
        builtin::relations,
        names,
        plan::{JoinKind, logical::Logical},
    },
};
use sqlparser::{
    ast::{self, Spanned, TableFactor},
    tokenizer::Span,
};
use std::sync::Arc;

/// Rows, and the names their columns have.
pub(super) type Source = (Logical, Namespace);

impl Binder<'_> {
    /// All of FROM; one row without columns if there is none.
    pub(super) fn from(&mut self, items: &[ast::TableWithJoins]) -> Result<Source> {
        let Some((first, rest)) = items.split_first() else { return Ok((Logical::one_row(), Namespace::default())) };
        let base = self.around.len();
        let (mut left, _) = self.table_with_joins(first, base)?;
        for item in rest {
            let ((right, span), lateral) =
                self.beside_left(&mut left.1, base, |binder| binder.table_with_joins(item, base))?;
            let (plan, namespace) = self.cross(left, right, JoinKind::Inner, span)?;
            left = (dependent(self.source, &mut self.subplans, plan, lateral, span)?, namespace);
        }
        Ok(left)
    }

    /// An item of FROM with its joins, and where it is named. What stands to its left is around it from level `base` on.
    fn table_with_joins(&mut self, item: &ast::TableWithJoins, base: usize) -> Result<(Source, Span)> {
        let ast::TableWithJoins { relation, joins } = item;
        let (mut left, first) = self.factor(relation, base)?;
        for ast::Join { relation, global, join_operator } in joins {
            if *global {
                return Err(self.other_dialect("GLOBAL JOIN", relation.span()));
            }
            let ((right, span), lateral) =
                self.beside_left(&mut left.1, base, |binder| binder.factor(relation, base))?;
            let (plan, namespace) = self.join(left, right, join_operator, span)?;
            left = (dependent(self.source, &mut self.subplans, plan, lateral, span)?, namespace);
        }
        Ok((left, first))
    }

    /// Counts an item of this FROM clause: each nests the plan once more.
    fn count_relation(&mut self) -> Result<()> {
        self.relations += 1;
        if self.relations > limits::JOINED_RELATIONS_MAX {
            return Err(too_complex(format!("A FROM clause may join {} relations.", limits::JOINED_RELATIONS_MAX)));
        }
        Ok(())
    }

    /// An operand of a join, and where it is named.
    pub(super) fn factor(&mut self, tree: &TableFactor, base: usize) -> Result<(Source, Span)> {
        let (factor, alias) = factor_clauses(self.source, tree)?;
        let alias = alias.as_ref();
        if !matches!(factor, Factor::Join(_)) {
            self.count_relation()?;
        }
        let (source, span) = match factor {
            Factor::Table(name, None) => (self.named(name, alias)?, name.span()),
            Factor::Table(name, Some(sample)) => {
                let (plan, namespace) = self.named(name, alias)?;
                ((self.sampled(plan, sample, name.span())?, namespace), name.span())
            }
            Factor::Past(name, time) => {
                let name = self.name(name)?;
                let (plan, columns) = super::system_time::past_rows(self, &name, time)?;
                (self.aliased(plan, columns, &name, alias)?, name.span)
            }
            Factor::Functions(functions) => match self.settings_function(tree)? {
                Some(source) => (source, Span::empty()),
                None => self.function_source(functions, base)?,
            },
            Factor::Subquery { query, is_lateral } => {
                let bound =
                    if is_lateral { self.laterally(base, |binder| binder.query(query)) } else { self.query(query) }?;
                let (name, span) = match alias {
                    Some(alias) => (names::fold(alias.name), alias.name.span),
                    None => (format!("{UNNAMED_SUBQUERY} {}", self.relations), Span::empty()),
                };
                let columns = bound.fields.iter().enumerate().map(of_field).collect();
                let columns =
                    self.renamed_columns(columns, &name, alias.map_or(&[], |it| it.columns.as_slice()), span)?;
                ((bound.plan, Namespace::of_table(&name, None, columns)), span)
            }
            Factor::Join(joins) => {
                let ((plan, namespace), span) = fiber::recurse(|| self.table_with_joins(joins, base))?;
                let Some(alias) = alias else { return Ok(((plan, namespace), span)) };
                let columns = self.aliased_columns(namespace.columns, alias)?;
                ((plan, Namespace::of_table(&names::fold(alias.name), None, columns)), span)
            }
        };
        count_implied(self.context, source.1.columns.len())?;
        Ok((source, span))
    }

    fn named(&mut self, tree: &ast::ObjectName, alias: Option<&Alias<'_>>) -> Result<Source> {
        let name = self.name(tree)?;
        if name.schema.is_none()
            && let Some(place) = self.with.find(&name.name)
        {
            let (plan, columns, hidden) = self.cte_rows(&name, place)?;
            return self.aliased(plan, columns, &name, alias).map(|source| with_hidden(source, hidden));
        }
        if let Some((plan, columns)) = self.transition_table(&name)? {
            return self.aliased(plan, columns, &name, alias);
        }
        if self.relation(&name).is_none()
            && let Some(relation) = relations::relation(name.schema.as_deref(), &name.name)
        {
            if relation.is_for_superusers() {
                self.context.state.need(crate::sql::actor::Need::Superuser(self.lookup.owner, relation.name));
            }
            return self.system_relation(relation, &name, alias);
        }
        let Stored { plan, columns, whole_row, oid, table } = self.stored_source(&name)?;
        let (plan, namespace) = self.aliased(plan, columns, &name, alias)?;
        let namespace = namespace.with_oid(oid);
        match table {
            Some(table) => {
                let rows = (plan, namespace.with_hidden(&table).with_unlisted(whole_row));
                let (plan, mut namespace) = with_row_identity(self, rows, &table)?;
                column_needs::follow_hidden(self, oid, &mut namespace);
                Ok((plan, namespace))
            }
            None => Ok((plan, namespace.with_unlisted(whole_row))),
        }
    }

    /// The plan of a subquery or WITH query, and its columns by the names that the alias gives them.
    pub(super) fn derived(&self, query: Query, alias: &Alias<'_>) -> Result<(Logical, Vec<ScopeColumn>)> {
        let columns = query.fields.iter().enumerate().map(of_field);
        Ok((query.plan, self.aliased_columns(columns.collect(), alias)?))
    }

    fn system_relation(
        &mut self,
        relation: &'static relations::Relation,
        name: &Name,
        alias: Option<&Alias<'_>>,
    ) -> Result<Source> {
        let mut types: Vec<_> = relation.columns.iter().map(|column| column.1).collect();
        let oid = DataType::of(TypeKind::Oid);
        let hidden = vec![plain("tableoid", types.len(), oid, None), plain("xmin", types.len() + 1, oid, None)];
        types.extend([oid, oid]);
        let columns = relation.columns.iter().enumerate().map(|(position, &(name, data_type))| {
            plain(name, position, data_type, Some((relation.oid, position as u16 + 1)))
        });
        let columns = columns.collect();
        let plan = Logical::Virtual {
            relation: format!("{}.{}", relation.schema, relation.name),
            declared: relation.columns,
            past: None,
            columns: (0..types.len()).collect(),
            types,
        };
        let (plan, namespace) = self.aliased(plan, columns, name, alias)?;
        Ok(with_hidden((plan, namespace.with_oid(relation.oid)), hidden))
    }

    /// `pg_show_all_settings()`, which has the rows of `pg_settings`.
    fn settings_function(&mut self, tree: &TableFactor) -> Result<Option<Source>> {
        #[rustfmt::skip]
    let TableFactor::Table {
        name, alias, args: Some(arguments), with_hints: _, version: _, with_ordinality: false, partitions: _, json_path: _,
        sample: _, index_directives: _, inheritance: _,
    } = tree else { return Ok(None) };
        let name = self.name(name)?;
        let is_it =
            name.name == "pg_show_all_settings" && name.schema.as_deref().is_none_or(|schema| schema == "pg_catalog");
        let Some(relation) = relations::relation(None, "pg_settings").filter(|_| is_it && arguments.args.is_empty())
        else {
            return Ok(None);
        };
        let alias = alias.as_ref().map(|alias| alias_clauses(self.source, alias)).transpose()?;
        self.system_relation(relation, &name, alias.as_ref()).map(Some)
    }

    fn aliased(
        &self,
        plan: Logical,
        columns: Vec<ScopeColumn>,
        name: &Name,
        alias: Option<&Alias<'_>>,
    ) -> Result<Source> {
        match alias {
            None => {
                let schema = name.schema.clone().or_else(|| self.schema_of(name));
                Ok((plan, Namespace::of_table(&name.name, schema.as_deref(), columns)))
            }
            Some(alias) => {
                let columns = self.aliased_columns(columns, alias)?;
                Ok((plan, Namespace::of_table(&names::fold(alias.name), None, columns)))
            }
        }
    }

    /// The schema in which a bare name was found.
    fn schema_of(&self, name: &Name) -> Option<String> {
        let context = self.context;
        let Some(relation) = context.catalog.resolve_relation(context.database, context.search_path, None, &name.name)
        else {
            return relations::relation(None, &name.name).map(|relation| relation.schema.to_owned());
        };
        context.catalog.schema(context.catalog.relation_name(relation)?.0).map(|schema| schema.name.clone())
    }

    pub(super) fn aliased_columns(&self, columns: Vec<ScopeColumn>, alias: &Alias<'_>) -> Result<Vec<ScopeColumn>> {
        self.renamed_columns(columns, &names::fold(alias.name), &alias.columns, alias.name.span)
    }

    /// The columns of a table, the first of them with other names.
    pub(super) fn renamed_columns(
        &self,
        mut columns: Vec<ScopeColumn>,
        table: &str,
        names: &[&ast::Ident],
        span: Span,
    ) -> Result<Vec<ScopeColumn>> {
        if names.len() > columns.len() {
            let (available, specified) = (columns.len(), names.len());
            let message =
                format!("table \"{table}\" has {available} columns available but {specified} columns specified");
            return Err(self.error(SqlState::INVALID_COLUMN_REFERENCE, message, span));
        }
        for (column, name) in columns.iter_mut().zip(names) {
            column.name = names::fold(name);
        }
        Ok(columns)
    }
}

/// Gives the only table of a source columns that `*` does not show.
fn with_hidden((plan, mut namespace): Source, hidden: Vec<ScopeColumn>) -> Source {
    if let Some(table) = namespace.tables.first_mut() {
        table.hidden = hidden;
    }
    (plan, namespace)
}

/// All columns of a table that are not dropped, as a scan and as names. The scan also has the hidden columns.
pub(super) fn scan(table: &Arc<Table>, with_key: bool) -> (Logical, Vec<ScopeColumn>) {
    let columns: Vec<usize> = table.readable_columns().map(|(position, _)| position).collect();
    let live = table.readable_columns().enumerate().filter(|(_, (_, column))| !column.dropped);
    let named = live.map(|(output, (position, column))| {
        let origin = u16::try_from(position + 1).ok().map(|number| (table.id.0, number));
        ScopeColumn { domain: column.domain, ..plain(&column.name, output, column.data_type, origin) }
    });
    let named = named.collect();
    (Logical::Scan { table: table.clone(), columns, filter: Vec::new(), with_key }, named)
}
