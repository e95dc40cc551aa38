//! UPDATE, DELETE and TRUNCATE.

use super::{
    Binder, Bound, Returning,
    from::scan,
    insert::is_default,
    scope::{Clause, Namespace, Scope},
};
use crate::{
    base::{sqlstate::SqlState, value::Value},
    catalog::{HiddenColumn, Privileges, Table},
    error::Result,
    sql::{
        define::Define,
        expr::Expr,
        names,
        plan::{
            JoinKind,
            expressions::{any, column, conjuncts},
            logical::Logical,
        },
    },
};
use sqlparser::{
    ast::{self, AssignmentTarget, Spanned, TableFactor, UpdateTableFromKind},
    tokenizer::Span,
};
use std::sync::Arc;

/// The table of an UPDATE or DELETE, with the rows it may change.
struct Target {
    table: Arc<Table>,
    plan: Logical,
    namespace: Namespace,
}

impl Target {
    /// The scan of the rows for which a condition holds.
    fn restricted(mut self, condition: Vec<Expr>) -> (Arc<Table>, Logical) {
        if let Logical::Scan { filter, .. } = &mut self.plan {
            *filter = condition;
        }
        (self.table, self.plan)
    }
}

/// A change of the rows that a query finds; `assignments` is `None` to delete them.
fn found(
    target: Target,
    condition: Vec<Expr>,
    assignments: Option<Vec<(usize, Expr)>>,
    returning: Option<Returning>,
) -> Bound {
    let Target { table, plan, .. } = target;
    let plan = plan.filtered(condition);
    // The table's own columns and the key; the others are read for RETURNING only.
    let own = table.readable_columns().count() + 1;
    let kept = if returning.is_some() { plan.width() } else { own };
    let types = plan.types().into_iter().enumerate().take(kept);
    let mut expressions: Vec<Expr> = types.map(|(place, data_type)| column(place, data_type)).collect();
    let versions = table.readable_columns().position(|(_, column)| column.hidden == Some(HiddenColumn::Versions));
    if let Some(place) = versions.filter(|_| returning.is_none()) {
        expressions[place] = Expr::Literal { value: Value::Null, data_type: HiddenColumn::Versions.data_type() };
    }
    let updated = assignments.map(|assignments| {
        let (positions, values): (Vec<usize>, Vec<Expr>) = assignments.into_iter().unzip();
        expressions.extend(values);
        positions
    });
    Bound::ChangeFound { table, input: plan.projected(expressions), updated, returning }
}

/// The fields of `(a, b)` or `ROW(a, b)`.
fn row_fields(tree: &ast::Expr) -> Option<Vec<&ast::Expr>> {
    let call = match tree {
        ast::Expr::Tuple(fields) => return Some(fields.iter().collect()),
        ast::Expr::Function(call) => call,
        _ => return None,
    };
    #[rustfmt::skip]
    let ast::Function {
        name, uses_odbc_syntax: false, parameters: ast::FunctionArguments::None, args: ast::FunctionArguments::List(list),
        within_group, filter: None, null_treatment: None, over: None,
    } = call else { return None };
    let ast::FunctionArgumentList { duplicate_treatment: None, args, clauses } = list else { return None };
    let is_row = matches!(name.0.as_slice(), [ast::ObjectNamePart::Identifier(name)] if names::fold(name) == "row");
    let fields = args.iter().map(|argument| match argument {
        ast::FunctionArg::Unnamed(ast::FunctionArgExpr::Expr(field)) => Some(field),
        _ => None,
    });
    fields.collect::<Option<_>>().filter(|_| is_row && within_group.is_empty() && clauses.is_empty())
}

/// Whether an expression has a subquery that names columns of the row.
fn runs_for_each_row(expr: &Expr) -> bool {
    any(expr, &|part| matches!(part, Expr::Correlated { .. }))
}

impl Binder<'_> {
    pub(super) fn update(&mut self, update: &ast::Update) -> Result<Bound> {
        // Optimizer hints are comments.
        #[rustfmt::skip]
        let ast::Update {
            update_token, optimizer_hints: _, table, assignments: set, from, selection, returning, output, or, order_by,
            limit,
        } = update;
        let span = update_token.0.span;
        let foreign = [
            (output.is_some(), "OUTPUT"),
            (or.is_some(), "OR"),
            (!order_by.is_empty(), "ORDER BY"),
            (limit.is_some(), "LIMIT"),
        ];
        self.reject_clauses("UPDATE", &foreign, span)?;
        let from: &[ast::TableWithJoins] = match from {
            None => &[],
            Some(UpdateTableFromKind::AfterSet(tables)) => tables,
            Some(UpdateTableFromKind::BeforeSet(_)) => {
                return Err(self.no_such_clause("UPDATE", "FROM before SET", span));
            }
        };
        let target = self.target("UPDATE", table, span)?;
        let target = self.beside(target, from, span)?;
        let mut assignments = Vec::with_capacity(set.len());
        for assignment in set {
            self.assignment(assignment, &target.table, &target.namespace, &mut assignments)?;
        }
        super::multi::check_key_stays(&target.table, &mut assignments, None).map_err(|error| self.at(error, span))?;
        let condition = self.restriction(&target, selection.as_ref())?;
        let returning = self.returning(returning.as_deref(), &target.namespace)?;
        let values = assignments.iter().map(|(_, value)| value);
        let returned = returning.iter().flat_map(|returning| &returning.expressions);
        self.need_to_read(&target.table, condition.iter().chain(values.clone()).chain(returned));
        if target.table.is_multi() || !from.is_empty() || condition.iter().chain(values).any(runs_for_each_row) {
            return Ok(found(target, condition, Some(assignments), returning));
        }
        let (table, input) = target.restricted(condition);
        Ok(Bound::Update { table, input, assignments, returning })
    }

    pub(super) fn delete(&mut self, delete: &ast::Delete) -> Result<Bound> {
        // Optimizer hints are comments.
        #[rustfmt::skip]
        let ast::Delete {
            delete_token, optimizer_hints: _, tables, from, using, selection, returning, output, order_by, limit,
        } = delete;
        let span = delete_token.0.span;
        let foreign = [
            (!tables.is_empty(), "tables before FROM"),
            (output.is_some(), "OUTPUT"),
            (!order_by.is_empty(), "ORDER BY"),
            (limit.is_some(), "LIMIT"),
        ];
        self.reject_clauses("DELETE", &foreign, span)?;
        let ast::FromTable::WithFromKeyword(tables) = from else {
            return Err(self.no_such_clause("DELETE", "a table without FROM", span));
        };
        let [table] = tables.as_slice() else {
            return Err(self.error(SqlState::SYNTAX_ERROR, "DELETE takes one table", span));
        };
        let using = using.as_deref().unwrap_or_default();
        let target = self.target("DELETE", table, span)?;
        let target = self.beside(target, using, span)?;
        let condition = self.restriction(&target, selection.as_ref())?;
        let returning = self.returning(returning.as_deref(), &target.namespace)?;
        let returned = returning.iter().flat_map(|returning| &returning.expressions);
        self.need_to_read(&target.table, condition.iter().chain(returned));
        if target.table.is_multi() || !using.is_empty() || condition.iter().any(runs_for_each_row) {
            return Ok(found(target, condition, None, returning));
        }
        let (table, input) = target.restricted(condition);
        Ok(Bound::Delete { table, input, returning })
    }

    fn target(&mut self, statement: &str, tree: &ast::TableWithJoins, span: Span) -> Result<Target> {
        let ast::TableWithJoins { relation, joins } = tree;
        #[rustfmt::skip]
        let TableFactor::Table {
            name, alias, args: None, with_hints, version, with_ordinality, partitions, json_path, sample, index_hints,
        } = relation else {
            return Err(self.error(SqlState::SYNTAX_ERROR, "the target must be a table", span));
        };
        let alias = alias.as_ref().map(|ast::TableAlias { explicit: _, name, columns, at }| {
            (names::fold(name), !columns.is_empty() || at.is_some())
        });
        let foreign = [
            (!joins.is_empty(), "a join as its target"),
            (alias.as_ref().is_some_and(|(_, renames_columns)| *renames_columns), "column aliases on its target"),
            (!with_hints.is_empty() || !index_hints.is_empty(), "table hints"),
            (version.is_some(), "a table version"),
            (*with_ordinality, "WITH ORDINALITY on its target"),
            (!partitions.is_empty(), "PARTITION"),
            (json_path.is_some(), "a path"),
            (sample.is_some(), "TABLESAMPLE on its target"),
        ];
        self.reject_clauses(statement, &foreign, span)?;
        let name = self.name(name)?;
        let table = self.table(&name, if statement == "UPDATE" { Privileges::UPDATE } else { Privileges::DELETE })?;
        let (plan, columns) = scan(&table, true);
        let alias = alias.map(|(alias, _)| alias);
        let namespace = Namespace::of_target(&table, &name, alias.as_deref(), columns);
        Ok(Target { table, plan, namespace })
    }

    /// The target with the rows of other tables beside its own.
    fn beside(&mut self, target: Target, tables: &[ast::TableWithJoins], span: Span) -> Result<Target> {
        if tables.is_empty() {
            return Ok(target);
        }
        let others = self.from(tables)?;
        let (plan, namespace) = self.cross((target.plan, target.namespace), others, JoinKind::Inner, span)?;
        Ok(Target { plan, namespace, ..target })
    }

    /// What must hold for a row to be changed.
    fn restriction(&mut self, target: &Target, selection: Option<&ast::Expr>) -> Result<Vec<Expr>> {
        let Some(tree) = selection else { return Ok(Vec::new()) };
        let scope = Scope { namespace: &target.namespace, clause: Clause::Where };
        self.condition(tree, "WHERE", scope).map(conjuncts)
    }

    /// Adds what SET says to the new values of a table; `namespace` is what they may name.
    pub(super) fn assignment(
        &mut self,
        assignment: &ast::Assignment,
        table: &Table,
        namespace: &Namespace,
        assignments: &mut Vec<(usize, Expr)>,
    ) -> Result<()> {
        let target = (table, namespace);
        let ast::Assignment { target: written, value: source } = assignment;
        match written {
            AssignmentTarget::ColumnName(name) => self.assign_column(name, source, target, assignments),
            AssignmentTarget::Tuple(columns) => {
                let row = super::compare::unnested(source);
                let values = match (row_fields(row), row) {
                    (Some(values), _) => values,
                    (None, ast::Expr::Subquery(query)) => {
                        return Err(self.unsupported("UPDATE … SET (…) = (SELECT …)", query.span()));
                    }
                    (None, value) if columns.len() == 1 => vec![value],
                    (None, value) => {
                        let message =
                            "source for a multiple-column UPDATE item must be a sub-SELECT or ROW() expression";
                        return Err(self.error(SqlState::FEATURE_NOT_SUPPORTED, message, value.span()));
                    }
                };
                if values.len() != columns.len() {
                    let message = "number of columns does not match number of values";
                    return Err(self.error(SqlState::SYNTAX_ERROR, message, source.span()));
                }
                for (name, value) in columns.iter().zip(values) {
                    self.assign_column(name, value, target, assignments)?;
                }
                Ok(())
            }
        }
    }

    fn assign_column(
        &mut self,
        name: &ast::ObjectName,
        value: &ast::Expr,
        (table, namespace): (&Table, &Namespace),
        assignments: &mut Vec<(usize, Expr)>,
    ) -> Result<()> {
        let position = self.hidden_target(table, name)?.map_or_else(|| self.target_column(table, name), Ok)?;
        let Some(stored) = table.columns.get(position) else { return Ok(()) };
        if assignments.iter().any(|(other, _)| *other == position) {
            let message = format!("multiple assignments to same column \"{}\"", stored.name);
            return Err(self.error(SqlState::SYNTAX_ERROR, message, name.span()));
        }
        let scope = Scope { namespace, clause: Clause::Update };
        let expression = if let Some(kind) = stored.crdt {
            self.crdt_operand(table, (position, kind), value, scope)?
        } else if is_default(value) {
            self.default_of(stored)?
        } else {
            let bound = self.expression(value, scope)?;
            self.assign(bound, &stored.name, stored.data_type, value.span())?
        };
        assignments.push((position, expression));
        Ok(())
    }

    pub(super) fn truncate(&mut self, truncate: &ast::Truncate) -> Result<Define> {
        // There are no sequences for RESTART IDENTITY, no foreign keys for CASCADE and no child tables for ONLY.
        let ast::Truncate { table_names, partitions, table: _, if_exists, identity: _, cascade: _, on_cluster } =
            truncate;
        let foreign =
            [(partitions.is_some(), "PARTITION"), (*if_exists, "IF EXISTS"), (on_cluster.is_some(), "ON CLUSTER")];
        self.reject_clauses("TRUNCATE", &foreign, Span::empty())?;
        let mut tables = Vec::with_capacity(table_names.len());
        for ast::TruncateTableTarget { name, only, has_asterisk } in table_names {
            let name = self.name(name)?;
            self.reject_clauses("TRUNCATE", &[(*only && *has_asterisk, "both ONLY and *")], name.span)?;
            tables.push(self.table(&name, Privileges::TRUNCATE)?.id);
        }
        tables.sort_unstable();
        tables.dedup();
        Ok(Define::Truncate { tables })
    }
}
