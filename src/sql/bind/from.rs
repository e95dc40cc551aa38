//! FROM: tables, subqueries and functions, and the names they offer.

use super::{
    Binder, Query,
    clauses::{Alias, Factor, QueryClauses, SelectClauses, Tail},
    relation::Name,
    scope::{Clause, Namespace, Scope, ScopeColumn, plain},
    size::too_complex,
};
use crate::{
    base::{fiber, limits, sqlstate::SqlState},
    catalog::{Privileges, Table},
    error::Result,
    sql::{
        names,
        plan::{
            JoinKind,
            expressions::{self, data_type, is_free_of_columns},
            logical::Logical,
        },
        system,
    },
};
use sqlparser::{
    ast::{self, JoinConstraint, JoinOperator, Spanned, TableFactor},
    tokenizer::Span,
};
use std::sync::Arc;

/// Rows, and the names their columns have.
pub(super) type Source = (Logical, Namespace);

impl Binder<'_> {
    /// All of FROM; one row without columns if there is none.
    pub(super) fn from(&mut self, items: &[ast::TableWithJoins]) -> Result<Source> {
        let mut joined: Option<Source> = None;
        for item in items {
            let preceding: Vec<&Namespace> = joined.iter().map(|(_, namespace)| namespace).collect();
            let (next, span) = self.table_with_joins(item, &preceding)?;
            joined = Some(match joined {
                None => next,
                Some(before) => self.cross(before, next, JoinKind::Inner, span)?,
            });
        }
        Ok(joined.unwrap_or_else(|| (Logical::one_row(), Namespace::default())))
    }

    /// An item of FROM with its joins, and where it is named. `preceding` is what stands to its left.
    fn table_with_joins(&mut self, item: &ast::TableWithJoins, preceding: &[&Namespace]) -> Result<(Source, Span)> {
        let ast::TableWithJoins { relation, joins } = item;
        let (mut left, first) = self.factor(relation, preceding)?;
        for ast::Join { relation, global, join_operator } in joins {
            if *global {
                return Err(self.other_dialect("GLOBAL JOIN", relation.span()));
            }
            if let (Factor::Subquery { query, is_lateral: true }, Some(alias)) = self.factor_clauses(relation)?
                && matches!(join_operator, JoinOperator::CrossJoin(JoinConstraint::None))
                && let Some(items) = self.values_only(query)?
            {
                left = self.lateral_values(left, items, &alias)?;
                continue;
            }
            let (right, span) = self.factor(relation, &[preceding, &[&left.1]].concat())?;
            left = self.join(left, right, join_operator, span)?;
        }
        Ok((left, first))
    }

    /// The select list of a query that is nothing else.
    fn values_only<'t>(&self, query: &'t ast::Query) -> Result<Option<&'t [ast::SelectItem]>> {
        let QueryClauses {
            with: [],
            body: ast::SetExpr::Select(select),
            tail: Tail { order_by: [], limit: None, offset: None },
        } = self.query_clauses(query)?
        else {
            return Ok(None);
        };
        Ok(match self.select_clauses(select)? {
            SelectClauses {
                is_distinct: false,
                items,
                from: [],
                selection: None,
                group_by: _,
                is_grouped: false,
                having: None,
            } => Some(items),
            _ => None,
        })
    }

    /// `CROSS JOIN LATERAL (SELECT …)` without FROM: more columns for each row.
    fn lateral_values(&mut self, left: Source, items: &[ast::SelectItem], alias: &Alias<'_>) -> Result<Source> {
        let (plan, mut namespace) = left;
        self.count_relation()?;
        let outputs = self.outputs(items, &namespace, Clause::FromFunction)?;
        let mut expressions = expressions::columns(plan.types());
        self.count_implied(expressions.len())?;
        let mut columns = Vec::with_capacity(outputs.len());
        for output in outputs {
            let expression = self.settle(output.expression, output.span)?;
            columns.push(plain(&output.name, expressions.len(), data_type(&expression), None));
            expressions.push(expression);
        }
        let added = Namespace::of_table(&names::fold(alias.name), None, self.aliased_columns(columns, alias)?);
        self.add_tables(&mut namespace, added, alias.name.span)?;
        Ok((plan.projected(expressions), namespace))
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
    fn factor(&mut self, tree: &TableFactor, preceding: &[&Namespace]) -> Result<(Source, Span)> {
        let (factor, alias) = self.factor_clauses(tree)?;
        let alias = alias.as_ref();
        if !matches!(factor, Factor::Join(_)) {
            self.count_relation()?;
        }
        let (source, span) = match factor {
            Factor::Table(name) => (self.named(name, alias)?, name.span()),
            Factor::Function(name, arguments) => {
                let name = self.name(name)?;
                let trees: Option<Vec<&ast::Expr>> = arguments.iter().map(super::generate::plain_argument).collect();
                let trees = trees.ok_or_else(|| self.unsupported("this argument of a function in FROM", name.span))?;
                (self.function_in_from(&name, &trees, alias, preceding)?, name.span)
            }
            Factor::Unnest(array) => {
                let name = Name { schema: None, name: "unnest".to_owned(), span: array.span() };
                (self.function_in_from(&name, &[array], alias, preceding)?, name.span)
            }
            Factor::Subquery { query: _, is_lateral: true } => {
                return Err(self.unsupported("LATERAL", tree.span()).with_hint("Use a correlated subquery or a join."));
            }
            Factor::Subquery { query, is_lateral: false } => {
                let Some(alias) = alias else {
                    return Err(self
                        .error(SqlState::SYNTAX_ERROR, "subquery in FROM must have an alias", tree.span())
                        .with_hint("For example, FROM (SELECT ...) [AS] foo."));
                };
                let bound = self.query(query)?;
                let (plan, columns) = self.derived(bound, alias)?;
                ((plan, Namespace::of_table(&names::fold(alias.name), None, columns)), alias.name.span)
            }
            Factor::Join(joins) => {
                let ((plan, namespace), span) = fiber::recurse(|| self.table_with_joins(joins, preceding))?;
                let Some(alias) = alias else { return Ok(((plan, namespace), span)) };
                let columns = self.aliased_columns(namespace.columns, alias)?;
                ((plan, Namespace::of_table(&names::fold(alias.name), None, columns)), span)
            }
        };
        self.count_implied(source.1.columns.len())?;
        Ok((source, span))
    }

    fn named(&mut self, tree: &ast::ObjectName, alias: Option<&Alias<'_>>) -> Result<Source> {
        let name = self.name(tree)?;
        if name.schema.is_none()
            && let Some(place) = self.with.find(&name.name)
        {
            let (plan, columns) = self.cte_rows(&name, place)?;
            return self.aliased(plan, columns, &name, alias);
        }
        if self.relation(&name).is_none()
            && let Some(relation) = system::relation(name.schema.as_deref(), &name.name)
        {
            self.needs
                .extend(relation.is_for_superusers().then_some(crate::sql::access::Need::Superuser(relation.name)));
            return self.system_relation(relation, &name, alias);
        }
        let table = self.table(&name, Privileges::SELECT)?;
        let (plan, columns) = scan(&table, false);
        let (plan, namespace) = self.aliased(plan, columns, &name, alias)?;
        Ok((plan, namespace.with_oid(table.id.0).with_hidden(&table)))
    }

    /// The plan of a subquery or WITH query, and its columns by the names that the alias gives them.
    pub(super) fn derived(&self, query: Query, alias: &Alias<'_>) -> Result<(Logical, Vec<ScopeColumn>)> {
        let fields = query.fields.iter().enumerate();
        let columns = fields.map(|(position, field)| plain(&field.name, position, field.data_type, field.origin));
        Ok((query.plan, self.aliased_columns(columns.collect(), alias)?))
    }

    fn system_relation(
        &mut self,
        relation: &'static system::Relation,
        name: &Name,
        alias: Option<&Alias<'_>>,
    ) -> Result<Source> {
        let types: Vec<_> = relation.columns.iter().map(|column| column.1).collect();
        let columns = relation.columns.iter().enumerate().map(|(position, &(name, data_type))| {
            plain(name, position, data_type, Some((relation.oid, position as u16 + 1)))
        });
        let columns = columns.collect();
        let plan = Logical::Virtual {
            relation: format!("{}.{}", relation.schema, relation.name),
            columns: (0..types.len()).collect(),
            types,
        };
        let (plan, namespace) = self.aliased(plan, columns, name, alias)?;
        Ok((plan, namespace.with_oid(relation.oid)))
    }

    /// The rows of a set-returning function, or the value of another function as a table of one row.
    fn function_in_from(
        &mut self,
        name: &Name,
        trees: &[&ast::Expr],
        alias: Option<&Alias<'_>>,
        preceding: &[&Namespace],
    ) -> Result<Source> {
        let span = name.span;
        if name.schema.as_deref().is_some_and(|schema| schema != "pg_catalog") {
            let message = format!("function {}() does not exist", name.shown());
            return Err(self.error(SqlState::UNDEFINED_FUNCTION, message, span));
        }
        if name.name == "pg_show_all_settings"
            && trees.is_empty()
            && let Some(relation) = system::relation(None, "pg_settings")
        {
            return self.system_relation(relation, name, alias);
        }
        // The items to the left are in scope, and hide columns of enclosing queries.
        let mut namespace = Namespace::default();
        for before in preceding {
            fiber::charge(200 * before.columns.len());
            namespace.tables.extend_from_slice(&before.tables);
            namespace.columns.extend_from_slice(&before.columns);
        }
        let scope = Scope { namespace: &namespace, clause: Clause::FromFunction };
        let plan = match self.generator(&name.name, trees, scope, span)? {
            Some(plan) => plan,
            None => Logical::one_row().projected(vec![self.call(&name.name, trees, scope, span)?]),
        };
        if !plan.expressions().into_iter().all(is_free_of_columns) {
            return Err(self
                .unsupported("a LATERAL reference in the arguments of a function in FROM", span)
                .with_hint("Call the function in a correlated subquery, or test an array with = ANY."));
        }
        let column = alias.map_or_else(|| name.name.clone(), |alias| names::fold(alias.name));
        let columns = plan.types().into_iter().map(|data_type| plain(&column, 0, data_type, None)).collect();
        self.aliased(plan, columns, name, alias)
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
        let table = context.catalog.resolve_table(context.database, context.search_path, None, &name.name)?;
        context.catalog.schema(table.schema).map(|schema| schema.name.clone())
    }

    fn aliased_columns(&self, mut columns: Vec<ScopeColumn>, alias: &Alias<'_>) -> Result<Vec<ScopeColumn>> {
        if alias.columns.len() > columns.len() {
            let message = format!(
                "table \"{}\" has {} columns available but {} columns specified",
                names::fold(alias.name),
                columns.len(),
                alias.columns.len()
            );
            return Err(self.error(SqlState::INVALID_COLUMN_REFERENCE, message, alias.name.span));
        }
        for (column, name) in columns.iter_mut().zip(&alias.columns) {
            column.name = names::fold(name);
        }
        Ok(columns)
    }
}

/// All columns of a table that are not dropped, as a scan and as names. The scan also has the hidden columns.
pub(super) fn scan(table: &Arc<Table>, with_key: bool) -> (Logical, Vec<ScopeColumn>) {
    let columns: Vec<usize> = table.readable_columns().map(|(position, _)| position).collect();
    let live = table.readable_columns().enumerate().filter(|(_, (_, column))| !column.dropped);
    let named = live.map(|(output, (position, column))| {
        let origin = u16::try_from(position + 1).ok().map(|number| (table.id.0, number));
        plain(&column.name, output, column.data_type, origin)
    });
    let named = named.collect();
    (Logical::Scan { table: table.clone(), columns, filter: Vec::new(), with_key }, named)
}
