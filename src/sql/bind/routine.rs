//! Calls of users' functions, CALL and DO, and the variables of a function's body.

use super::{
    Binder, Bound, Query,
    call_collation::CallCollation,
    coerce::{relabelled, without_relabel},
    collation::derived_type,
    overloads::{self, Arguments, Candidate, call_parameters, resolved},
    position::Start,
    routine_sql::bind_default,
    scope::{Clause, Namespace, Scope},
    size::count_implied,
    stored::contains,
};
use crate::{
    base::{
        sqlstate::SqlState,
        types::{DataType, DeclaredType, TypeKind},
        value::Value,
    },
    catalog::routine::{Routine, RoutineLanguage, RoutineVolatility},
    error::{Error, Result},
    sql::{
        actor::Need,
        expr::{
            self, Expr,
            cast::is_assignable,
            function::{self, Function, Volatility},
            functions::routines::{RUN_BLOCK, called_routine, kernel_of},
            registry::find_internal,
            resolve::{Failure, is_unknown},
        },
        names,
        parse::{Parsed, Tree, Visited, body},
        plan::{
            Field, SubplanKind, SubplanRuns, expressions,
            logical::{BoundSubplan, Logical},
        },
        syntax::{routine::RoutineTree, variables::Conflict},
    },
};
use sqlparser::{
    ast::{self, Ident, Spanned},
    tokenizer::Span,
};
use std::sync::Arc;

/// Functions within functions that are inlined, and the nodes of one that is.
pub(super) const INLINED_DEPTH_MAX: usize = 4;
const INLINED_NODES_MAX: usize = 500;
const INLINED_BODY_BYTES_MAX: usize = 2 << 10;

impl<'a> Binder<'a> {
    /// The variable of a function's body that a name means, if it does. `column` is the outcome of looking for a column instead.
    pub(super) fn variable(
        &mut self,
        parts: &[Ident],
        names: &[String],
        column: Result<Expr>,
        span: Span,
    ) -> Result<Expr> {
        let variables = &self.source.variables;
        let Some((number, taken)) = variables.find(names) else { return column };
        let data_type = self.parameters.get(number).copied().flatten().unwrap_or(DataType::of(TypeKind::Unknown));
        let is_missing =
            |error: &Error| matches!(error.state(), SqlState::UNDEFINED_COLUMN | SqlState::UNDEFINED_TABLE);
        match (&column, variables.conflict) {
            _ if taken < names.len() && !data_type.kind.is_row() => return column,
            (_, Conflict::UseVariable) => {}
            (Err(error), _) if is_missing(error) => {}
            (Ok(_), Conflict::Error) => {
                let message = format!("column reference \"{}\" is ambiguous", names.join("."));
                return Err(self
                    .error(SqlState::AMBIGUOUS_COLUMN, message, span)
                    .with_detail("It could refer to either a PL/pgSQL variable or a table column."));
            }
            _ => return column,
        }
        if taken < names.len()
            && data_type == DataType::of(TypeKind::Record)
            && variables.conflict != Conflict::UseColumn
        {
            let message = format!("record \"{}\" is not assigned yet", names[taken - 1]);
            return Err(Error::new(SqlState::OBJECT_NOT_IN_PREREQUISITE_STATE, message));
        }
        parts[taken..].iter().try_fold(Expr::Parameter { number, data_type }, |row, name| self.field(row, name))
    }

    /// A call of a user's function; `None` if there is none that fits better than the built-in ones.
    pub(super) fn user_call(
        &mut self,
        schema: Option<&str>,
        name: &str,
        arguments: &[(Expr, &ast::Expr)],
        names: &[Option<String>],
        variadic: bool,
        span: Span,
    ) -> Result<Option<Expr>> {
        let routines = self.lookup_routines(schema, name);
        if routines.is_empty() {
            return Ok(None);
        }
        let types: Vec<DataType> = arguments.iter().map(|(argument, _)| argument.data_type()).collect();
        let given = Arguments { types: &types, names, variadic };
        let has_built_in = schema.is_none() && (function::exists(name) || expr::aggregate::exists(name));
        let built_in = function::resolve(name, &types)
            .ok()
            .filter(|it| has_built_in && !it.function.implementation().is_overridable);
        let (built_in, has_built_in) = (
            built_in.map(|found| found.arguments),
            has_built_in || schema.is_none() && crate::sql::parse::sql_json::is_plain_form(name),
        );
        let chosen = match choose(&routines, built_in, &given) {
            Ok(chosen) => chosen,
            Err(Failure::None) if has_built_in => return Ok(None),
            Err(failure) => return Err(self.at(function::unresolved(&shown(schema, name), &types, failure), span)),
        };
        let Some(routine) = chosen.routine else { return Ok(None) };
        if routine.is_procedure {
            let error =
                self.error(SqlState::WRONG_OBJECT_TYPE, format!("{} is a procedure", shown(schema, name)), span);
            return Err(error.with_hint("To call a procedure, use CALL."));
        }
        if routine.result.data_type.kind == TypeKind::Trigger {
            return Err(self.error(
                SqlState::FEATURE_NOT_SUPPORTED,
                "trigger functions can only be called as triggers",
                span,
            ));
        }
        self.uses_routine(schema, name, routine.oid);
        self.routine_call(routine, &chosen, arguments).map(Some)
    }

    /// `table.name`. Without such a column it is the call `name(table)`, which REST servers offer as a computed column.
    pub(super) fn column_or_call(&mut self, tree: &ast::Expr, parts: &[ast::Ident], scope: Scope<'_>) -> Result<Expr> {
        let (error, last, table) = match (self.column(parts, scope), parts.split_last()) {
            (Err(error), Some((last, table))) if error.state() == SqlState::UNDEFINED_COLUMN => (error, last, table),
            (column, _) => return column,
        };
        let name = crate::sql::names::fold(last);
        if self.lookup_routines(None, &name).is_empty() {
            return Err(error);
        }
        let Ok(row) = self.qualified_row(&table.to_vec().into(), scope) else { return Err(error) };
        match self.user_call(None, &name, &[(row, tree)], &[None], false, last.span) {
            Err(failure) if failure.state() == SqlState::UNDEFINED_FUNCTION => Err(error),
            // A column that is added later would change the meaning of the stored text.
            Ok(Some(_)) if !matches!(self.lookup.mode, super::lookup::Mode::Searching) => Err(self
                .unsupported("a function written as a column in a stored definition", last.span)
                .with_hint(format!("Write {name}(…) with the table as its argument."))),
            call => call?.ok_or(error),
        }
    }

    /// Turns a stable call with constant arguments in a condition into a subquery, which runs once before the statement. The
    /// condition can then choose an index and run where the rows are.
    pub(super) fn computed_once(&mut self, call: Expr, scope: Scope<'_>) -> Expr {
        // In a body, a condition on the parameters may be what ends a recursion.
        let is_in_body = !self.source.variables.list.is_empty();
        let is_constant = |part: &Expr| match without_relabel(part) {
            Expr::Parameter { .. } => !is_in_body || scope.clause == Clause::Limit,
            Expr::Cast { operand, .. } => matches!(**operand, Expr::Literal { .. }),
            other => matches!(other, Expr::Literal { .. }),
        };
        let Expr::Call { function, arguments, data_type } = &call else { return call };
        let is_stable = function.runs_on_coordinator() && function::volatility(*function) != Volatility::Volatile;
        let is_condition =
            matches!(scope.clause, Clause::Where | Clause::JoinCondition) && !scope.namespace.tables.is_empty();
        // LIMIT is evaluated where no host serves it.
        let is_count = scope.clause == Clause::Limit && function.runs_on_coordinator() && !function.returns_set();
        if !(is_stable && is_condition || is_count) || !arguments.iter().all(is_constant) {
            return call;
        }
        if is_condition
            && function::volatility(*function) == Volatility::Stable
            && !self.setting_changes.admit_early_call()
        {
            return call;
        }
        let (data_type, plan) = (*data_type, Logical::one_row().projected(vec![call]));
        self.subplans.push(BoundSubplan {
            plan,
            kind: SubplanKind::Scalar,
            runs: SubplanRuns::Once,
            is_volatile: false,
        });
        Expr::Subplan { number: self.subplans.len() - 1, data_type }
    }

    /// The name of a call's only column in FROM, if the function gives it one.
    pub(super) fn routine_column(&self, call: &Expr) -> Option<String> {
        let Expr::Call { function, arguments, .. } = call else { return None };
        let routine = self.context.catalog.routine(called_routine(*function, arguments)?)?;
        routine.outputs().next().filter(|_| routine.outputs().count() == 1)?.name.clone()
    }

    /// CALL or DO. Its row has the outputs of the procedure.
    pub(super) fn routine_statement(&mut self, tree: &RoutineTree) -> Result<Query> {
        let call = match tree {
            RoutineTree::Call(call) => self.procedure_call(call)?,
            RoutineTree::Do(body) => {
                let body = Expr::Literal { value: Value::text(body), data_type: DataType::of(TypeKind::Text) };
                Expr::Call {
                    function: find_internal(RUN_BLOCK)?,
                    arguments: vec![body],
                    data_type: DataType::of(TypeKind::Void),
                }
            }
        };
        let data_type = call.data_type();
        let plan = Logical::Values { rows: vec![vec![call]], types: vec![data_type] };
        let outputs = data_type.shape().unwrap_or_default();
        let fields = outputs.iter().map(|it| Field {
            name: it.name.clone(),
            data_type: it.data_type,
            origin: None,
            domain: None,
        });
        Ok(Query { plan, fields: fields.collect() })
    }

    fn procedure_call(&mut self, call: &ast::Function) -> Result<Expr> {
        let (span, parts, namespace) = (call.name.span(), self.call_parts(call)?, Namespace::default());
        let mut written: Vec<String> = call.name.0.iter().filter_map(|part| part.as_ident()).map(names::fold).collect();
        let (name, schema) = (written.pop().unwrap_or_default(), written.pop());
        if parts.star || parts.distinct || parts.filter.is_some() || call.over.is_some() || !parts.order_by.is_empty() {
            return Err(self.error(SqlState::WRONG_OBJECT_TYPE, format!("{name} is not an aggregate function"), span));
        }
        let (trees, scope) = (parts.trees(), Scope { namespace: &namespace, clause: Clause::Execute });
        let arguments =
            trees.iter().map(|tree| Ok((self.expression(tree, scope)?, tree.as_ref()))).collect::<Result<Vec<_>>>()?;
        if !self.subplans.is_empty() {
            return Err(self.error(SqlState::FEATURE_NOT_SUPPORTED, "cannot use subquery in CALL argument", span));
        }
        let types: Vec<DataType> = arguments.iter().map(|(argument, _)| argument.data_type()).collect();
        let given = Arguments { types: &types, names: &parts.names, variadic: parts.variadic };
        let (routines, name) = (self.lookup_routines(schema.as_deref(), &name), shown(schema.as_deref(), &name));
        let chosen = choose(&routines, None, &given).map_err(|failure| {
            let error = function::unresolved(&name, &types, failure);
            self.error(error.state(), error.message().replacen("function", "procedure", 1), span)
        })?;
        match chosen.routine.filter(|routine| routine.is_procedure) {
            Some(routine) => self.routine_call(routine, &chosen, &arguments),
            None => Err(self
                .error(SqlState::WRONG_OBJECT_TYPE, format!("{name} is not a procedure"), span)
                .with_hint("To call a function, use SELECT.")),
        }
    }

    fn routine_call(
        &mut self,
        routine: &Routine,
        chosen: &Candidate<'_>,
        given: &[(Expr, &ast::Expr)],
    ) -> Result<Expr> {
        self.context.catalog.require_schema_of(self.naming_role(), routine.oid)?;
        let data_type = overloads::result_type(routine, chosen.element);
        if chosen.element.is_none() && chosen.types.iter().chain([&data_type]).any(|it| it.kind.is_polymorphic()) {
            let message = "could not determine polymorphic type because input has type unknown";
            return Err(Error::new(SqlState::DATATYPE_MISMATCH, message).with_hint("Cast the argument to its type."));
        }
        let mut arguments = self.routine_arguments(routine, chosen, given)?;
        let collation = CallCollation::give_to(&mut arguments, self.lookup.replayed().is_some())?;
        let inlined = self.inlined(routine, &arguments, data_type);
        let is_volatile = routine.volatility == RoutineVolatility::Volatile;
        self.context.state.need(Need::Routine { oid: routine.oid, may_write: is_volatile && inlined.is_none() });
        if let Some(body) = inlined {
            self.volatile_calls += usize::from(expr::volatility(&body) == Volatility::Volatile);
            return Ok(collation.result(body));
        }
        self.volatile_calls += usize::from(is_volatile);
        self.setting_changes.are_possible |= is_volatile;
        let data_type = derived_type(data_type, &arguments).unwrap_or(data_type);
        arguments.insert(0, Expr::Literal { value: Value::Oid(routine.oid), data_type: DataType::of(TypeKind::Oid) });
        Ok(Expr::Call { function: kernel_of(routine)?, arguments, data_type })
    }

    /// One value for each input, in its type.
    fn routine_arguments(
        &mut self,
        routine: &Routine,
        chosen: &Candidate<'_>,
        given: &[(Expr, &ast::Expr)],
    ) -> Result<Vec<Expr>> {
        let parameters = call_parameters(routine);
        let mut values = vec![Vec::new(); parameters.len()];
        for (((argument, tree), &place), &to) in given.iter().zip(&chosen.places).zip(&chosen.types) {
            let to = resolved(to, chosen.element);
            values[place].push(match to.kind {
                TypeKind::Record if !is_unknown(argument.data_type()) => argument.clone(),
                TypeKind::Composite(_) if argument.data_type() != to => {
                    let row = self.convert(argument.clone(), to, false, tree.start())?;
                    self.enforce_domains(row, to.into())?
                }
                _ => self.convert(argument.clone(), to, false, tree.start())?,
            });
        }
        let mut arguments = Vec::with_capacity(parameters.len());
        for (place, (parameter, mut values)) in parameters.iter().zip(values).enumerate() {
            let data_type = resolved(parameter.declared.data_type, chosen.element);
            let value = match &parameter.default {
                _ if !parameter.mode.is_input() => continue,
                _ if chosen.spreads && place + 1 == parameters.len() => Expr::Array { elements: values, data_type },
                Some(stored) if values.is_empty() => {
                    let value = bind_default(stored, data_type, self.context)?;
                    count_implied(self.context, expressions::size(&value).saturating_sub(1))?;
                    self.volatile_calls += usize::from(expr::volatility(&value) == Volatility::Volatile);
                    value
                }
                _ => values.pop().ok_or_else(|| Error::internal("a parameter has no argument"))?,
            };
            arguments.push(relabelled(value, data_type));
        }
        Ok(arguments)
    }

    /// The body of a SQL function with the arguments in it, if it is a simple expression and means the same so. It can then run
    /// where the rows are.
    fn inlined(&mut self, routine: &Routine, arguments: &[Expr], result: DataType) -> Option<Expr> {
        let (mut body, needs) = self.simple_body(routine, arguments)?;
        let promised = match routine.volatility {
            RoutineVolatility::Immutable => Volatility::Immutable,
            RoutineVolatility::Stable => Volatility::Stable,
            RoutineVolatility::Volatile => Volatility::Volatile,
        };
        // The volatility of the body is that of its calls, whatever its parameters are.
        let mut alone = body.clone();
        replace_parameters(&mut alone, &|_, data_type| Expr::Literal { value: Value::Null, data_type });
        if expr::volatility(&alone) > promised || !is_assignable(body.data_type(), result) {
            return None;
        }
        let largest = arguments.iter().map(without_relabel).map(expressions::size).max().unwrap_or(1);
        if expressions::size(&body) * largest > INLINED_NODES_MAX {
            return None;
        }
        put_arguments(&mut body, arguments);
        let value =
            if body.data_type() == result { body } else { self.convert(body, result, false, Span::empty()).ok()? };
        let value = relabelled(value, result);
        needs.into_iter().for_each(|need| self.context.state.need(need));
        if !routine.is_strict || arguments.is_empty() {
            return Some(value);
        }
        let mut tests: Vec<Expr> = arguments
            .iter()
            .map(|it| Expr::IsNull { operand: Box::new(without_relabel(it).clone()), negated: true })
            .collect();
        let all = if tests.len() == 1 { tests.pop()? } else { Expr::And(tests) };
        Some(Expr::Case { branches: vec![(all, value)], otherwise: None, data_type: result })
    }

    fn simple_body(&self, routine: &Routine, arguments: &[Expr]) -> Option<(Expr, Vec<Need>)> {
        let around = &self.context.state.inlined;
        let is_plain = |declared: DeclaredType| {
            declared.domain.is_none() && !declared.data_type.kind.is_row() && declared.data_type.kind != TypeKind::Void
        };
        let may_repeat = |argument: &Expr| {
            !expressions::needs_coordinator(argument)
                && !argument.data_type().kind.is_row()
                && expr::volatility(argument) != Volatility::Volatile
                && !expressions::any(
                    argument,
                    &|part| matches!(part, Expr::Call { function, .. } if function.returns_set()),
                )
        };
        let is_simple = routine.language == RoutineLanguage::Sql
            && !(routine.returns_set || routine.is_procedure || routine.is_security_definer)
            && routine.settings.is_empty()
            && routine.outputs().next().is_none()
            && routine.body.len() <= INLINED_BODY_BYTES_MAX
            && routine.inputs().map(|parameter| parameter.declared).chain([routine.result]).all(is_plain);
        if !is_simple
            || around.borrow().len() >= INLINED_DEPTH_MAX
            || around.borrow().contains(&routine.oid)
            || !arguments.iter().all(may_repeat)
        {
            return None;
        }
        let [parsed] = <[_; 1]>::try_from(body::statements(routine).ok()?).ok().filter(|[only]| reads_no_rows(only))?;
        let types: Vec<Option<DataType>> = arguments.iter().map(|argument| Some(argument.data_type())).collect();
        around.borrow_mut().push(routine.oid);
        let bound = super::statement(&parsed, self.context, &types);
        around.borrow_mut().pop();
        let bound = bound.ok()?;
        let Bound::Query(Query { plan: Logical::Project { input, expressions: mut list }, .. }) = bound.bound else {
            return None;
        };
        let has_one_row = matches!(&*input, Logical::Values { rows, types } if rows.len() == 1 && types.is_empty());
        let is_alone = bound.subplans.is_empty() && !bound.reads_sizes && bound.parameters.len() == types.len();
        let body = list
            .pop()
            .filter(|body| has_one_row && is_alone && list.is_empty() && !expressions::needs_coordinator(body))?;
        Some((body, bound.needs))
    }
}

/// Whether it is a SELECT without FROM and subqueries. Binding any other to find that out could lead back to its caller.
fn reads_no_rows(parsed: &Parsed) -> bool {
    let Tree::Sql(statement) = parsed.tree() else { return false };
    let ast::Statement::Query(query) = &**statement else { return false };
    let has_subquery = || contains(&*query.body, |node| matches!(node, Visited::Query));
    query.with.is_none()
        && matches!(&*query.body, ast::SetExpr::Select(select) if select.from.is_empty())
        && !parsed.with_stack(has_subquery)
}

fn choose<'r>(
    routines: &[&'r Arc<Routine>],
    built_in: Option<Vec<DataType>>,
    given: &Arguments<'_>,
) -> Result<Candidate<'r>, Failure> {
    let built_in =
        built_in.map(|types| Candidate { routine: None, places: Vec::new(), types, spreads: false, element: None });
    let fitting = routines.iter().filter_map(|routine| Candidate::of(routine, given));
    let mut candidates: Vec<Candidate<'r>> = built_in.into_iter().chain(fitting).collect();
    overloads::keep_best(&mut candidates, given.types);
    match (candidates.pop(), candidates.is_empty()) {
        (Some(only), true) => Ok(only),
        (Some(_), false) => Err(Failure::Ambiguous),
        (None, _) => Err(Failure::None),
    }
}

/// What a parameter is an operand of.
#[derive(Clone, Copy, PartialEq)]
enum Place {
    Comparison,
    Call,
    Other,
}

/// Puts the arguments into a body that was bound with their types. Each is written as the binder would have it in that place, so
/// that the result matches the same indexes as the expression without the function.
pub(super) fn put_arguments(body: &mut Expr, arguments: &[Expr]) {
    let mut open = vec![(body, Place::Other)];
    while let Some((part, place)) = open.pop() {
        let inner = match part {
            Expr::Parameter { number, .. } => {
                *part = argument_at(&arguments[*number], place);
                continue;
            }
            Expr::Compare { .. } | Expr::InList { .. } | Expr::IsNull { .. } => Place::Comparison,
            Expr::Call { function: Function::Quantified { .. }, .. } => Place::Comparison,
            Expr::Call { .. } | Expr::Chain { .. } => Place::Call,
            Expr::Cast { to, .. } if to.rules().is_some() => place,
            _ => Place::Other,
        };
        open.extend(part.children_mut().into_iter().map(|child| (child, inner)));
    }
}

fn argument_at(argument: &Expr, place: Place) -> Expr {
    let value = without_relabel(argument);
    let (from, to) = (value.data_type(), argument.data_type());
    match (from.kind, to.kind) {
        _ if from.kind == to.kind || place == Place::Comparison => value.clone(),
        (TypeKind::Varchar | TypeKind::Name, TypeKind::Text) if place == Place::Call && !to.array => {
            Expr::Cast { operand: Box::new(value.clone()), to: to.bare(), explicit: true }
        }
        (TypeKind::Varchar, TypeKind::Text) => value.clone(),
        // The type decides how such a value is printed.
        _ => argument.clone(),
    }
}

/// What is put in is not looked at again: it may have parameters of its own.
fn replace_parameters(body: &mut Expr, value: &dyn Fn(usize, DataType) -> Expr) {
    let mut open = vec![body];
    while let Some(part) = open.pop() {
        match *part {
            Expr::Parameter { number, data_type } => *part = value(number, data_type),
            _ => open.extend(part.children_mut()),
        }
    }
}

fn shown(schema: Option<&str>, name: &str) -> String {
    schema.map_or_else(|| name.to_owned(), |schema| format!("{schema}.{name}"))
}
