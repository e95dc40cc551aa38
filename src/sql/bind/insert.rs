//! INSERT: rows with one value for each column of the table, in its type, defaults filled in.

use super::{
    Binder, Bound, Returning,
    assignment::{ColumnTarget, generated_always, is_default},
    column_needs, constants,
    policies::restrict_change,
    refusal::{no_such_clause, reject_clauses},
    relation::located,
    scope::{Clause, Namespace, Scope, plain},
    target::Target,
    write::ChangeParts,
};
use crate::{
    base::{
        fiber,
        sqlstate::SqlState,
        types::{DataType, TypeKind},
        value::Value,
    },
    catalog::{Column, Privileges},
    error::{Error, Result},
    sql::{
        expr::Expr,
        optimize::holds_subquery,
        parse::markers::{self, Overriding},
        plan::{
            Field,
            expressions::{column, data_type},
            logical::Logical,
            write::{ChangeSource, HAS_ROW, NEW_ROW, OLD_ROW},
        },
    },
};
use sqlparser::{
    ast::{self, SetExpr, Spanned},
    tokenizer::Span,
};

/// The column list of INSERT.
pub(super) struct InsertTargets<'t> {
    /// Empty if there is no list.
    named: &'t [ast::ObjectName],
    /// Where each value goes, or why it cannot: a view's computed column is an error only if it gets a value.
    columns: Vec<Result<ColumnTarget>>,
    overriding: Option<Overriding>,
}

impl InsertTargets<'_> {
    /// Whether a value that is given for a column is stored.
    fn takes_value(&self, column: &Column) -> Result<bool> {
        match self.overriding.filter(|_| column.identity.is_some()) {
            Some(overriding) => Ok(overriding == Overriding::System),
            None => generated_always(column, true).map_or(Ok(true), Err),
        }
    }
}

/// A row that is being put together, by stored position.
struct Cells {
    values: Vec<Option<Expr>>,
    /// Each is bound when a row first needs it.
    defaults: Vec<Option<Expr>>,
}

impl Cells {
    fn new(target: &Target) -> Cells {
        let empty = vec![None; target.table.columns.len()];
        Cells { values: empty.clone(), defaults: empty }
    }
}

impl Binder<'_> {
    pub(super) fn insert(&mut self, insert: &ast::Insert) -> Result<Bound> {
        // Optimizer hints are comments.
        #[rustfmt::skip]
        let ast::Insert {
            insert_token, optimizer_hints: _, or, ignore, into, table, table_alias, columns, overwrite, source,
            assignments, partitioned, after_columns, has_table_keyword, on, returning, output, replace_into, priority,
            insert_alias, settings, format_clause, multi_table_insert_type, multi_table_into_clauses,
            multi_table_when_clauses, multi_table_else_clause, by_name, overriding,
        } = insert;
        let span = insert_token.0.span;
        let alias = table_alias.as_ref().map(|ast::TableAliasWithoutColumns { explicit, alias }| (*explicit, alias));
        let foreign = [
            (or.is_some() || *replace_into, "OR or REPLACE"),
            (*ignore, "IGNORE"),
            (*by_name, "BY NAME"),
            // The parser moves a well-placed one into the column list.
            (overriding.is_some(), "OVERRIDING in this place"),
            (*overwrite, "OVERWRITE"),
            (!into, "a table without INTO"),
            (*has_table_keyword, "TABLE"),
            (alias.is_some_and(|(explicit, _)| !explicit), "an alias without AS"),
            (!assignments.is_empty(), "SET"),
            (partitioned.is_some() || !after_columns.is_empty(), "PARTITION"),
            (output.is_some(), "OUTPUT"),
            (priority.is_some(), "a priority"),
            (insert_alias.is_some(), "an alias for its rows"),
            (settings.is_some() || format_clause.is_some(), "SETTINGS or FORMAT"),
            (multi_table_insert_type.is_some() || !multi_table_into_clauses.is_empty(), "several tables"),
            (!multi_table_when_clauses.is_empty() || multi_table_else_clause.is_some(), "several tables"),
            (source.is_none() && !columns.is_empty(), "a column list with DEFAULT VALUES"),
        ];
        reject_clauses(self.source, "INSERT", &foreign, span)?;
        let ast::TableObject::TableName(tree) = table else {
            return Err(no_such_clause(self.source, "INSERT", "a function or query as its target", span));
        };
        let name = self.name(tree)?;
        let target = self.named_target(name, alias.map(|(_, alias)| located(alias).0), Privileges::INSERT)?;
        let targets = self.insert_targets(&target, columns)?;
        let input = self.insert_source(&target, &targets, source.as_deref())?;
        // Without these clauses nothing can name a column of the table.
        let mut namespace = if on.is_some() || returning.is_some() { target.namespace() } else { Namespace::default() };
        column_needs::follow_hidden(self, target.table.id.0, &mut namespace);
        let on_conflict = self.on_conflict(on.as_ref(), &target, &namespace, span)?;
        add_xmax(&mut namespace, &target, on_conflict.is_some());
        let returning = self.returning(returning.as_deref(), &namespace)?;
        self.need_to_read_target(&target, returning.iter().flat_map(|returning| &returning.expressions))?;
        self.planned_insert(&target, ChangeParts { source: ChangeSource::Insert, input, on_conflict, returning })
    }

    /// Chooses between the pipeline and the paths that need none.
    fn planned_insert(&mut self, target: &Target, parts: ChangeParts) -> Result<Bound> {
        if target.table.is_multi() {
            self.check_multi_leader(target)?;
        } else if parts.on_conflict.is_some()
            || self.always_needs_pipeline(target)
            || self.has_rules(&target.table)
            || parts.returning.iter().flat_map(|returning| &returning.expressions).any(holds_subquery)
            || self.runs_statements(&parts.input, parts.returning.as_ref())
        {
            return self.pipelined(target, parts);
        }
        let ChangeParts { source, mut input, on_conflict, returning } = parts;
        let upserts = on_conflict.as_ref().is_some_and(|clause| clause.update.is_some());
        let policies = restrict_change(self, target, (&source, &mut input), (upserts, returning.is_some()))?;
        Ok(Bound::Insert { table: target.table.clone(), input, on_conflict, returning, policies })
    }

    /// The columns that the values go to, in their order.
    pub(super) fn insert_targets<'t>(&self, target: &Target, list: &'t [ast::ObjectName]) -> Result<InsertTargets<'t>> {
        let (overriding, named) = markers::overriding(list);
        let span = Span::empty();
        let whole = |position| ColumnTarget { position, span, is_part: false };
        let mut columns: Vec<Result<ColumnTarget>> = Vec::with_capacity(named.len());
        if named.is_empty() && target.is_view() {
            let names = target.column_names().into_iter();
            columns.extend(names.map(|name| self.column_of_target(target, name, "insert into", span).map(whole)));
        } else if named.is_empty() {
            self.uses_target_columns(target);
            columns.extend(target.table.live_columns().map(|(position, _)| Ok(whole(position))));
        }
        for name in target.columns_with_view_default() {
            self.column_of_target(target, name, "insert into", span)?;
        }
        for (place, tree) in named.iter().enumerate() {
            let at = self.column_target(target, tree, "insert into")?;
            let overlaps = |other: &ColumnTarget| other.position == at.position && !(other.is_part && at.is_part);
            if columns.iter().flatten().any(overlaps) && (!target.is_view() || named[..place].contains(tree)) {
                let message = format!("column \"{}\" specified more than once", target.table.columns[at.position].name);
                return Err(self.error(SqlState::DUPLICATE_COLUMN, message, at.span));
            }
            column_needs::need_on_position(self, target, at.position, Privileges::INSERT);
            columns.push(Ok(at));
        }
        Ok(InsertTargets { named, columns, overriding })
    }

    fn insert_source(
        &mut self,
        target: &Target,
        targets: &InsertTargets<'_>,
        query: Option<&ast::Query>,
    ) -> Result<Logical> {
        let rows = match (query, query.and_then(plain_values)) {
            (None, _) => vec![self.take_row(target, &mut Cells::new(target))?],
            (_, Some(values)) if values.rows.len() == 1 => {
                // One row of the tree may stand for many that are parsed later.
                let mut rows = Vec::new();
                let (last, input) = self.with_set_calls(|binder| {
                    rows = binder.insert_rows(target, targets, values, &Namespace::default())?;
                    Ok(rows.pop().unwrap_or_default())
                })?;
                match input {
                    Some(input) if rows.is_empty() => return Ok(input.projected(last)),
                    Some(_) => {
                        return Err(
                            self.unsupported("a set-returning function in VALUES of several rows", Span::empty())
                        );
                    }
                    None => rows.push(last),
                }
                rows
            }
            (_, Some(values)) => self.insert_rows(target, targets, values, &Namespace::default())?,
            (Some(query), None) => return self.insert_query(target, targets, query),
        };
        Ok(Logical::Values { rows, types: target.table.live_columns().map(|(_, column)| column.data_type).collect() })
    }

    /// Binds the only row of an INSERT. If it calls set-returning functions, it is over the rows of the plan that comes with it.
    fn with_set_calls(
        &mut self,
        bind: impl FnOnce(&mut Self) -> Result<Vec<Expr>>,
    ) -> Result<(Vec<Expr>, Option<Logical>)> {
        let outer = std::mem::take(&mut self.select);
        self.select.values_allow_sets = true;
        let bound = bind(self).and_then(|mut row| {
            let unfolded =
                self.select.has_set_calls.then(|| self.select.unfolded(Logical::one_row(), row.iter_mut().collect()));
            let input = unfolded.transpose()?;
            Ok((row, input))
        });
        self.select = outer;
        bound
    }

    fn insert_query(&mut self, target: &Target, targets: &InsertTargets<'_>, query: &ast::Query) -> Result<Logical> {
        let bound = self.open_query(query)?;
        let width = bound.fields.len();
        if width > targets.columns.len() {
            let message = "INSERT has more expressions than target columns";
            return Err(self.error(SqlState::SYNTAX_ERROR, message, query.span()));
        }
        if let Some(without) = targets.named.get(width) {
            return Err(self.no_value_for(without));
        }
        // An untyped literal for a part of a column takes its type when the part is assigned.
        let mut untyped = vec![None; width];
        let plan = self.retype(bound.plan, |binder, place, expr| {
            let at = targets.columns[place].clone()?;
            let stored = &target.table.columns[at.position];
            match at.is_part {
                false => {
                    let value = binder.assign(expr, &stored.name, stored.data_type, Span::empty())?;
                    constants::collect(&value, &mut binder.constants);
                    Ok(value)
                }
                true if data_type(&expr).kind != TypeKind::Unknown => Ok(expr),
                true => {
                    untyped[place] = Some(expr);
                    Ok(Expr::Literal { value: Value::Null, data_type: DataType::of(TypeKind::Text) })
                }
            }
        })?;
        let (mut cells, namespace) = (Cells::new(target), Namespace::default());
        let scope = Scope { namespace: &namespace, clause: Clause::Values };
        for (place, data_type) in plan.types().into_iter().enumerate().take(width) {
            let value = untyped[place].take().unwrap_or(column(place, data_type));
            self.put_value((target, targets), place, (value, Span::empty()), scope, &mut cells)?;
        }
        let row = self.take_row(target, &mut cells)?;
        row.iter().for_each(|value| constants::collect(value, &mut self.constants));
        Ok(plan.projected(row))
    }

    /// The rows of VALUES with one value for each live column. They may name what `namespace` has.
    pub(super) fn insert_rows(
        &mut self,
        target: &Target,
        targets: &InsertTargets<'_>,
        values: &ast::Values,
        namespace: &Namespace,
    ) -> Result<Vec<Vec<Expr>>> {
        let ast::Values { explicit_row, value_keyword, rows: written } = values;
        let foreign = [(*value_keyword, "VALUE for VALUES"), (*explicit_row, "ROW before a row of VALUES")];
        reject_clauses(self.source, "INSERT", &foreign, Span::empty())?;
        let scope = Scope { namespace, clause: Clause::Values };
        let (mut rows, mut cells, mut width) = (Vec::with_capacity(written.len()), Cells::new(target), None);
        for written in crate::sql::parse::rows(self.source, written) {
            let written = written?;
            let ast::Parens { opening_token, content: row, closing_token: _ } = &*written;
            let row = &self.expanded_items(row, scope)?[..];
            fiber::charge(100 * cells.values.len());
            reject_clauses(self.source, "VALUES", &[(row.is_empty(), "an empty row")], opening_token.0.span)?;
            self.check_width(row, *width.get_or_insert(row.len()), targets.columns.len(), targets.named)?;
            for (place, tree) in row.iter().enumerate() {
                if is_default(tree) {
                    let at = targets.columns[place].clone()?;
                    column_needs::need_on_position(self, target, at.position, Privileges::INSERT);
                    self.check_default_target(at)?;
                    continue;
                }
                let value = self.expression(tree, scope)?;
                // Finding the span of a tree takes a walk over it.
                let is_typed = targets.columns[place]
                    .as_ref()
                    .is_ok_and(|at| !at.is_part && data_type(&value) == target.table.columns[at.position].data_type);
                let span = if is_typed { Span::empty() } else { tree.span() };
                self.put_value((target, targets), place, (value, span), scope, &mut cells)?;
            }
            rows.push(self.take_row(target, &mut cells)?);
        }
        Ok(rows)
    }

    /// Adds the value for the target at `place` of the column list to a row.
    fn put_value(
        &mut self,
        (target, targets): (&Target, &InsertTargets<'_>),
        place: usize,
        value: (Expr, Span),
        scope: Scope<'_>,
        cells: &mut Cells,
    ) -> Result<()> {
        let at = targets.columns[place].clone()?;
        let stored = &target.table.columns[at.position];
        if targets.named.is_empty() {
            column_needs::need_on_position(self, target, at.position, Privileges::INSERT);
        }
        let earlier = cells.values[at.position].take();
        // Two columns of a view may be the same column of its table.
        if earlier.is_some() && !at.is_part {
            let message = format!("multiple assignments to same column \"{}\"", stored.name);
            return Err(self.error(SqlState::SYNTAX_ERROR, message, at.span));
        }
        let before = || earlier.unwrap_or(Expr::Literal { value: Value::Null, data_type: stored.data_type });
        let value = self.stored_value((stored, at), before, value, scope)?;
        cells.values[at.position] = targets.takes_value(stored)?.then_some(value);
        Ok(())
    }

    /// The live columns of the row that was put together, with defaults for those without a value.
    fn take_row(&mut self, target: &Target, cells: &mut Cells) -> Result<Vec<Expr>> {
        let mut row = Vec::with_capacity(cells.values.len());
        for (position, _) in target.table.live_columns() {
            row.push(match (cells.values[position].take(), &mut cells.defaults[position]) {
                (Some(value), _) => value,
                (None, Some(default)) => default.clone(),
                (None, unbound) => unbound.insert(self.target_default(target, position, true)?).clone(),
            });
        }
        Ok(row)
    }

    fn check_width(&self, row: &[ast::Expr], width: usize, targets: usize, named: &[ast::ObjectName]) -> Result<()> {
        let span = || row.first().map_or(Span::empty(), Spanned::span);
        if row.len() != width {
            return Err(self.error(SqlState::SYNTAX_ERROR, "VALUES lists must all be the same length", span()));
        }
        if let Some(extra) = row.get(targets) {
            let message = "INSERT has more expressions than target columns";
            return Err(self.error(SqlState::SYNTAX_ERROR, message, extra.span()));
        }
        match named.get(row.len()) {
            Some(without) => Err(self.no_value_for(without)),
            None => Ok(()),
        }
    }

    fn no_value_for(&self, column: &ast::ObjectName) -> Error {
        self.error(SqlState::SYNTAX_ERROR, "INSERT has more target columns than expressions", column.span())
    }

    /// RETURNING, over the columns of the table that is changed, and of those that the statement names besides.
    pub(super) fn returning(
        &mut self,
        items: Option<&[ast::SelectItem]>,
        namespace: &Namespace,
    ) -> Result<Option<Returning>> {
        let Some(items) = items else { return Ok(None) };
        let subplans = self.subplans.len();
        let outputs = match self.outputs(items, namespace, Clause::Returning) {
            // Any other meaning of these names comes first, such as the variables of a trigger.
            Err(error) if matches!(error.state(), SqlState::UNDEFINED_TABLE | SqlState::UNDEFINED_COLUMN) => {
                self.subplans.truncate(subplans);
                self.modifying_with.has_both_rows = true;
                self.outputs(items, &with_old_and_new(namespace), Clause::Returning)?
            }
            outputs => outputs?,
        };
        let mut expressions = Vec::with_capacity(outputs.len());
        let mut fields = Vec::with_capacity(outputs.len());
        for output in outputs {
            let expression = self.settle(output.expression, output.span)?;
            let data_type = super::collation::field_type(&expression, output.drops_modifier);
            fields.push(Field { name: output.name, data_type, origin: output.origin, domain: output.domain });
            expressions.push(expression);
        }
        Ok(Some(Returning { expressions, fields }))
    }
}

/// The names of RETURNING with `old` and `new`, which are copies of the target.
fn with_old_and_new(namespace: &Namespace) -> Namespace {
    let mut all = namespace.clone();
    let Some(target) = namespace.tables.iter().find(|table| table.is_target) else { return all };
    for (name, start) in [("old", OLD_ROW), ("new", NEW_ROW)] {
        if namespace.tables.iter().all(|table| table.name != name) {
            let mut columns = target.columns.clone();
            // A computed column of a view is NULL too if there is no such row.
            for column in columns.iter_mut().filter(|column| !matches!(column.expression, Expr::Column { .. })) {
                let has_row = Expr::Column { position: HAS_ROW, data_type: DataType::of(TypeKind::Bool) };
                let (branches, data_type) = (vec![(has_row, column.expression.clone())], column.expression.data_type());
                column.expression = Expr::Case { branches, otherwise: None, data_type };
            }
            let mut row = Namespace::of_table(name, None, columns);
            row.set_presence(&Expr::Column { position: HAS_ROW, data_type: DataType::of(TypeKind::Bool) });
            row.shift(start);
            row.may_miss_rows();
            all.tables.append(&mut row.tables);
        }
    }
    all
}

/// Applications tell an inserted row from an updated one by `RETURNING xmax = 0`, so that system column exists there. With
/// ON CONFLICT the pipeline supplies it after the live columns.
fn add_xmax(namespace: &mut Namespace, target: &Target, has_conflict_clause: bool) {
    let Some(own) = namespace.tables.first_mut().filter(|_| !target.is_view() && !target.table.is_multi()) else {
        return;
    };
    let data_type = DataType::of(TypeKind::Oid);
    let mut xmax = plain("xmax", own.columns.len(), data_type, None);
    if !has_conflict_clause {
        xmax.expression = Expr::Literal { value: Value::Oid(0), data_type };
    }
    own.hidden.push(xmax);
}

/// The VALUES list that a query consists of, if it has no other clause. Only there may a value be DEFAULT.
fn plain_values(query: &ast::Query) -> Option<&ast::Values> {
    #[rustfmt::skip]
    let ast::Query {
        with: None, body, order_by: None, limit_clause: None, fetch: None, locks, for_clause: None, settings: None,
        format_clause: None, pipe_operators,
    } = query else { return None };
    match &**body {
        SetExpr::Values(values) if locks.is_empty() && pipe_operators.is_empty() => Some(values),
        _ => None,
    }
}
