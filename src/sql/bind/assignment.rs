//! Values for columns: SET, and targets with subscripts or field names.

use super::{
    Binder, column_needs,
    compare::unnested,
    relation::located,
    scope::{Clause, Namespace, Scope},
    target::Target,
};
use crate::{
    base::{
        sqlstate::SqlState,
        types::{DataType, TypeKind},
        value::Value,
    },
    catalog::{Column, Privileges},
    error::{Error, Result},
    sql::{
        expr::{Expr, function::type_name, registry},
        names,
        parse::{
            self,
            markers::{self, ListItem},
        },
        plan::expressions::column,
    },
};
use sqlparser::{
    ast::{self, AccessExpr, AssignmentTarget, Spanned},
    tokenizer::Span,
};

/// A column, or a part of one, that gets a value.
#[derive(Clone, Copy)]
pub(super) struct ColumnTarget {
    /// In `table.columns`.
    pub position: usize,
    /// Where it is written.
    pub span: Span,
    /// It has subscripts or field names.
    pub is_part: bool,
}

/// The new values that SET has given so far, by stored position.
#[derive(Default)]
struct Assignments {
    values: Vec<(usize, Expr)>,
    /// The positions that were assigned as a whole.
    whole: Vec<usize>,
}

/// A value as it is written in SET.
enum Written<'t> {
    Tree(&'t ast::Expr),
    /// A column of a subquery.
    Bound(Expr, Span),
}

/// Whether a value is the word DEFAULT.
pub(in crate::sql) fn is_default(tree: &ast::Expr) -> bool {
    matches!(tree, ast::Expr::Identifier(ast::Ident { value, quote_style: None, span: _ }) if value.eq_ignore_ascii_case("default"))
}

/// The fields of `(a, b)` or `ROW(a, b)`.
pub(in crate::sql) fn row_fields(tree: &ast::Expr) -> Option<Vec<&ast::Expr>> {
    let call = match tree {
        ast::Expr::Tuple(fields) => return Some(fields.iter().collect()),
        ast::Expr::Function(call) => call,
        _ => return None,
    };
    #[rustfmt::skip]
    let ast::Function {
        name, uses_odbc_syntax: false, parameters: ast::FunctionArguments::None,
        args: ast::FunctionArguments::List(list), within_group, filter: None, null_treatment: None, over: None,
    } = call else { return None };
    let ast::FunctionArgumentList { duplicate_treatment: None, args, clauses } = list else { return None };
    let is_row = matches!(name.0.as_slice(), [ast::ObjectNamePart::Identifier(name)] if names::fold(name) == "row");
    let fields = args.iter().map(|argument| match argument {
        ast::FunctionArg::Unnamed(ast::FunctionArgExpr::Expr(field)) => Some(field),
        _ => None,
    });
    fields.collect::<Option<_>>().filter(|_| is_row && within_group.is_empty() && clauses.is_empty())
}

/// A target such as `a.b[1]` as its column and the steps into it.
pub(in crate::sql) fn steps_of(tree: &ast::Expr) -> Option<(ast::Ident, Vec<AccessExpr>)> {
    match tree {
        ast::Expr::Identifier(name) => Some((name.clone(), Vec::new())),
        ast::Expr::CompoundIdentifier(parts) => {
            let (first, fields) = parts.split_first()?;
            let fields = fields.iter().map(|field| AccessExpr::Dot(ast::Expr::Identifier(field.clone())));
            Some((first.clone(), fields.collect()))
        }
        ast::Expr::CompoundFieldAccess { root, access_chain } => {
            let (first, mut steps) = steps_of(root)?;
            steps.extend(access_chain.iter().cloned());
            Some((first, steps))
        }
        _ => None,
    }
}

/// The error for a value for a column that is generated always, if it is one. `is_insert` is false for UPDATE.
pub(super) fn generated_always(column: &Column, is_insert: bool) -> Option<Error> {
    let name = &column.name;
    let detail = match (&column.generated, column.identity) {
        (Some(_), _) => format!("Column \"{name}\" is a generated column."),
        (None, Some(identity)) if identity.always => {
            format!("Column \"{name}\" is an identity column defined as GENERATED ALWAYS.")
        }
        _ => return None,
    };
    let message = match is_insert {
        true => format!("cannot insert a non-DEFAULT value into column \"{name}\""),
        false => format!("column \"{name}\" can only be updated to DEFAULT"),
    };
    let error = Error::new(SqlState::GENERATED_ALWAYS, message).with_detail(detail);
    Some(match is_insert && column.generated.is_none() {
        true => error.with_hint("Use OVERRIDING SYSTEM VALUE to override."),
        false => error,
    })
}

fn internal_call(name: &str, arguments: Vec<Expr>, data_type: DataType) -> Result<Expr> {
    Ok(Expr::Call { function: registry::find_internal(name)?, arguments, data_type })
}

impl Binder<'_> {
    /// The column that a name in a column list or in SET means. `verb` is "insert into" or "update".
    pub(super) fn column_target(&self, target: &Target, tree: &ast::ObjectName, verb: &str) -> Result<ColumnTarget> {
        let [ast::ObjectNamePart::Identifier(name)] = tree.0.as_slice() else {
            return Err(self.other_dialect("this target", tree.span()));
        };
        let (item, (name, span)) = (markers::list_item(name), located(name));
        if item != ListItem::Expression {
            return Ok(ColumnTarget {
                position: self.column_of_target(target, &name, verb, span)?,
                span,
                is_part: false,
            });
        }
        let first = parse::with_expression_at(self.source, span, |tree| Ok(steps_of(tree).map(|(first, _)| first)))?;
        let (name, at) = located(&first.ok_or_else(|| self.other_dialect("this target", span))?);
        // `SET t.a = …` names the field `a` of a column `t`.
        let position = self.column_of_target(target, &name, verb, at).map_err(|error| match error.state() {
            SqlState::UNDEFINED_COLUMN => error.with_hint("Name the column without its table."),
            _ => error,
        })?;
        Ok(ColumnTarget { position, span, is_part: true })
    }

    /// The value of a column after `value` is put at a target. `before` is what a target for a part leaves of the rest.
    pub(super) fn stored_value(
        &mut self,
        (stored, at): (&Column, ColumnTarget),
        before: impl FnOnce() -> Expr,
        (value, span): (Expr, Span),
        scope: Scope<'_>,
    ) -> Result<Expr> {
        if !at.is_part {
            let is_typed = value.data_type() == stored.data_type;
            return if is_typed { Ok(value) } else { self.assign(value, &stored.name, stored.data_type, span) };
        }
        let whole = parse::with_expression_at(self.source, at.span, |tree| {
            let steps = steps_of(tree).map(|(_, steps)| steps).unwrap_or_default();
            self.assign_part(before(), &steps, (value, span), &stored.name, scope)
        })?;
        self.assign(whole, &stored.name, stored.data_type, span)
    }

    /// 0A000 for DEFAULT as the value of a part of a column.
    pub(super) fn check_default_target(&self, at: ColumnTarget) -> Result<()> {
        match at.is_part {
            false => Ok(()),
            true => {
                let message = "cannot set an array element or a subfield to DEFAULT";
                Err(self.error(SqlState::FEATURE_NOT_SUPPORTED, message, at.span))
            }
        }
    }

    /// `whole` with `value` at the end of some steps.
    fn assign_part(
        &mut self,
        whole: Expr,
        steps: &[AccessExpr],
        (value, span): (Expr, Span),
        name: &str,
        scope: Scope<'_>,
    ) -> Result<Expr> {
        let data_type = whole.data_type();
        let count = steps.iter().take_while(|step| matches!(step, AccessExpr::Subscript(_))).count();
        let (subscripts, rest) = steps.split_at(count);
        match (subscripts, rest) {
            ([], []) => self.assign(value, name, data_type, span),
            ([], [AccessExpr::Dot(ast::Expr::Identifier(field)), rest @ ..]) => {
                if data_type.array || !data_type.kind.is_row() {
                    let message = format!(
                        "cannot assign to field \"{}\" of column \"{name}\" because its type {} is not a composite type",
                        names::fold(field),
                        type_name(data_type)
                    );
                    return Err(self.error(SqlState::DATATYPE_MISMATCH, message, span));
                }
                let value = match rest {
                    [] => value,
                    _ => {
                        let part = self.field(whole.clone(), field)?;
                        self.assign_part(part, rest, (value, span), &names::fold(field), scope)?
                    }
                };
                self.assign_field(whole, std::slice::from_ref(field), value, span)
            }
            ([], _) => Err(self.other_dialect("this target", span)),
            (_, []) if !data_type.array && data_type.kind == TypeKind::Jsonb => {
                let value = self.assign(value, name, DataType::of(TypeKind::Jsonb), span)?;
                self.assign_json_path(whole, subscripts, value, scope)
            }
            _ if !data_type.array => {
                let message =
                    format!("cannot subscript type {} because it does not support subscripting", type_name(data_type));
                Err(self.error(SqlState::DATATYPE_MISMATCH, message, span))
            }
            _ => {
                let is_slice = subscripts
                    .iter()
                    .any(|step| !matches!(step, AccessExpr::Subscript(ast::Subscript::Index { index: _ })));
                let part_type = if is_slice { data_type } else { data_type.element() };
                let part = match rest {
                    [] => Expr::Literal { value: Value::Null, data_type: part_type },
                    _ => self.subscripted(whole.clone(), subscripts, span, scope)?,
                };
                let value = self.assign_part(part, rest, (value, span), name, scope)?;
                self.assign_elements(whole, subscripts, (value, is_slice), scope)
            }
        }
    }

    fn assign_json_path(&mut self, whole: Expr, steps: &[AccessExpr], value: Expr, scope: Scope<'_>) -> Result<Expr> {
        let data_type = whole.data_type();
        let mut arguments = vec![whole, value];
        for step in steps {
            let AccessExpr::Subscript(ast::Subscript::Index { index }) = step else {
                return Err(self.error(
                    SqlState::DATATYPE_MISMATCH,
                    "jsonb subscript does not support slices",
                    step.span(),
                ));
            };
            let key = self.expression(index, scope)?;
            let is_integer = matches!(key.data_type().kind, TypeKind::Int2 | TypeKind::Int4);
            let to = DataType::of(if is_integer { TypeKind::Int4 } else { TypeKind::Text });
            let from = key.data_type();
            arguments.push(self.implicit(key, to, index.span()).map_err(|_| {
                let message = format!("subscript type {} is not supported", type_name(from));
                self.error(SqlState::DATATYPE_MISMATCH, message, index.span())
                    .with_hint("jsonb subscript must be coercible to either integer or text.")
            })?);
        }
        internal_call("jsonb_assign", arguments, data_type)
    }

    fn assign_elements(
        &mut self,
        whole: Expr,
        steps: &[AccessExpr],
        (value, is_slice): (Expr, bool),
        scope: Scope<'_>,
    ) -> Result<Expr> {
        let (data_type, int4) = (whole.data_type(), DataType::of(TypeKind::Int4));
        let number = |number| Expr::Literal { value: Value::Int4(number), data_type: int4 };
        let omitted = || Expr::Literal { value: Value::Bool(false), data_type: DataType::of(TypeKind::Bool) };
        let mut arguments = vec![whole, value];
        for step in steps {
            let mut bound = |tree: &ast::Expr| {
                let index = self.expression(tree, scope)?;
                self.assign(index, "", int4, tree.span()).map_err(|error| match error.state() {
                    SqlState::DATATYPE_MISMATCH => {
                        self.error(SqlState::DATATYPE_MISMATCH, "array subscript must have type integer", tree.span())
                    }
                    _ => error,
                })
            };
            match step {
                AccessExpr::Subscript(ast::Subscript::Index { index }) => {
                    arguments.extend(is_slice.then(|| number(1)));
                    arguments.push(bound(index)?);
                }
                AccessExpr::Subscript(ast::Subscript::Slice { lower_bound, upper_bound, stride: None }) => {
                    arguments.push(lower_bound.as_ref().map_or(Ok(omitted()), &mut bound)?);
                    arguments.push(upper_bound.as_ref().map_or(Ok(omitted()), &mut bound)?);
                }
                _ => return Err(self.other_dialect("this subscript", step.span())),
            }
        }
        internal_call(if is_slice { "array_assign_slice" } else { "array_assign" }, arguments, data_type)
    }

    /// The new values that SET gives. `namespace` is what they may name; the target's columns are at `offset` in it.
    pub(super) fn assignments(
        &mut self,
        set: &[ast::Assignment],
        target: &Target,
        namespace: &Namespace,
        offset: usize,
    ) -> Result<Vec<(usize, Expr)>> {
        let (mut assigned, scope) = (Assignments::default(), Scope { namespace, clause: Clause::Update });
        for ast::Assignment { target: written, value: source } in set {
            let (names, values) = match written {
                AssignmentTarget::ColumnName(name) => (std::slice::from_ref(name), vec![Written::Tree(source)]),
                AssignmentTarget::Tuple(names) => (&names[..], self.row_source(source, names.len(), scope)?),
            };
            if values.len() != names.len() {
                let message = "number of columns does not match number of values";
                return Err(self.error(SqlState::SYNTAX_ERROR, message, source.span()));
            }
            for (name, value) in names.iter().zip(values) {
                self.assign_column((target, offset), name, value, scope, &mut assigned)?;
            }
        }
        for (position, _) in &assigned.values {
            column_needs::need_on_position(self, target, *position, Privileges::UPDATE);
        }
        Ok(assigned.values)
    }

    /// The values of `SET (a, b) = …`.
    fn row_source<'t>(&mut self, source: &'t ast::Expr, columns: usize, scope: Scope<'_>) -> Result<Vec<Written<'t>>> {
        let (row, span) = (unnested(source), source.span());
        if let Some(fields) = row_fields(row) {
            let has_star = fields.iter().any(|field| matches!(field, ast::Expr::QualifiedWildcard(_, _)));
            if !has_star {
                return Ok(fields.into_iter().map(Written::Tree).collect());
            }
            let record = self.expression(row, scope)?;
            let fields = match record {
                Expr::Row(fields) => fields,
                record => self.expand_row(record, span)?.into_iter().map(|(_, field)| field).collect(),
            };
            return Ok(fields.into_iter().map(|field| Written::Bound(field, span)).collect());
        }
        let ast::Expr::Subquery(query) = row else {
            if columns == 1 {
                return Ok(vec![Written::Tree(row)]);
            }
            let message = "source for a multiple-column UPDATE item must be a sub-SELECT or ROW() expression";
            return Err(self.error(SqlState::FEATURE_NOT_SUPPORTED, message, span));
        };
        let (calls, first_subplan) = (self.volatile_calls, self.subplans.len());
        let mut record = self.row_subquery(query, scope)?;
        self.defer_subqueries(&mut record, first_subplan, scope)?;
        // Each column evaluates a correlated subquery for itself.
        let runs_apart = self.volatile_calls > calls && matches!(record, Expr::Correlated { .. });
        let fields = self.expand_row(record, span)?;
        if runs_apart && fields.len() > 1 {
            return Err(self
                .unsupported("a volatile, correlated subquery as the source of several columns", span)
                .with_hint("Use UPDATE … FROM, or one subquery for each column."));
        }
        Ok(fields.into_iter().map(|(_, field)| Written::Bound(field, span)).collect())
    }

    fn assign_column(
        &mut self,
        (target, offset): (&Target, usize),
        name: &ast::ObjectName,
        value: Written<'_>,
        scope: Scope<'_>,
        assigned: &mut Assignments,
    ) -> Result<()> {
        let table = &target.table;
        let at = match self.hidden_target(table, name)? {
            Some(position) => ColumnTarget { position, span: name.span(), is_part: false },
            None => self.column_target(target, name, "update")?,
        };
        let Some(stored) = table.columns.get(at.position) else { return Ok(()) };
        let earlier = assigned.values.iter().position(|(other, _)| *other == at.position);
        if earlier.is_some() && (!at.is_part || assigned.whole.contains(&at.position)) {
            let message = format!("multiple assignments to same column \"{}\"", stored.name);
            return Err(self.error(SqlState::SYNTAX_ERROR, message, at.span));
        }
        let earlier = earlier.map(|place| assigned.values.remove(place).1);
        let expression = match (stored.crdt, value) {
            (Some(kind), Written::Tree(tree)) if !at.is_part => {
                let operands = self.crdt_operands(table, (at.position, kind), tree, scope)?;
                assigned.whole.extend([at.position]);
                assigned.values.extend(operands.into_iter().map(|operand| (at.position, operand)));
                return Ok(());
            }
            (Some(_), _) => return Err(self.unsupported("this assignment to a CRDT column", at.span)),
            (None, Written::Tree(tree)) if is_default(tree) => {
                self.check_default_target(at)?;
                self.target_default(target, at.position, false)?
            }
            (None, value) => {
                let value = match value {
                    Written::Tree(tree) => (self.expression(tree, scope)?, tree.span()),
                    Written::Bound(value, span) => (value, span),
                };
                generated_always(stored, false).map_or(Ok(()), Err)?;
                let place = table.readable_columns().take_while(|(position, _)| *position != at.position).count();
                let before = || earlier.unwrap_or(column(offset + place, stored.data_type));
                self.stored_value((stored, at), before, value, scope)?
            }
        };
        super::constants::collect(&expression, &mut self.constants);
        assigned.whole.extend((!at.is_part).then_some(at.position));
        assigned.values.push((at.position, expression));
        Ok(())
    }
}
