//! Calls with OVER, the WINDOW clause, and the operators that compute them.

use super::{
    Binder,
    collation::{collate_keys, derived_type, require_equality},
    order::apply_byte_order,
    position::Start,
    row_comparison::comparable,
    scope::{Clause, Namespace, Scope},
    select_state::{WINDOW_BASE, has_call_of, is_output_clause},
    set_calls::{has_set_call, misplaced_set_call},
    size::{check_depth, count_implied},
};
use crate::{
    base::{
        fiber,
        sqlstate::SqlState,
        types::{DataType, TypeKind},
    },
    error::{Error, Result},
    sql::{
        expr::{
            Expr, aggregate, function,
            resolve::{is_unknown, select},
        },
        names,
        parse::markers,
        plan::{
            SortKey,
            coordinated::Operation,
            expressions::{column, columns, move_columns},
            logical::Logical,
            window::{Computed, Frame, SIGNATURES, Window, WindowCall, WindowFunction},
        },
    },
};
use sqlparser::{
    ast::{self, Spanned},
    tokenizer::Span,
};

/// The windows of one SELECT.
#[derive(Default)]
pub(super) struct Windows {
    /// Those of the WINDOW clause.
    named: Vec<(String, Definition)>,
    /// The calls so far, by the rows that they look at.
    used: Vec<Window>,
    /// For each call in the order of binding: its place in `used`, and among the calls there.
    places: Vec<(usize, usize)>,
}

/// What stands after OVER, or in the WINDOW clause.
#[derive(Clone, Default)]
struct Definition {
    partition: Vec<SortKey>,
    order: Vec<SortKey>,
    frame: Option<Frame>,
}

impl Windows {
    /// The expressions that are evaluated for each row.
    pub fn inputs_mut(&mut self) -> Vec<&mut Expr> {
        self.used.iter_mut().flat_map(inputs_mut).collect()
    }

    /// The column that stands for a call.
    fn add(
        &mut self,
        Definition { partition, order, frame }: Definition,
        computed: Computed,
        data_type: DataType,
    ) -> Expr {
        let known =
            self.used.iter().position(|used| same_keys(&used.partition, &partition) && same_keys(&used.order, &order));
        let window = known.unwrap_or_else(|| {
            self.used.push(Window { partition, order, calls: Vec::new() });
            self.used.len() - 1
        });
        let (calls, call) =
            (&mut self.used[window].calls, WindowCall { computed, frame: frame.unwrap_or_default(), data_type });
        let place = calls.iter().position(|other| same_call(other, &call)).unwrap_or_else(|| {
            calls.push(call);
            self.places.push((window, calls.len() - 1));
            calls.len() - 1
        });
        let number = self.places.iter().rposition(|known| *known == (window, place));
        column(WINDOW_BASE + number.unwrap_or(0), data_type)
    }
}

fn inputs_mut(window: &mut Window) -> Vec<&mut Expr> {
    let keys = window.partition.iter_mut().chain(&mut window.order).map(|key| &mut key.expression);
    keys.chain(window.calls.iter_mut().flat_map(WindowCall::inputs_mut)).collect()
}

fn same_keys(one: &[SortKey], other: &[SortKey]) -> bool {
    let same = |(a, b): (&SortKey, &SortKey)| {
        (a.descending, a.nulls_first) == (b.descending, b.nulls_first) && a.expression.is_same(&b.expression)
    };
    one.len() == other.len() && one.iter().zip(other).all(same)
}

fn same_call(one: &WindowCall, other: &WindowCall) -> bool {
    fiber::charge(50);
    let is_same = match (&one.computed, &other.computed) {
        (Computed::Aggregate(one), Computed::Aggregate(other)) => one.is_same(other),
        (Computed::Function(one, ours), Computed::Function(other, theirs)) => {
            one == other && ours.len() == theirs.len() && ours.iter().zip(theirs).all(|(a, b)| a.is_same(b))
        }
        _ => false,
    };
    is_same && super::frame::same_frame(&one.frame, &other.frame)
}

/// Sorted rows with one more column, which numbers or ranks them.
pub(super) fn numbered(
    plan: Logical,
    function: WindowFunction,
    partition: Vec<SortKey>,
    order: Vec<SortKey>,
) -> (Logical, Expr) {
    let (computed, data_type) = (Computed::Function(function, Vec::new()), DataType::of(TypeKind::Int8));
    let (number, calls) =
        (column(plan.width(), data_type), vec![WindowCall { computed, frame: Frame::default(), data_type }]);
    (plan.sequential(Operation::Window(Window { partition, order, calls })), number)
}

impl Binder<'_> {
    /// Binds a call with OVER or of GROUPING; `None` for any other.
    pub(super) fn query_call(&mut self, call: &ast::Function, scope: Scope<'_>) -> Result<Option<Expr>> {
        if let Some(over) = &call.over {
            return self.window_call(call, over, scope).map(Some);
        }
        let [ast::ObjectNamePart::Identifier(written)] = call.name.0.as_slice() else { return Ok(None) };
        if written.value == "grouping" && written.quote_style.is_none() {
            return self.grouping_call(call, scope).map(Some);
        }
        let is_window_function = SIGNATURES.iter().any(|signature| signature.name == written.value);
        if is_window_function && call.within_group.is_empty() && self.lookup_routines(None, &written.value).is_empty() {
            let message = format!("window function {} requires an OVER clause", names::fold(written));
            return Err(self.error(SqlState::WRONG_OBJECT_TYPE, message, call.name.span()));
        }
        Ok(None)
    }

    /// Binds the WINDOW clause. From then on window functions may be called.
    pub(super) fn open_windows(&mut self, trees: &[ast::NamedWindowDefinition], namespace: &Namespace) -> Result<()> {
        self.select.windows = Some(Windows::default());
        for ast::NamedWindowDefinition(written, tree) in trees {
            let (name, span) = (names::fold(written), written.span);
            let ast::NamedWindowExpr::WindowSpec(tree) = tree else {
                return Err(self.other_dialect("a window without parentheses", span));
            };
            if self.named_window(written).is_ok() {
                return Err(self.error(
                    SqlState::WINDOWING_ERROR,
                    format!("window \"{name}\" is already defined"),
                    span,
                ));
            }
            let definition = self.window_definition(tree, Scope { namespace, clause: Clause::OrderBy }, span)?;
            self.select.windows.get_or_insert_default().named.push((name, definition));
        }
        Ok(())
    }

    fn named_window(&self, written: &ast::Ident) -> Result<Definition> {
        let name = names::fold(written);
        let named = self.select.windows.as_ref().map_or(&[][..], |windows| &windows.named);
        fiber::charge(5 * named.len());
        let found = named.iter().find(|(other, _)| *other == name).map(|(_, definition)| definition.clone());
        found.ok_or_else(|| {
            self.error(SqlState::UNDEFINED_OBJECT, format!("window \"{name}\" does not exist"), written.span)
        })
    }

    fn window_definition(&mut self, tree: &ast::WindowSpec, scope: Scope<'_>, span: Span) -> Result<Definition> {
        let ast::WindowSpec { window_name, partition_by, order_by, window_frame } = tree;
        let (excluded, partition_by) = markers::frame_exclusion(partition_by);
        let mut definition = match window_name {
            None => Definition::default(),
            Some(name) => self.base_window(name, !partition_by.is_empty(), !order_by.is_empty())?,
        };
        for tree in partition_by {
            let bound = self.expression(tree, scope)?;
            let expression = self.settle(bound, tree.start())?;
            require_equality(self.source, expression.data_type(), tree.start())?;
            let expression = comparable(expression, false, self.context.catalog);
            definition.partition.push(SortKey { expression, descending: false, nulls_first: false });
        }
        for key in order_by {
            definition.order.push(self.sort_key_of(key, scope)?);
        }
        apply_byte_order(&mut definition.order, order_by);
        collate_keys(self, &mut definition.order)?;
        if definition.partition.iter().chain(&definition.order).any(|key| has_call_of(&key.expression, WINDOW_BASE)) {
            return Err(self.error(
                SqlState::WINDOWING_ERROR,
                "window functions are not allowed in window definitions",
                span,
            ));
        }
        if let Some(frame) = window_frame {
            definition.frame = Some(self.frame((frame, excluded), &definition.order, scope.namespace, span)?);
        }
        Ok(definition)
    }

    /// The window that another one adds clauses to.
    fn base_window(&self, written: &ast::Ident, adds_partition: bool, adds_order: bool) -> Result<Definition> {
        let (base, name) = (self.named_window(written)?, names::fold(written));
        let message = if adds_partition {
            format!("cannot override PARTITION BY clause of window \"{name}\"")
        } else if adds_order && !base.order.is_empty() {
            format!("cannot override ORDER BY clause of window \"{name}\"")
        } else if base.frame.is_some() {
            format!("cannot copy window \"{name}\" because it has a frame clause")
        } else {
            return Ok(base);
        };
        Err(self.error(SqlState::WINDOWING_ERROR, message, written.span))
    }

    /// The column that stands for a call with OVER.
    pub(super) fn window_call(
        &mut self,
        call: &ast::Function,
        over: &ast::WindowType,
        scope: Scope<'_>,
    ) -> Result<Expr> {
        let span = call.name.span();
        if call.uses_odbc_syntax
            || call.null_treatment.is_some()
            || !matches!(call.parameters, ast::FunctionArguments::None)
        {
            return Err(self.other_dialect("this form of a call", span));
        }
        let (computed, data_type) = self.window_computation(call, scope, span)?;
        if self.select.windows.is_none() || !is_output_clause(scope.clause) {
            let message = format!("window functions are not allowed in {}", scope.clause.name());
            return Err(self.error(SqlState::WINDOWING_ERROR, message, span));
        }
        if computed.arguments().into_iter().any(|argument| has_call_of(argument, WINDOW_BASE)) {
            return Err(self.error(SqlState::WINDOWING_ERROR, "window function calls cannot be nested", span));
        }
        if computed.arguments().into_iter().any(has_set_call) {
            return Err(self.at(misplaced_set_call("the arguments of a window function"), span));
        }
        let definition = match over {
            ast::WindowType::NamedWindow(name) => self.named_window(name)?,
            ast::WindowType::WindowSpec(tree) => self.window_definition(tree, scope, span)?,
        };
        count_implied(self.context, definition.partition.len() + definition.order.len())?;
        Ok(self.select.windows.get_or_insert_default().add(definition, computed, data_type))
    }

    fn window_computation(
        &mut self,
        call: &ast::Function,
        scope: Scope<'_>,
        span: Span,
    ) -> Result<(Computed, DataType)> {
        let (name, parts) = (self.function_name(&call.name, span)?, self.call_parts(call)?);
        let is_aggregate = aggregate::exists(&name);
        let missing = [
            (!call.within_group.is_empty(), "OVER is not supported for ordered-set aggregates"),
            (parts.distinct, "DISTINCT is not implemented for window functions"),
            (!parts.order_by.is_empty(), "aggregate ORDER BY is not implemented for window functions"),
            (parts.filter.is_some() && !is_aggregate, "FILTER is not implemented for non-aggregate window functions"),
            (parts.variadic || parts.names.iter().any(Option::is_some), "window functions take no named arguments"),
        ];
        if let Some((_, message)) = missing.into_iter().find(|(is_written, _)| *is_written) {
            return Err(self.error(SqlState::FEATURE_NOT_SUPPORTED, message, span));
        }
        let candidates = || SIGNATURES.iter().filter(|signature| signature.name == name).copied();
        if is_aggregate && candidates().next().is_none() {
            let aggregate = self.plain_aggregate(call, &name, scope, span)?;
            let data_type = aggregate.data_type;
            return Ok((Computed::Aggregate(aggregate), data_type));
        }
        let trees = parts.trees();
        let bound = trees.iter().map(|tree| self.expression(tree, scope)).collect::<Result<Vec<_>>>()?;
        let types: Vec<DataType> = bound.iter().map(Expr::data_type).collect();
        let resolved = select(candidates(), &types, false).map_err(|failure| match function::resolve(&name, &types) {
            Ok(_) => not_a_window_function(&name),
            Err(_) => function::unresolved(&name, &types, failure),
        });
        let resolved = resolved.map_err(|error| self.at(error, span))?;
        self.context.need_built_in(&name, resolved.declared);
        if is_unknown(resolved.result) {
            let message = "could not determine polymorphic type because input has type unknown";
            return Err(self.error(SqlState::DATATYPE_MISMATCH, message, span));
        }
        let data_type = derived_type(resolved.result, &bound)?;
        let converted =
            bound.into_iter().zip(resolved.arguments).map(|(argument, to)| self.implicit(argument, to, span));
        Ok((Computed::Function(resolved.function, converted.collect::<Result<_>>()?), data_type))
    }

    /// The rows of a plan with the results of all window calls, which `expressions` read from then on.
    pub(super) fn windowed(&self, plan: Logical, mut windows: Windows, expressions: Vec<&mut Expr>) -> Result<Logical> {
        if windows.used.is_empty() {
            return Ok(plan);
        }
        let mut plan = self.select.unfolded(plan, windows.inputs_mut())?;
        // Keys are read by the sort and by the window, and arguments for each frame that has their row: all become columns.
        let mut computed = columns(plan.types());
        let width = computed.len();
        for input in windows.inputs_mut().into_iter().filter(|input| !matches!(input, Expr::Column { .. })) {
            let known = computed[width..].iter().position(|other| other.is_same(input));
            let place = column(known.map_or(computed.len(), |known| width + known), input.data_type());
            let replaced = std::mem::replace(input, place);
            computed.extend(known.is_none().then_some(replaced));
        }
        plan = plan.projected(computed);

        // The longest order comes first, so that windows over a prefix of it need no sort.
        let mut used: Vec<(usize, Window)> = windows.used.into_iter().enumerate().collect();
        used.sort_by_key(|(_, window)| std::cmp::Reverse(window.partition.len() + window.order.len()));
        let (mut sorted_by, mut starts) = (Vec::new(), vec![0; used.len()]);
        for (number, window) in used {
            let keys = [&window.partition[..], &window.order].concat();
            if !sorted_by.get(..keys.len()).is_some_and(|prefix| same_keys(prefix, &keys)) {
                plan = Logical::Sort { input: Box::new(plan), keys: keys.clone() };
                sorted_by = keys;
            }
            starts[number] = plan.width();
            plan = plan.sequential(Operation::Window(window));
            check_depth(&plan)?;
        }
        let place = |position: usize| match position.checked_sub(WINDOW_BASE).and_then(|call| windows.places.get(call))
        {
            Some(&(window, call)) => starts[window] + call,
            None => position,
        };
        expressions.into_iter().for_each(|expr| move_columns(expr, &place));
        Ok(plan)
    }
}

fn not_a_window_function(name: &str) -> Error {
    let message = format!("OVER specified, but {name} is not a window function nor an aggregate function");
    Error::new(SqlState::WRONG_OBJECT_TYPE, message)
}
