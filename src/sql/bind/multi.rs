//! What UPDATE and ON CONFLICT may assign in a multi-leader table.
//!
//! An assignment to a CRDT column is bound as its operands instead of its result: the `bigint` to add to a counter, the `text[]`
//! to add to a set, and each `text` to remove from the set before that.

use super::{Binder, compare::unnested, relation::located, scope::Scope};
use crate::{
    base::{modes::CrdtKind, sqlstate::SqlState, value::Value},
    catalog::{Column, HiddenColumn, Table},
    error::{Error, Result},
    sql::{
        expr::Expr,
        names,
        plan::expressions::{change, walk},
    },
};
use sqlparser::ast::{self, BinaryOperator, Spanned};

impl Binder<'_> {
    /// The position of the hidden column that SET names, if it names one. Only `_context` can be assigned.
    pub(super) fn hidden_target(&self, table: &Table, tree: &ast::ObjectName) -> Result<Option<usize>> {
        let [ast::ObjectNamePart::Identifier(name)] = &tree.0[..] else { return Ok(None) };
        let (name, span) = located(name);
        match table.hidden_columns().find(|(_, hidden)| hidden.name() == name) {
            None => Ok(None),
            Some((position, HiddenColumn::Context)) => Ok(Some(position)),
            Some(_) => {
                let message = format!("cannot assign to hidden column \"{name}\"");
                Err(self
                    .error(SqlState::FEATURE_NOT_SUPPORTED, message, span)
                    .with_hint("Leave it out: it is computed."))
            }
        }
    }

    /// The operands of an assignment to the CRDT column at `position`.
    pub(super) fn crdt_operands(
        &mut self,
        table: &Table,
        (position, kind): (usize, CrdtKind),
        tree: &ast::Expr,
        scope: Scope<'_>,
    ) -> Result<Vec<Expr>> {
        let column = &table.columns[position];
        let place = table.readable_columns().position(|(stored, _)| stored == position);
        let is_own = |expr: &Expr| matches!(expr, Expr::Column { position, .. } if Some(*position) == place);
        let mut own = None;
        for term in terms(tree, kind) {
            if own.is_none() && is_own(&self.expression(term.name, scope)?) {
                own = Some(term);
            }
        }
        let own = own.ok_or_else(|| self.at(not_an_update(column, kind), tree.span()))?;
        if kind == CrdtKind::GSet && !own.removed.is_empty() {
            let message = format!("cannot remove from gset column \"{}\"", column.name);
            let error = self.error(SqlState::INVALID_PARAMETER_VALUE, message, tree.span());
            return Err(error.with_hint("Elements can be removed from an orset column."));
        }
        let mut operands = Vec::new();
        for element in own.removed {
            let bound = self.expression(element, scope)?;
            operands.push(self.assign(bound, &column.name, column.data_type.element(), element.span())?);
        }
        if !own.is_added_to {
            return Ok(operands);
        }
        let (mut bound, mut reads) = (self.expression(tree, scope)?, 0);
        walk(&bound, &mut |part| reads += usize::from(is_own(part)));
        if reads != 1 {
            return Err(self.at(not_an_update(column, kind), tree.span()));
        }
        // With the column at its neutral value, the expression gives what it adds.
        let neutral = if kind.is_counter() { Value::Int8(0) } else { Value::array(Vec::new()) };
        change(&mut bound, &mut |part| {
            if is_own(part) {
                *part = Expr::Literal { value: neutral.clone(), data_type: column.data_type };
            }
        });
        operands.push(self.assign(bound, &column.name, column.data_type, tree.span())?);
        Ok(operands)
    }
}

/// A column reference that an expression adds to or removes from.
struct Term<'t> {
    name: &'t ast::Expr,
    is_added_to: bool,
    removed: Vec<&'t ast::Expr>,
}

/// Those within any nesting of sums, or of concatenations and removals.
fn terms(tree: &ast::Expr, kind: CrdtKind) -> Vec<Term<'_>> {
    let is_name = |tree: &ast::Expr| matches!(tree, ast::Expr::Identifier(_) | ast::Expr::CompoundIdentifier(_));
    // Each pending tree has the number of the removals around it, and whether an addition is.
    let (mut terms, mut removed, mut pending) = (Vec::new(), Vec::new(), vec![(tree, 0, false)]);
    while let Some((tree, removals, is_added_to)) = pending.pop() {
        let (tree, added_to) = (unnested(tree), |operand| (operand, removals, true));
        removed.truncate(removals);
        match (tree, kind.is_counter(), call(tree)) {
            (ast::Expr::BinaryOp { left, op: BinaryOperator::Plus, right }, true, _)
            | (ast::Expr::BinaryOp { left, op: BinaryOperator::StringConcat, right }, false, _) => {
                pending.extend([&**left, &**right].map(added_to));
            }
            (ast::Expr::BinaryOp { left, op: BinaryOperator::Minus, right: _ }, true, _) => {
                pending.push(added_to(&**left))
            }
            (_, false, Some((name, [set, _]))) if name == "array_append" => pending.push(added_to(set)),
            (_, false, Some((name, sets))) if name == "array_cat" => pending.extend(sets.map(added_to)),
            (_, false, Some((name, [set, element]))) if name == "array_remove" => {
                removed.push(element);
                pending.push((set, removals + 1, is_added_to));
            }
            _ if is_name(tree) && (is_added_to || removals > 0) => {
                terms.push(Term { name: tree, is_added_to, removed: removed.clone() })
            }
            _ => {}
        }
    }
    terms
}

/// The name and the arguments of a plain call with two arguments.
fn call(tree: &ast::Expr) -> Option<(String, [&ast::Expr; 2])> {
    #[rustfmt::skip]
    let ast::Expr::Function(ast::Function {
        name, args: ast::FunctionArguments::List(list), uses_odbc_syntax: false, parameters: ast::FunctionArguments::None,
        within_group, filter: None, null_treatment: None, over: None,
    }) = unnested(tree) else { return None };
    let ast::FunctionArgumentList { duplicate_treatment: None, args, clauses } = list else { return None };
    let ([ast::ObjectNamePart::Identifier(name)], [first, second]) = (&name.0[..], &args[..]) else { return None };
    let arguments = [super::generate::plain_argument(first)?, super::generate::plain_argument(second)?];
    (within_group.is_empty() && clauses.is_empty()).then(|| (names::fold(name), arguments))
}

fn not_an_update(column: &Column, kind: CrdtKind) -> Error {
    let name = names::quote(&column.name);
    let hint = match kind {
        CrdtKind::GCounter => format!("Write {name} = {name} + x."),
        CrdtKind::PnCounter => format!("Write {name} = {name} + x, or {name} = {name} - x."),
        CrdtKind::GSet => format!("Write {name} = array_append({name}, x), or {name} = {name} || array."),
        CrdtKind::OrSet => format!("Assign array_append({name}, x), {name} || array, or array_remove({name}, x)."),
    };
    Error::new(SqlState::FEATURE_NOT_SUPPORTED, format!("cannot overwrite {} column \"{}\"", kind.name(), column.name))
        .with_detail("Only updates that commute can be merged.")
        .with_hint(hint)
}

/// Refuses assignments to the primary key of a multi-leader table. `excluded` is where the proposed row of ON CONFLICT begins:
/// assigning a key column from it changes nothing, and is left out.
pub(super) fn check_key_stays(
    table: &Table,
    assignments: &mut Vec<(usize, Expr)>,
    excluded: Option<usize>,
) -> Result<()> {
    if !table.is_multi() {
        return Ok(());
    }
    let is_key = |position: usize| table.key_positions().any(|key| key == position);
    let proposed = |position: usize| Some(excluded? + table.readable_columns().position(|(at, _)| at == position)?);
    assignments.retain(|(target, value)| {
        !is_key(*target) || !matches!(value, Expr::Column { position, .. } if Some(*position) == proposed(*target))
    });
    let Some((position, _)) = assignments.iter().find(|(position, _)| is_key(*position)) else { return Ok(()) };
    let message = format!("cannot update key column \"{}\" of a multi-leader table", table.columns[*position].name);
    Err(Error::new(SqlState::FEATURE_NOT_SUPPORTED, message)
        .with_detail("Writes are atomic per row, and a new key is another row.")
        .with_hint("INSERT the new row, then DELETE the old one."))
}
