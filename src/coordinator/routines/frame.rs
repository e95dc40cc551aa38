//! One call of a PL/pgSQL body: its variables, and how its expressions and SQL statements are run.

use super::{
    Routines,
    arrays::Splice,
    assignments::with_plain_field,
    call::{nothing, with_place},
    code::{Code, check_parameters, collated, split},
    conversion::{as_record, check_converted, check_domain, checked_oid},
    expressions,
    extra_checks::compare_widths,
    loops::Effort,
    rows::RowReader,
    slot::Slot,
    steps::{Flow, run_block},
    values::{Typed, common_collation, in_collation, is_row},
};
use crate::{
    base::{
        boxed::boxed,
        limits::NESTED_VALUE_BYTES_MAX,
        sqlstate::SqlState,
        steps,
        types::{Collation, DataType, DeclaredType, TypeKind},
        value::Value,
    },
    coordinator::execution::{Execution, nested::ALL_ROWS, plan::CachedPlan, query::kept::row_store},
    error::{Error, Result},
    fragment::scratch::RowStore,
    sql::{
        execute::memory::Held,
        expr::{Context, Expr, SessionFacts, functions::check_length},
        parse::{Script, names_in},
        plan::Node,
        program::Simple,
        statement::{Body, Statement},
        syntax::{
            program::{Declared, Program, Rows, Sql, Target},
            variables::Variables,
        },
    },
};
use std::{rc::Rc, sync::Arc};

/// The state of one call.
pub struct Frame<'a> {
    pub routines: &'a Routines,
    pub execution: Execution<'a>,
    pub code: &'a Code,
    pub program: &'a Program,
    slots: Vec<Slot>,
    /// By slot. Simple expressions read them where they are.
    values: Vec<Value>,
    /// The transition tables of its trigger, by name.
    tables: Vec<(String, Typed)>,
    held: Held,
    /// That of its arguments, for the variables that are declared without one.
    collation: Option<Collation>,
    /// The type of its value, or of each of its rows.
    pub result: DataType,
    /// Those of RETURN NEXT and RETURN QUERY.
    pub rows: RowStore,
    /// Of its last SQL statement.
    pub row_count: u64,
    /// The line and the name of the statement that runs; `None` while an error leaves that already says where it happened.
    pub place: Option<(u32, &'static str)>,
    /// The error that the innermost running handler has caught.
    pub caught: Option<Error>,
    /// How many blocks with handlers are running their bodies.
    pub guarded_blocks: u32,
    /// How many of its SQL statements without INTO have run.
    pub statements: u32,
    pub effort: Effort,
    /// For conversions and simple expressions.
    context: Option<Arc<Context>>,
}

impl<'a> Frame<'a> {
    pub fn new(
        routines: &'a Routines,
        execution: Execution<'a>,
        (code, program): (&'a Code, &'a Program),
        parameters: Vec<Typed>,
        result: DataType,
    ) -> Frame<'a> {
        let unset = std::iter::repeat_with(|| Typed::null(DataType::of(TypeKind::Record)));
        let (mut slots, mut values): (Vec<Slot>, Vec<Value>) =
            parameters.into_iter().chain(unset).take(program.variables.len()).map(Slot::new).unzip();
        let inputs = slots.iter().zip(&code.routine.parameters).filter(|(_, parameter)| parameter.mode.is_input());
        let collation = common_collation(inputs.map(|(slot, _)| slot.data_type));
        for (slot, parameter) in slots.iter_mut().zip(&code.routine.parameters) {
            slot.data_type = in_collation(slot.data_type, collation);
            slot.domain = parameter.declared.domain;
        }
        (slots[program.found], values[program.found]) = Slot::new(Typed::of(Value::Bool(false), TypeKind::Bool));
        let (held, rows) =
            (execution.connection.core.shard.scratch().budget().hold(0), row_store(execution.connection));
        Frame {
            routines,
            execution,
            code,
            program,
            slots,
            values,
            tables: Vec::new(),
            held,
            collation,
            result,
            rows,
            row_count: 0,
            place: None,
            caught: None,
            guarded_blocks: 0,
            statements: 0,
            effort: Effort::default(),
            context: None,
        }
    }

    pub fn with_tables(self, tables: Vec<(String, Typed)>) -> Frame<'a> {
        Frame { tables, ..self }
    }

    /// The transition tables that a text names. Others are left out, because parameters are sent to every fragment.
    async fn tables_in(&self, text: &str) -> Result<(Vec<String>, Vec<Typed>)> {
        if self.tables.is_empty() {
            return Ok((Vec::new(), Vec::new()));
        }
        let names = boxed(self.execution.connection.preemptible().run(|| Ok(names_in(text)))).await?;
        Ok(self.tables.iter().filter(|(name, _)| names.contains(name)).cloned().unzip())
    }

    /// Runs the body, and gives the function's value. A set is left in `rows`.
    pub async fn run(&mut self) -> Result<Value> {
        let (program, routine) = (self.program, &*self.code.routine);
        let owns_held_rows = self.execution.state.held_rows.is_none();
        let mut flow = run_block(self, &program.block).await.map_err(|error| self.located(error));
        if let Some(held) = self.execution.state.held_rows.take_if(|_| owns_held_rows) {
            flow = boxed(held.finish(self.execution.connection, flow)).await;
        }
        match flow? {
            Flow::Return(Some(value)) => Ok(value),
            _ if routine.returns_set => Ok(Value::Null),
            _ if routine.outputs().next().is_some() => Ok(self.outputs()),
            _ if self.result.kind == TypeKind::Void => Ok(nothing(self.result)),
            _ => {
                let is_trigger = routine.result.data_type.kind == TypeKind::Trigger;
                let kind = if is_trigger { "trigger procedure" } else { "function" };
                let message = format!("control reached end of {kind} without RETURN");
                let error = Error::new(SqlState::FUNCTION_EXECUTED_NO_RETURN_STATEMENT, message);
                Err(error.with_context(format!("PL/pgSQL function {}", self.code.shown())))
            }
        }
    }

    /// The values of its OUT parameters, as its result.
    pub fn outputs(&mut self) -> Value {
        let routine = &*self.code.routine;
        let outputs = routine.parameters.iter().enumerate().filter(|(_, parameter)| parameter.mode.is_output());
        let mut value = |slot: usize| match self.slots[slot].is_open {
            true => {
                let typed = self.typed(slot);
                as_record(self.execution.connection, &typed)
            }
            false => self.value_of(slot),
        };
        let mut values: Vec<Value> = outputs.map(|(slot, _)| value(slot)).collect();
        if values.len() == 1 && !routine.is_procedure { values.remove(0) } else { Value::Record(values.into()) }
    }

    /// Where it is, as the context of an error says it.
    pub fn shown_place(&self) -> Option<String> {
        self.place.map(|(line, name)| format!("PL/pgSQL function {} line {line} at {name}", self.code.shown()))
    }

    /// An error with the running statement in its context.
    pub fn located(&self, error: Error) -> Error {
        match self.shown_place() {
            Some(place) => with_place(error, place),
            None => error,
        }
    }

    /// For conversions.
    pub fn context(&mut self) -> Arc<Context> {
        current_context(&mut self.context, &mut self.execution).clone()
    }

    /// A value in another type.
    #[inline]
    pub fn converted(&mut self, typed: Typed, to: DataType) -> Result<Value> {
        if typed.fits(to) {
            return Ok(typed.value);
        }
        self.effort.add(typed.value.heap_bytes());
        typed.into_type(to, current_context(&mut self.context, &mut self.execution))
    }

    /// Brings the context up to date, and gives its facts.
    #[inline]
    pub fn refresh(&mut self) -> &Arc<SessionFacts> {
        &current_context(&mut self.context, &mut self.execution).session
    }

    /// See [`Simple::integer_value`].
    #[inline]
    pub fn integer_value(&self, simple: &Simple) -> Option<Value> {
        simple.integer_value(&self.values)
    }

    /// The value of an expression that reads some variables, unless that is left to the general evaluator. It follows
    /// [`Frame::refresh`] and [`Frame::complete_values`], with no wait in between.
    #[inline]
    pub fn simple_value(&mut self, slots: &[usize], simple: &Simple) -> Option<Value> {
        let context = self.context.as_mut().filter(|_| !simple.is_random || !self.execution.state.is_tentative)?;
        if !simple.is_bounded {
            self.effort.add_unknown();
        }
        if !simple.reads_clock && !simple.reads_parameters {
            return simple.value(&self.values, context);
        }
        let context = Arc::make_mut(context);
        if simple.reads_clock {
            context.clock_micros = self.execution.connection.core.shard.env().wall_micros();
        }
        context.parameters.extend(slots.iter().map(|slot| self.values[*slot].clone()));
        let value = simple.value(&self.values, context);
        // An array that stayed here would be copied by its next change.
        context.parameters.clear();
        value
    }

    /// The values of some variables. They are complete only after [`Frame::complete_values`].
    pub fn parameters(&self, slots: &[usize]) -> impl Iterator<Item = Value> {
        slots.iter().map(|slot| self.values[*slot].clone())
    }

    /// Precedes a read of some variables: puts their additions into their values.
    #[inline]
    pub fn complete_values(&mut self, slots: &[usize]) {
        for &slot in slots {
            if self.slots[slot].has_additions() {
                self.slots[slot].complete(&mut self.values[slot]);
                self.slots[slot].drop_additions();
                self.effort.add(self.slots[slot].bytes);
            }
        }
    }

    #[inline]
    pub fn type_of(&self, slot: usize) -> DataType {
        self.slots[slot].data_type
    }

    pub fn value_of(&self, slot: usize) -> Value {
        let mut value = self.values[slot].clone();
        self.slots[slot].complete(&mut value);
        value
    }

    fn typed(&self, slot: usize) -> Typed {
        Typed { value: self.value_of(slot), data_type: self.type_of(slot) }
    }

    /// Sets a variable that the language provides.
    #[inline]
    pub fn provide(&mut self, slot: usize, typed: Typed) {
        self.values[slot] = typed.value;
        let slot = &mut self.slots[slot];
        (slot.data_type, slot.is_open) = (typed.data_type, false);
        slot.drop_additions();
    }

    pub fn set_found(&mut self, found: bool) {
        self.values[self.program.found] = Value::Bool(found);
    }

    /// Gives a variable its type and its default.
    pub async fn declare(&mut self, slot: usize) -> Result<()> {
        let (variable, mut declared) = (&self.program.variables[slot], self.declared_type(slot)?);
        if let Some(name) = &variable.collation {
            declared.data_type = collated(self.execution.connection, declared.data_type, name)?;
        } else if matches!(variable.declared, Declared::Named(_)) {
            declared.data_type = in_collation(declared.data_type, self.collation);
        }
        let (bytes, (empty, null)) = (self.slots[slot].bytes, Slot::new(Typed::null(declared.data_type)));
        (self.slots[slot], self.values[slot]) = (Slot { domain: declared.domain, bytes, ..empty }, null);
        let initial = match &variable.default {
            Some(default) => self.evaluate(default).await?,
            None if variable.cursor.is_some() => Typed::text(&variable.name),
            None => Typed::null(declared.data_type),
        };
        self.assign(&Target { slot, fields: Vec::new() }, initial).await
    }

    fn declared_type(&mut self, slot: usize) -> Result<DeclaredType> {
        let (code, program) = (self.code, self.program);
        let (row, name) = match &program.variables[slot].declared {
            Declared::Implicit => return Ok(DataType::of(TypeKind::Record).into()),
            Declared::Named(name) => return code.named_type(self.execution.connection, name),
            Declared::Like(other, None) => {
                return Ok(DeclaredType { data_type: self.type_of(*other), domain: self.slots[*other].domain });
            }
            Declared::Like(other, Some(field)) => (self.type_of(*other), field),
            Declared::Column(table, column) => (code.named_type(self.execution.connection, table)?.data_type, column),
        };
        let fields = Typed::null(row).fields(&self.context());
        let found = fields.iter().find(|(field, _)| field.name == *name).map(|(field, _)| field.declared());
        found
            .ok_or_else(|| Error::new(SqlState::UNDEFINED_COLUMN, format!("column \"{name}\" of {row} does not exist")))
    }

    /// Whether a target is a whole variable that takes a value by a mere cast.
    #[inline]
    pub fn is_plain(&self, target: &Target) -> bool {
        let Slot { data_type, domain, is_open, .. } = &self.slots[target.slot];
        target.fields.is_empty() && domain.is_none() && !is_open && !data_type.kind.is_row()
    }

    /// Stores a value in such a variable.
    #[inline]
    pub fn assign_plain(&mut self, slot: usize, typed: Typed) -> Result<()> {
        let data_type = self.type_of(slot);
        let value =
            if typed.data_type == data_type { typed.value } else { self.converted(typed.resolved(), data_type)? };
        self.check_not_null(slot, &value)?;
        self.put(slot, Typed { value, data_type })
    }

    /// Stores a value in a variable or a field, in its type.
    pub async fn assign(&mut self, target: &Target, typed: Typed) -> Result<()> {
        let (slot, typed) = (&self.slots[target.slot], typed.resolved());
        let own_type = slot.data_type;
        if !target.fields.is_empty() || !slot.is_open && !typed.fits(own_type) {
            let value = match target.fields.is_empty() && !own_type.kind.is_row() {
                true => Some(self.converted(typed.clone(), own_type)?),
                false => with_plain_field(self, target, &typed)?,
            };
            return match value {
                Some(value) => self.store(target.slot, Typed { value, data_type: own_type }).await,
                None => boxed(self.change(target, typed.data_type, |_, _| Ok(typed))).await,
            };
        }
        let is_record = !matches!(self.program.variables[target.slot].declared, Declared::Implicit);
        let data_type = match slot.is_open {
            true if is_row(typed.data_type) || !is_record => typed.data_type,
            true if !typed.value.is_null() => {
                let message = "cannot assign non-composite value to a record variable";
                return Err(Error::new(SqlState::DATATYPE_MISMATCH, message));
            }
            _ => own_type,
        };
        self.store(target.slot, Typed { value: typed.value, data_type }).await
    }

    /// Replaces the value of a variable or a field by what `change` makes of it and of a value of the type `from`.
    pub async fn change(
        &mut self,
        target: &Target,
        from: DataType,
        change: impl FnOnce(Typed, &Context) -> Result<Typed>,
    ) -> Result<()> {
        self.effort.add_unknown();
        let (context, old) = (self.context(), self.typed(target.slot));
        let (name, data_type) = (self.program.variables[target.slot].name.as_str(), old.data_type);
        let value = old.with_field((name, &target.fields), &context, |field| change(field, &context))?;
        let typed = Typed { value, data_type };
        if let Some((field, value)) = typed.field_at(&target.fields, &context) {
            check_domain(self.routines, &mut self.execution, &value, checked_oid(field.declared())).await?;
        } else if data_type.kind.is_row() && from != data_type.element() {
            boxed(check_converted(self.routines, &mut self.execution, (from, &typed), &context)).await?;
        }
        self.store(target.slot, typed).await
    }

    /// Whether a variable has an array or a text that may be changed in place: it has been weighed, and no domain or length has to
    /// be checked first.
    #[inline]
    pub fn may_change_in_place(&self, target: &Target) -> bool {
        let Slot { data_type, domain, is_open, bytes, .. } = &self.slots[target.slot];
        let is_text = || matches!(data_type.kind, TypeKind::Text | TypeKind::Varchar) && data_type.length().is_none();
        *bytes > 0 && target.fields.is_empty() && domain.is_none() && !is_open && (data_type.array || is_text())
    }

    /// Appends to such a text. Returns false, and changes nothing, if a piece is NULL.
    pub fn append_text<'t>(
        &mut self,
        slot: usize,
        pieces: impl Iterator<Item = Option<&'t str>> + Clone,
    ) -> Result<bool> {
        let added = pieces.clone().map(|piece| piece.map(str::len)).sum::<Option<usize>>();
        let (Value::Text(start), Some(added)) = (&self.values[slot], added) else { return Ok(false) };
        let slot = &mut self.slots[slot];
        self.effort.add(added);
        let bytes = start.len() + slot.tail.len() + added;
        check_length(bytes)?;
        recharge(&mut self.held, slot.bytes, bytes)?;
        slot.tail.extend(pieces.flatten());
        slot.bytes = bytes;
        Ok(true)
    }

    /// Stores consecutive elements in such an array, from these subscripts on or else at its end. Returns false, and changes
    /// nothing, for a case that is left to the array functions.
    pub fn set_elements(&mut self, slot: usize, subscripts: Option<&[i64]>, elements: &[Value]) -> Result<bool> {
        if let (Some(&[subscript]), [element]) = (subscripts, elements)
            && let Some(growth) = self.slots[slot].places_before(&self.values[slot], subscript)
        {
            let (slot, added) = (&mut self.slots[slot], growth * size_of::<Value>() + element.heap_bytes());
            if slot.bytes + added > NESTED_VALUE_BYTES_MAX {
                return Ok(false);
            }
            recharge(&mut self.held, slot.bytes, slot.bytes + added)?;
            self.effort.add(added);
            slot.head.extend(std::iter::repeat_n(Value::Null, growth - 1).chain([element.clone()]));
            slot.bytes += added;
            return Ok(true);
        }
        self.complete_values(&[slot]);
        let Value::Array(array) = &mut self.values[slot] else { return Ok(false) };
        let slot = &mut self.slots[slot];
        let Some(splice) = Splice::new(array, subscripts, elements) else { return Ok(false) };
        let Some(bytes) = splice.bytes_after(array, slot.bytes) else { return Ok(false) };
        recharge(&mut self.held, slot.bytes, bytes)?;
        // This copies the array if another variable or a running statement still has it.
        let copied = if Arc::strong_count(array) > 1 { array.values.len() } else { 0 };
        steps::count(copied);
        self.effort.add(size_of::<Value>() * (copied + splice.written()));
        splice.apply(Arc::make_mut(array));
        slot.bytes = bytes;
        Ok(true)
    }

    async fn store(&mut self, slot: usize, typed: Typed) -> Result<()> {
        self.check_not_null(slot, &typed.value)?;
        check_domain(self.routines, &mut self.execution, &typed, self.slots[slot].domain).await?;
        self.put(slot, typed)
    }

    #[inline]
    fn check_not_null(&self, slot: usize, value: &Value) -> Result<()> {
        let variable = &self.program.variables[slot];
        if variable.is_not_null && value.is_null() {
            let message = format!("null value cannot be assigned to variable \"{}\" declared NOT NULL", variable.name);
            return Err(Error::new(SqlState::NULL_VALUE_NOT_ALLOWED, message));
        }
        Ok(())
    }

    #[inline]
    fn put(&mut self, number: usize, typed: Typed) -> Result<()> {
        let (slot, bytes) = (&mut self.slots[number], typed.value.heap_bytes());
        recharge(&mut self.held, slot.bytes, bytes)?;
        self.effort.add(bytes);
        (slot.data_type, slot.bytes) = (typed.data_type, bytes);
        slot.drop_additions();
        self.values[number] = typed.value;
        Ok(())
    }

    /// Stores a row in one row variable, or its fields in several variables.
    pub async fn assign_row(&mut self, targets: &[Target], row: Typed) -> Result<()> {
        if let [only] = targets
            && only.fields.is_empty()
            && is_row(self.type_of(only.slot))
        {
            let (is_open, to) = (self.slots[only.slot].is_open, self.type_of(only.slot));
            compare_widths(self, |frame| is_open || row.has_width_of(to, &frame.context()))?;
            return self.assign(only, row).await;
        }
        let mut fields = row.fields(&self.context()).into_iter().map(|(_, field)| field);
        compare_widths(self, |_| fields.len() == targets.len())?;
        for target in targets {
            self.assign(target, fields.next().unwrap_or(Typed::of(Value::Null, TypeKind::Text))).await?;
        }
        Ok(())
    }

    /// The plan of a statement, and the values of its parameters.
    pub async fn prepare(&mut self, sql: &Sql) -> Result<(Rc<CachedPlan>, Vec<Value>)> {
        let (names, tables) = self.tables_in(&sql.text).await?;
        self.complete_values(&sql.slots);
        let (types, values) = split(sql.slots.iter().map(|slot| self.typed(*slot)).chain(tables));
        Ok((self.code.plan_of(&self.execution, sql, &types, &names).await?, values))
    }

    /// The value of an expression.
    pub async fn evaluate(&mut self, sql: &Sql) -> Result<Typed> {
        expressions::evaluate(self, sql).await
    }

    /// The value of an expression in a built-in type.
    pub async fn evaluate_as(&mut self, sql: &Sql, kind: TypeKind) -> Result<Value> {
        let typed = self.evaluate(sql).await?;
        self.converted(typed, DataType::of(kind))
    }

    /// Whether a condition is true.
    pub async fn holds(&mut self, condition: &Sql) -> Result<bool> {
        Ok(matches!(self.evaluate_as(condition, TypeKind::Bool).await?, Value::Bool(true)))
    }

    /// The output form of an expression's value; `None` for NULL.
    pub async fn text_of(&mut self, sql: &Sql) -> Result<Option<String>> {
        Ok(self.evaluate(sql).await?.shown(&self.context()))
    }

    /// Begins a statement that is written out.
    pub async fn open_static(&mut self, sql: &Sql) -> Result<RowReader> {
        let (plan, values) = self.prepare(sql).await?;
        RowReader::open(&mut self.execution, self.code, &plan, values, ALL_ROWS).await
    }

    /// Begins a statement of which at most `wanted` rows will be read. Of several that are computed, all but the last run to their end.
    pub async fn open(&mut self, rows: &Rows, wanted: u64) -> Result<RowReader> {
        let (text, using) = match rows {
            Rows::Static(sql) => {
                let (plan, values) = self.prepare(sql).await?;
                return RowReader::open(&mut self.execution, self.code, &plan, values, wanted).await;
            }
            Rows::Dynamic { text, using } => (self.text_of(text).await?, using),
        };
        let null = || Error::new(SqlState::NULL_VALUE_NOT_ALLOWED, "query string argument of EXECUTE is null");
        let (text, mut parameters) = (text.ok_or_else(null)?, Vec::new());
        for value in using {
            let Typed { value, data_type } = self.evaluate(value).await?;
            parameters.push(Typed { value, data_type: data_type.without_collation() });
        }
        let (names, tables) = self.tables_in(&text).await?;
        let variables = Variables::default().with_tables(parameters.len(), &names);
        let (types, values) = split(parameters.into_iter().chain(tables));
        // Trees and plans take many times the memory of their text.
        let mut memory = self.execution.connection.core.shard.scratch().budget().hold(0);
        let preemptible = self.execution.connection.preemptible();
        memory.grow(preemptible.run(|| Ok(crate::sql::parse::memory_bytes(&text, usize::MAX))).await?)?;
        let (mut script, mut last) =
            (preemptible.run(|| Script::with_variables(&text, variables)).await?, None::<RowReader>);
        let wanted = if script.statements() > 1 { ALL_ROWS } else { wanted };
        while let Some(parsed) = preemptible.run(|| script.next()).await? {
            if let Some(earlier) = last.take() {
                earlier.finish(&mut self.execution).await?;
            }
            let plan = boxed(CachedPlan::with_types(self.execution.connection, parsed, &types)).await?;
            check_parameters(&plan, types.len())?;
            last = Some(RowReader::open(&mut self.execution, self.code, &plan, values.clone(), wanted).await?);
        }
        last.ok_or_else(|| Error::internal("a script has no statement"))
    }
}

/// The context of a call, made anew if the session's facts or its transaction have changed.
#[inline]
fn current_context<'c>(context: &'c mut Option<Arc<Context>>, execution: &mut Execution<'_>) -> &'c mut Arc<Context> {
    let connection = &*execution.connection;
    context.take_if(|context| {
        !connection.current_facts().is_some_and(|facts| Arc::ptr_eq(facts, &context.session))
            || connection.kv().is_none_or(|kv| kv.id().0 != context.transaction_id)
    });
    context.get_or_insert_with(|| {
        let outer = execution.state.context.take();
        let context = execution.context(Vec::new());
        execution.state.context = outer;
        context
    })
}

/// Replaces the charge of one variable. After 53200, which a handler may catch, the old charge stays.
#[inline]
fn recharge(held: &mut Held, old: usize, new: usize) -> Result<()> {
    if new == old {
        return Ok(());
    }
    let before = held.bytes();
    if new > old {
        return held.grow(new - old).inspect_err(|_| held.change(before));
    }
    held.change(before.saturating_sub(old - new));
    Ok(())
}

/// The expression of a query that computes one value and reads nothing. It needs no snapshot and no operators.
pub fn only_expression(statement: &Statement) -> Option<&Expr> {
    let Body::Query(node) = &statement.body else { return None };
    let row = match node {
        Node::Project { input, expressions } => {
            matches!(&**input, Node::Values { rows, types } if rows.len() == 1 && types.is_empty())
                .then_some(expressions)?
        }
        Node::Values { rows, .. } if rows.len() == 1 => &rows[0],
        _ => return None,
    };
    row.first().filter(|_| statement.subplans.is_empty() && !statement.reads_sizes)
}
