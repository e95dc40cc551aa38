//! UPDATE and DELETE.

use super::{
    Binder, Bound, Returning, column_needs,
    from::Source,
    key_shift::{KeyShift, key_shift},
    locking::{in_key_order, is_one_row},
    planning,
    policies::restrict_change,
    refusal::{no_such_clause, reject_clauses},
    relation::located,
    row_identity::{picking_hash, with_row_identity, without_collisions},
    scope::{Clause, Scope},
    target::Target,
    write::ChangeParts,
};
use crate::{
    base::{ids::ColumnId, sqlstate::SqlState, value::Value},
    catalog::{HiddenColumn, Privileges, Table, trigger::TriggerEvent},
    error::Result,
    sql::{
        expr::{Comparison, Expr, functions::current_of::CursorColumn},
        parse::markers,
        plan::{
            JoinKind, SortKey, SubplanKind, SubplanRuns,
            expressions::{RoutineCalls, any, column, columns_of, conjuncts, needs_coordinator},
            logical::{BoundSubplan, Logical},
            write::ChangeSource,
        },
    },
};
use sqlparser::{
    ast::{self, UpdateTableFromKind},
    tokenizer::Span,
};

/// The bound clauses of UPDATE or DELETE.
struct Modification {
    /// The target's rows with their keys, and beside them those of the other tables.
    rows: Logical,
    condition: Vec<Expr>,
    /// `None` deletes.
    assignments: Option<Vec<(usize, Expr)>>,
    returning: Option<Returning>,
}

/// The order in which the rows of a change are computed.
#[derive(Clone, Copy)]
enum RowOrder {
    Any,
    /// Each row is locked before the next is computed, and equal statements must wait in the same order.
    ByStoredKey,
    /// The nearest to the order of insertion, in which PostgreSQL's rows free and take their keys.
    ByPrimaryKey,
    /// By the column at this place, so that `SET k = k - 1` frees each key before the next row takes it.
    ByColumn(usize),
}

/// Sorts the rows of a table, which the plan's columns begin with.
fn in_primary_key_order(plan: Logical, table: &Table) -> Logical {
    let places = table.key_positions().filter_map(|key| table.readable_columns().position(|(at, _)| at == key));
    sorted_by(plan, places)
}

fn sorted_by(plan: Logical, places: impl Iterator<Item = usize>) -> Logical {
    let types = plan.types();
    let keys =
        places.map(|place| SortKey { expression: column(place, types[place]), descending: false, nulls_first: false });
    Logical::Sort { input: Box::new(plan), keys: keys.collect() }
}

impl Modification {
    fn expressions(&self) -> impl Iterator<Item = &Expr> {
        let values = self.assignments.iter().flatten().map(|(_, value)| value);
        self.condition.iter().chain(values).chain(self.returning.iter().flat_map(|returning| &returning.expressions))
    }

    /// Moves the conditions that reveal nothing to the target's scan, where they can choose an index.
    fn filter_below_barrier(&mut self) {
        let mut scan = &mut self.rows;
        while let Logical::Join { left: input, .. } | Logical::Limit { input, .. } | Logical::Filter { input, .. } =
            scan
        {
            scan = input;
        }
        if matches!(scan, Logical::Scan { .. }) {
            let width = scan.width();
            let moved = self.condition.extract_if(.., |condition| is_leakproof(condition, width)).collect();
            *scan = std::mem::replace(scan, Logical::one_row()).filtered(moved);
        }
    }

    /// How it shifts a unique key, if it may do so in several rows.
    fn key_shift(&self, table: &Table) -> Option<KeyShift> {
        key_shift(table, self.assignments.as_ref()?)
            .filter(|_| !is_one_row(&self.rows.clone().filtered(self.condition.clone())))
    }

    /// Whether rows may leave their primary keys.
    fn moves_rows(&self, table: &Table) -> bool {
        let assigned = self.assignments.as_ref();
        table.key_positions().any(|key| assigned.is_none_or(|all| all.iter().any(|(position, _)| *position == key)))
    }

    /// The query for the rows with their new values, the positions of those values, and RETURNING.
    fn into_query(self, table: &Table, order: RowOrder) -> (Logical, Option<Vec<usize>>, Option<Returning>) {
        let Modification { rows, condition, assignments, returning } = self;
        let plan = rows.filtered(condition);
        // The table's own columns and the key; the others are read for RETURNING only.
        let own = table.readable_columns().count() + 1;
        let plan = match order {
            RowOrder::ByStoredKey if !is_one_row(&plan) => in_key_order(plan, own - 1..own),
            RowOrder::ByPrimaryKey if !is_one_row(&plan) => in_primary_key_order(plan, table),
            RowOrder::ByColumn(place) if !is_one_row(&plan) => sorted_by(plan, std::iter::once(place)),
            _ => plan,
        };
        let kept = if returning.is_some() { plan.width() } else { own };
        let types = plan.types().into_iter().enumerate().take(kept);
        let mut expressions: Vec<Expr> = types.map(|(place, data_type)| column(place, data_type)).collect();
        // Reading these takes time, and fails for a row whose generated column cannot be computed. Only DELETE returns old values.
        let returned = returning.iter().filter(|_| assignments.is_none()).flat_map(|it| &it.expressions);
        let returned = Vec::from_iter(returned.filter(|_| table.is_multi()).flat_map(columns_of));
        for (place, (position, column)) in table.readable_columns().enumerate() {
            if (column.hidden == Some(HiddenColumn::Versions) || table.is_computed(position))
                && !returned.contains(&place)
            {
                expressions[place] = Expr::Literal { value: Value::Null, data_type: column.data_type };
            }
        }
        let updated = assignments.map(|assignments| {
            let (positions, values): (Vec<usize>, Vec<Expr>) = assignments.into_iter().unzip();
            expressions.extend(values);
            positions
        });
        (plan.projected(expressions), updated, returning)
    }
}

/// Whether a condition only compares scalars among the first `width` columns and constants, so that no row can make it fail.
fn is_leakproof(condition: &Expr, width: usize) -> bool {
    let is_constant = |part: &Expr| matches!(part, Expr::Literal { .. } | Expr::Parameter { .. });
    !any(condition, &|part| match part {
        Expr::Column { position, data_type } => *position >= width || data_type.kind.is_row(),
        Expr::Compare { .. } | Expr::InList { .. } | Expr::IsNull { .. } | Expr::And(_) => false,
        Expr::Cast { operand, .. } => !is_constant(operand),
        other => !is_constant(other),
    })
}

/// Whether a change of a table can involve none of its triggers, index expressions and referencing tables.
fn is_local_change(table: &Table, event: TriggerEvent) -> bool {
    table.index_expressions().next().is_none()
        && !table.triggers.iter().any(|trigger| trigger.events.contains(&event))
        && (event != TriggerEvent::Delete || table.referenced_by.is_empty())
}

/// Whether a new value of a column may violate a constraint other than NOT NULL and immediate uniqueness, or change a
/// generated column.
fn is_constrained(table: &Table, id: ColumnId) -> bool {
    let is_referenced = !table.referenced_by.is_empty();
    let mut unique = table.indexes.iter().filter(|index| index.unique && (is_referenced || !index.is_immediate()));
    table.checks.iter().any(|check| !check.validated || check.columns.contains(&id))
        || table.foreign_keys.iter().any(|key| key.columns.contains(&id))
        || is_referenced && table.primary_key.as_ref().is_some_and(|key| key.columns.contains(&id))
        || unique.any(|index| index.columns.iter().any(|part| part.column == id))
        || table.live_columns().any(|(_, column)| {
            column.generated.as_ref().is_some_and(|sql| column.id == id || sql.row_columns().any(|read| read == id))
        })
}

impl Binder<'_> {
    pub(super) fn update(&mut self, update: &ast::Update) -> Result<Bound> {
        // Optimizer hints are comments.
        #[rustfmt::skip]
        let ast::Update {
            update_token, optimizer_hints: _, table, assignments: set, from, selection, returning, output, or, order_by,
            limit, on_cluster, settings,
        } = update;
        let span = update_token.0.span;
        let foreign = [
            (output.is_some(), "OUTPUT"),
            (or.is_some(), "OR"),
            (!order_by.is_empty(), "ORDER BY"),
            (limit.is_some(), "LIMIT"),
            (on_cluster.is_some(), "ON CLUSTER"),
            (settings.is_some(), "SETTINGS"),
        ];
        reject_clauses(self.source, "UPDATE", &foreign, span)?;
        let from: &[ast::TableWithJoins] = match from {
            None => &[],
            Some(UpdateTableFromKind::AfterSet(tables)) => tables,
            Some(UpdateTableFromKind::BeforeSet(_)) => {
                return Err(no_such_clause(self.source, "UPDATE", "FROM before SET", span));
            }
        };
        let target = self.only_target("UPDATE", table, Privileges::UPDATE, span)?;
        let source = self.beside(&target, from, span)?;
        let mut assignments = self.assignments(set, &target, &source.1, 0)?;
        super::multi::check_key_stays(&target.table, &mut assignments, None).map_err(|error| self.at(error, span))?;
        self.modify(&target, source, Some(assignments), (selection.as_ref(), returning.as_deref()))
    }

    pub(super) fn delete(&mut self, delete: &ast::Delete) -> Result<Bound> {
        // Optimizer hints are comments.
        #[rustfmt::skip]
        let ast::Delete {
            delete_token, optimizer_hints: _, tables, from, using, selection, returning, output, order_by, limit,
            on_cluster, settings,
        } = delete;
        let span = delete_token.0.span;
        let foreign = [
            (!tables.is_empty(), "tables before FROM"),
            (output.is_some(), "OUTPUT"),
            (!order_by.is_empty(), "ORDER BY"),
            (limit.is_some(), "LIMIT"),
            (on_cluster.is_some(), "ON CLUSTER"),
            (settings.is_some(), "SETTINGS"),
        ];
        reject_clauses(self.source, "DELETE", &foreign, span)?;
        let ast::FromTable::WithFromKeyword(tables) = from else {
            return Err(no_such_clause(self.source, "DELETE", "a table without FROM", span));
        };
        let [table] = tables.as_slice() else {
            return Err(self.error(SqlState::SYNTAX_ERROR, "DELETE takes one table", span));
        };
        let using = using.as_deref().unwrap_or_default();
        let target = self.only_target("DELETE", table, Privileges::DELETE, span)?;
        let source = self.beside(&target, using, span)?;
        self.modify(&target, source, None, (selection.as_ref(), returning.as_deref()))
    }

    fn only_target(
        &mut self,
        statement: &str,
        tree: &ast::TableWithJoins,
        privileges: Privileges,
        span: Span,
    ) -> Result<Target> {
        let ast::TableWithJoins { relation, joins } = tree;
        reject_clauses(self.source, statement, &[(!joins.is_empty(), "a join as its target")], span)?;
        self.target(statement, relation, privileges, span)
    }

    /// The target's rows with those of other tables beside them.
    fn beside(&mut self, target: &Target, tables: &[ast::TableWithJoins], span: Span) -> Result<Source> {
        let mut rows =
            if target.is_view() { target.rows() } else { with_row_identity(self, target.rows(), &target.table)? };
        column_needs::follow_hidden(self, target.table.id.0, &mut rows.1);
        if tables.is_empty() {
            return Ok(rows);
        }
        let others = self.from(tables)?;
        self.cross(rows, others, JoinKind::Inner, span)
    }

    /// Binds WHERE and RETURNING, and chooses where the rows are changed.
    fn modify(
        &mut self,
        target: &Target,
        (rows, namespace): Source,
        assignments: Option<Vec<(usize, Expr)>>,
        (selection, returning): (Option<&ast::Expr>, Option<&[ast::SelectItem]>),
    ) -> Result<Bound> {
        let scope = Scope { namespace: &namespace, clause: Clause::Where };
        let condition = selection.map_or(Ok(Vec::new()), |tree| self.restriction(target, tree, scope))?;
        let returning = self.returning(returning, &namespace)?;
        let mut change = Modification { rows, condition, assignments, returning };
        self.need_to_read_target(target, change.expressions())?;
        change.condition.splice(0..0, target.view_conditions());
        if target.has_barrier() {
            change.filter_below_barrier();
        }
        let table = target.table.clone();
        if let Some(ctid) = picking_hash(&namespace, &change.condition) {
            change.rows =
                without_collisions(change.rows.filtered(std::mem::take(&mut change.condition)), &table, ctid)?;
        }
        if table.is_multi() {
            self.check_multi_leader(target)?;
            let (mut input, updated, returning) = change.into_query(&table, RowOrder::Any);
            let source = if updated.is_some() { ChangeSource::Update(Vec::new()) } else { ChangeSource::Delete };
            let policies = restrict_change(self, target, (&source, &mut input), (false, returning.is_some()))?;
            return Ok(Bound::ChangeFound { table, input, updated, returning, policies });
        }
        if !self.fits_fragments(target, &change) {
            let order = self.row_order(target, &change);
            let (input, updated, returning) = change.into_query(&table, order);
            let source = updated.map_or(ChangeSource::Delete, ChangeSource::Update);
            return self.pipelined(target, ChangeParts { source, input, on_conflict: None, returning });
        }
        let Modification { rows: mut input, condition, assignments, returning } = change;
        if let Logical::Scan { filter, .. } = &mut input {
            *filter = condition;
        }
        Ok(match assignments {
            Some(assignments) => Bound::Update { table, input, assignments, returning },
            None => Bound::Delete { table, input, returning },
        })
    }

    fn row_order(&self, target: &Target, change: &Modification) -> RowOrder {
        let Some(assignments) = &change.assignments else { return RowOrder::Any };
        // A join may bring an order of its own.
        let (shift, is_scan) = (change.key_shift(&target.table), matches!(change.rows, Logical::Scan { .. }));
        let order = if let Some(KeyShift::Down(place)) = shift {
            RowOrder::ByColumn(place)
        } else if is_scan && (shift.is_some() || change.moves_rows(&target.table)) {
            if target.table.primary_key.is_some() { RowOrder::ByPrimaryKey } else { RowOrder::ByStoredKey }
        } else if self.calls_in(assignments.iter().map(|(_, value)| value)) == RoutineCalls::Volatile {
            RowOrder::ByStoredKey
        } else {
            return RowOrder::Any;
        };
        // A volatile routine that chooses the rows must find the earlier ones written.
        let may_sort = self.calls_in(change.condition.iter()) != RoutineCalls::Volatile
            && self.calls_in_plan(&change.rows) != RoutineCalls::Volatile
            && !target.has_instead_triggers();
        if may_sort { order } else { RowOrder::Any }
    }

    /// Whether the rows can be changed where they lie: a scan finds them, and the change involves no stored SQL.
    fn fits_fragments(&self, target: &Target, change: &Modification) -> bool {
        let table = &target.table;
        let event = if change.assignments.is_some() { TriggerEvent::Update } else { TriggerEvent::Delete };
        let mut assigned = change.assignments.iter().flatten().map(|(position, _)| &table.columns[*position]);
        let is_under_cursor = change.moves_rows(table) && self.context.statistics.is_followed(table);
        matches!(change.rows, Logical::Scan { .. })
            && !self.always_needs_pipeline(target)
            && !change.expressions().any(needs_coordinator)
            && !self.may_write(change.expressions())
            && is_local_change(table, event)
            && !is_under_cursor
            && change.key_shift(table).is_none()
            && !assigned.any(|column| is_constrained(table, column.id) || self.has_domain(column))
            && !planning::unites_indexes(&change.rows, &change.condition, self.context)
    }

    /// What must hold for a row to be changed.
    fn restriction(&mut self, target: &Target, tree: &ast::Expr, scope: Scope<'_>) -> Result<Vec<Expr>> {
        if let Some(cursor) = markers::current_of(tree) {
            return self.current_of(target, cursor);
        }
        self.condition(tree, "WHERE", scope).map(conjuncts)
    }

    /// The primary key equals that of a cursor's row. Each of its values is a subplan, so a single row is looked up.
    fn current_of(&mut self, target: &Target, cursor: &ast::Ident) -> Result<Vec<Expr>> {
        let (table, (cursor, span)) = (&target.table, located(cursor));
        if target.is_view() || table.primary_key.is_none() {
            let what = "WHERE CURRENT OF on a view or on a table without a primary key";
            return Err(self.unsupported(what, span).with_hint("Name the row by its values."));
        }
        let mut condition = Vec::new();
        for (place, (position, stored)) in table.readable_columns().enumerate() {
            if !table.key_positions().any(|key| key == position) {
                continue;
            }
            column_needs::need_on_position(self, target, position, Privileges::SELECT);
            let (data_type, number) = (stored.data_type, self.subplans.len());
            let value = CursorColumn { cursor: cursor.clone(), table: table.id, column: stored.id }.call(data_type)?;
            let (plan, kind) = (Logical::one_row().projected(vec![value]), SubplanKind::Scalar);
            self.subplans.push(BoundSubplan { plan, kind, runs: SubplanRuns::Once, is_volatile: true });
            let (left, right) = (Box::new(column(place, data_type)), Box::new(Expr::Subplan { number, data_type }));
            condition.push(Expr::Compare { operator: Comparison::Equal, left, right });
        }
        Ok(condition)
    }
}
