//! WITH RECURSIVE: queries that read themselves, or later queries of their list.
//!
//! A query is bound when its turn comes. If it names one that is not bound yet, that one is bound first and the attempt repeated.

use super::{
    Visible,
    search::{CARRIED, Clauses, nested_reference},
};
use crate::{
    base::{
        fiber,
        sqlstate::SqlState,
        types::{DataType, TypeKind},
    },
    error::{Error, Result},
    sql::{
        bind::{
            Binder, Query,
            clauses::{Alias, QueryClauses, Tail, query_clauses},
            collation::{require_equality, without_length},
            errors::no_common_type,
            relation::Name,
            scope::{Namespace, ScopeColumn, plain},
            size::{check_depth, count_implied},
            subquery::new_slot,
        },
        expr::{
            Expr,
            function::type_name,
            resolve::{common_type, is_unknown},
        },
        names,
        plan::{Field, Generator, JoinKind, SubplanRuns, coordinated::Nesting, logical::Logical},
    },
};
use sqlparser::{
    ast::{self, SetExpr, SetOperator, SetQuantifier},
    tokenizer::Span,
};

/// What a repeated attempt counts for in [`count_implied`], which bounds the attempts of nested lists.
const ATTEMPT_NODES: usize = 200;

/// A query of a WITH RECURSIVE list that is not completely bound.
pub(super) enum Unfinished {
    NotBegun,
    /// It must not be read where binding is. This continues the message that begins with its name.
    Unreadable(&'static str),
    /// It waits for another query of its list.
    Waiting,
    /// Its recursive term is being bound.
    Recursing(WorkTable),
}

/// The rows of the previous iteration.
pub(super) struct WorkTable {
    slot: usize,
    columns: Vec<ScopeColumn>,
    clauses: Clauses,
    /// Its level among the queries around.
    depth: usize,
    is_read: bool,
}

impl Binder<'_> {
    /// Binds the queries of a WITH RECURSIVE list, and brings them into scope.
    pub(super) fn define_recursive(&mut self, trees: &[ast::Cte]) -> Result<()> {
        let queries = super::search::with_their_clauses(trees);
        let (first_visible, first) = (self.with.visible.len(), self.with.unfinished.len());
        for (tree, _) in &queries {
            let name = self.new_cte_name(tree, first_visible)?;
            self.with.visible.push((name, Visible::Unfinished(self.with.unfinished.len())));
            self.with.unfinished.push(Unfinished::NotBegun);
        }
        let mut pending: Vec<usize> = (0..queries.len()).rev().collect();
        while let Some(&number) = pending.last() {
            if let Visible::Defined(_) = self.with.visible[first_visible + number].1 {
                pending.pop();
                continue;
            }
            let ((tree, clauses), first_subplan) = (queries[number], self.subplans.len());
            let bound =
                self.cte(tree, |binder, alias| binder.recursive_query(&tree.query, alias, clauses, first + number));
            match (bound, self.with.wanted.take_if(|wanted| *wanted >= first)) {
                (Ok(place), _) => self.with.visible[first_visible + number].1 = Visible::Defined(place),
                (Err(error), None) => return Err(error),
                (Err(_), Some(wanted)) => {
                    count_implied(self.context, ATTEMPT_NODES)?;
                    for abandoned in self.subplans[first_subplan..].iter_mut().filter(|it| it.runs != SubplanRuns::Slot)
                    {
                        (abandoned.plan, abandoned.runs) = (Logical::one_row(), SubplanRuns::Never);
                    }
                    self.with.unfinished[first + number] = Unfinished::Waiting;
                    pending.push(wanted - first);
                }
            }
        }
        Ok(())
    }

    /// Binds a query that may read itself, as the unfinished one of this number.
    fn recursive_query(
        &mut self,
        tree: &ast::Query,
        alias: &Alias<'_>,
        clauses: &[ast::Cte],
        own: usize,
    ) -> Result<Query> {
        self.with.unfinished[own] =
            Unfinished::Unreadable("does not have the form non-recursive-term UNION [ALL] recursive-term");
        let mut tree = tree;
        let QueryClauses { with, body, tail } = loop {
            match query_clauses(self.source, tree)? {
                QueryClauses { with: None, body: SetExpr::Query(inner), tail } if tail.is_empty() => tree = inner,
                clauses => break clauses,
            }
        };
        let SetExpr::SetOperation { left, op: SetOperator::Union, set_quantifier, right } = body else {
            return self.without_clauses(clauses, alias).and_then(|()| self.query(tree));
        };
        let is_distinct = match set_quantifier {
            SetQuantifier::All => false,
            SetQuantifier::None | SetQuantifier::Distinct => true,
            _ => return self.query(tree),
        };
        self.with.unfinished[own] = Unfinished::Unreadable("must not be read within its non-recursive term");
        self.with_clause(with, |binder| {
            let initial = binder.set_expression(left)?;
            let (table, step) = binder.recursive_term((&initial, right), alias, clauses, own)?;
            if table.is_read {
                return binder.recursive_union((initial, step), table, (is_distinct, tail), alias);
            }
            binder.without_clauses(clauses, alias)?;
            let union = binder.union_of((initial, left), (step, right), is_distinct)?;
            let bound = binder.with_tail(union, tail)?;
            binder.settle_query(bound)
        })
    }

    fn without_clauses(&self, clauses: &[ast::Cte], alias: &Alias<'_>) -> Result<()> {
        if clauses.is_empty() {
            Ok(())
        } else {
            Err(self.error(SqlState::SYNTAX_ERROR, "WITH query is not recursive", alias.name.span))
        }
    }

    fn recursive_term(
        &mut self,
        (initial, tree): (&Query, &SetExpr),
        alias: &Alias<'_>,
        clauses: &[ast::Cte],
        own: usize,
    ) -> Result<(WorkTable, Query)> {
        let settled = |data_type: DataType| {
            if is_unknown(data_type) { DataType::of(TypeKind::Text) } else { without_length(data_type) }
        };
        let columns = initial.fields.iter().enumerate().map(|(place, it)| ScopeColumn {
            domain: it.domain,
            ..plain(&it.name, place, settled(it.data_type), None)
        });
        let columns = self.aliased_columns(columns.collect(), alias)?;
        let clauses = self.search_and_cycle(clauses, &columns)?;
        let (slot, depth) = (new_slot(&mut self.subplans), self.around.len());
        self.with.unfinished[own] = Unfinished::Recursing(WorkTable { slot, columns, clauses, depth, is_read: false });
        // A level of its own makes the WITH queries inside that read the work table depend on it.
        let (step, _) = self.beside_left(&mut Namespace::default(), depth, |binder| binder.set_expression(tree))?;
        match std::mem::replace(&mut self.with.unfinished[own], Unfinished::Waiting) {
            Unfinished::Recursing(table) => Ok((table, step)),
            _ => Err(Error::internal("a recursive query has lost its work table")),
        }
    }

    fn recursive_union(
        &mut self,
        (initial, step): (Query, Query),
        table: WorkTable,
        (is_distinct, tail): (bool, Tail<'_>),
        alias: &Alias<'_>,
    ) -> Result<Query> {
        let (name, span) = (names::fold(alias.name), alias.name.span);
        if !tail.is_empty() {
            return Err(self.unsupported("ORDER BY, LIMIT, OFFSET or FOR UPDATE in a recursive query", span));
        }
        if let Some(message) = misuse(&step.plan, table.slot, &name) {
            return Err(self.error(SqlState::INVALID_RECURSION, message, span));
        }
        let mut types: Vec<DataType> = table.columns.iter().map(|column| column.expression.data_type()).collect();
        types.extend(table.clauses.added().iter().map(|(_, data_type)| *data_type));
        if types.len() > table.columns.len() && step.fields.last().is_none_or(|field| field.name != CARRIED) {
            return Err(self.at(nested_reference(), span));
        }
        if step.fields.len() != types.len() {
            return Err(self.error(
                SqlState::SYNTAX_ERROR,
                "each UNION query must have the same number of columns",
                span,
            ));
        }
        for (number, (&own, field)) in (1..).zip(types.iter().zip(&step.fields)) {
            self.check_recursive_type((own, field.data_type), (&name, number), span)?;
            if is_distinct {
                require_equality(self.source, own, span)?;
            }
        }
        let domain = |(first, next): (&Field, &Field)| first.domain.filter(|_| first.domain == next.domain);
        let domains = Vec::from_iter(initial.fields.iter().zip(&step.fields).map(domain));
        let cast = |binder: &mut Self, position: usize, expr| binder.implicit(expr, types[position], span);
        let (first, next) = (self.retype(initial.plan, cast)?, self.retype(step.plan, cast)?);
        let (first, next) = table.clauses.computed(first, next)?;
        let names =
            table.columns.into_iter().map(|column| column.name).chain(table.clauses.added().into_iter().map(|it| it.0));
        let fields = names
            .zip(types)
            .zip(domains.into_iter().chain(std::iter::repeat(None)))
            .map(|((name, data_type), domain)| Field { name, data_type, origin: None, domain })
            .collect();
        let plan = first.nested(next, Nesting::Recursive { slot: table.slot, is_distinct });
        check_depth(&plan)?;
        Ok(Query { plan, fields })
    }

    /// The first term alone decides the type of a column.
    fn check_recursive_type(
        &self,
        (first, next): (DataType, DataType),
        (name, number): (&str, usize),
        span: Span,
    ) -> Result<()> {
        let common =
            common_type(&[first, next]).ok_or_else(|| no_common_type(self.source, "UNION", first, next, span))?;
        if (common.kind, common.array) == (first.kind, first.array) {
            return Ok(());
        }
        let (first, common) = (type_name(first), type_name(common));
        let message = format!(
            "recursive query \"{name}\" column {number} has type {first} in non-recursive term but type {common} overall"
        );
        Err(self
            .error(SqlState::DATATYPE_MISMATCH, message, span)
            .with_hint("Cast the output of the non-recursive term to the correct type."))
    }

    /// A use of an unfinished query: its work table, the columns, and those that `*` does not show.
    pub(super) fn unfinished_rows(
        &mut self,
        name: &Name,
        number: usize,
    ) -> Result<(Logical, Vec<ScopeColumn>, Vec<ScopeColumn>)> {
        let in_subquery = |depth: usize| self.is_in_subquery_since(depth);
        let problem = match &self.with.unfinished[number] {
            Unfinished::NotBegun => {
                self.with.wanted = Some(number);
                "is not bound yet"
            }
            Unfinished::Waiting => return Err(self.unsupported("mutual recursion between WITH items", name.span)),
            Unfinished::Unreadable(problem) => *problem,
            Unfinished::Recursing(table) if in_subquery(table.depth) => "must not be read within a subquery",
            Unfinished::Recursing(table) if table.is_read => "must not be read more than once",
            Unfinished::Recursing(table) => {
                let (depth, columns) = (table.depth, table.columns.clone());
                let rows = Expr::Subplan { number: table.slot, data_type: DataType::array_of(TypeKind::Record) };
                let types = columns.iter().map(|column| column.expression.data_type());
                let types = types.chain(table.clauses.added().into_iter().map(|(_, data_type)| data_type)).collect();
                let (plan, hidden) =
                    table.clauses.of_work_table(Logical::Generate { generator: Generator::WorkTable(rows), types });
                if let Unfinished::Recursing(table) = &mut self.with.unfinished[number] {
                    table.is_read = true;
                }
                self.name_around(depth);
                return Ok((plan, columns, hidden));
            }
        };
        Err(self.error(SqlState::INVALID_RECURSION, format!("recursive query \"{}\" {problem}", name.name), name.span))
    }
}

/// What is wrong with the place of the work table in a recursive term, if anything.
fn misuse(plan: &Logical, slot: usize, name: &str) -> Option<String> {
    let is_work_table = |plan: &Logical| matches!(plan, Logical::Generate { generator: Generator::WorkTable(Expr::Subplan { number, .. }), .. } if *number == slot);
    let reads_it = |plan: &Logical| {
        let mut found = false;
        plan.each_operator(&mut |operator| found |= is_work_table(operator));
        found
    };
    let mut problem = None;
    plan.each_operator(&mut |operator| match operator {
        Logical::Join { left, right, kind, .. }
            if matches!(kind, JoinKind::Left | JoinKind::Full) && reads_it(right)
                || matches!(kind, JoinKind::Right | JoinKind::Full) && reads_it(left) =>
        {
            problem = Some(format!("recursive reference to query \"{name}\" must not appear within an outer join"));
        }
        Logical::Aggregate { input, aggregates, .. } if !aggregates.is_empty() && is_in_from(input, &is_work_table) => {
            problem = Some("aggregate functions are not allowed in a recursive query's recursive term".to_owned());
        }
        _ => {}
    });
    problem
}

/// Whether a plan is an item of the FROM clause that `from` is made of, and not of a subquery there.
fn is_in_from(from: &Logical, is_it: &dyn Fn(&Logical) -> bool) -> bool {
    let is_clause = matches!(from, Logical::Filter { .. } | Logical::Join { .. } | Logical::Nested { .. });
    is_it(from) || is_clause && from.inputs().into_iter().any(|input| fiber::recurse(|| is_in_from(input, is_it)))
}
