//! Calling a function, a procedure, a trigger's function or the body of DO.

use super::{
    Routines,
    code::{Body, Code, split},
    conversion::{check_domain, into_result},
    cursors::may_name_file,
    frame::Frame,
    row_types::{live_values, whole_row},
    rows::{RowReader, next_of_set},
    values::{Typed, result_of},
};
use crate::{
    base::{
        boxed::boxed,
        sqlstate::SqlState,
        types::{DataType, TypeKind},
        value::{Array, Value},
    },
    catalog::{Object, routine::Routine},
    coordinator::{
        execution::{
            Execution,
            nested::{
                self, TriggerCall,
                held_rows::{HeldRows, before_effect},
                visibility, with_stack,
            },
            query::kept::row_store,
        },
        state::connection::Connection,
    },
    error::{Error, Result},
    fragment::scratch::RowStore,
    sql::{
        bind::overloads::{output_fields, resolved},
        expr::{functions::json::outline::OutlineKeeper, host::RoutineCall},
        parse::Parsed,
    },
};
use std::{rc::Rc, sync::Arc};

/// What a body is called with. All but the parameters are for triggers: see [`TriggerCall`].
#[derive(Default)]
struct Inputs {
    parameters: Vec<Typed>,
    tables: Vec<(String, Typed)>,
    held_rows: Option<Rc<HeldRows>>,
    is_tentative: bool,
}

/// Answers the call of a kernel.
pub async fn call_routine(routines: &Routines, execution: &mut Execution<'_>, call: RoutineCall) -> Result<Value> {
    before_effect(execution).await?;
    let code = routines.code.get(execution.connection, call.oid).await?;
    let RoutineCall { arguments, types, result, set, .. } = call;
    if code.routine.is_strict && arguments.iter().any(Value::is_null) {
        return Ok(if code.routine.returns_set { Value::Record(Arc::default()) } else { Value::Null });
    }
    let arguments: Vec<Typed> =
        arguments.into_iter().zip(types).map(|(value, data_type)| Typed { value, data_type }).collect();
    for (argument, parameter) in arguments.iter().zip(code.routine.inputs()) {
        check_domain(routines, execution, argument, parameter.declared.domain).await?;
    }
    let parameters =
        if matches!(code.body, Body::Program(_)) { with_outputs(&code.routine, arguments) } else { arguments };
    let (value, rows) = run(routines, execution, &code, Inputs { parameters, ..Inputs::default() }, result).await?;
    if let Some(set) = set {
        set.replace(Some(Box::new(rows)));
        return next_of_set(set).await;
    }
    let value = Typed { value, data_type: result };
    check_domain(routines, execution, &value, code.routine.result.domain).await?;
    Ok(value.value)
}

/// The values of all parameters, given those of the inputs.
fn with_outputs(routine: &Routine, arguments: Vec<Typed>) -> Vec<Typed> {
    let element =
        routine.inputs().zip(&arguments).find_map(|(parameter, argument)| match parameter.declared.data_type.kind {
            TypeKind::AnyArray | TypeKind::AnyCompatibleArray => Some(argument.data_type.element()),
            kind => kind.is_polymorphic().then_some(argument.data_type),
        });
    let mut arguments = arguments.into_iter();
    let values = routine.parameters.iter().map(|parameter| {
        let given = parameter.mode.is_input().then(|| arguments.next()).flatten();
        given.unwrap_or(Typed::null(resolved(parameter.declared.data_type, element)))
    });
    values.collect()
}

/// Runs the body of DO.
pub async fn run_block(routines: &Routines, execution: &mut Execution<'_>, text: Arc<str>) -> Result<Value> {
    let code = Code::of_block(execution.connection, &text).await?;
    Ok(run(routines, execution, &code, Inputs::default(), DataType::of(TypeKind::Void)).await?.0)
}

/// Runs the function of a trigger.
pub async fn fire(
    routines: &Routines,
    execution: &mut Execution<'_>,
    call: TriggerCall<'_>,
) -> Result<Option<Vec<Value>>> {
    let code = routines.code.get(execution.connection, call.trigger.function).await?;
    let (catalog, row_type) = (execution.connection.catalog(), DataType::of(TypeKind::Composite(call.relation)));
    let fields = routines.row_types.fields(execution.connection, row_type);
    let missing = || Error::new(SqlState::UNDEFINED_OBJECT, format!("type with OID {} does not exist", call.relation));
    let row = |values: Option<Vec<Value>>| {
        let built = values.map(|values| whole_row(fields.as_deref().ok_or_else(missing)?, values));
        Ok::<_, Error>(Typed { value: built.transpose()?.unwrap_or(Value::Null), data_type: row_type })
    };
    let (trigger, name) = (call.trigger, |name: &str| Typed::of(Value::text(name), TypeKind::Name));
    let count = trigger.arguments.len();
    let arguments =
        Array { dimensions: vec![(count as u32, 0)], values: trigger.arguments.iter().map(Value::text).collect() };
    // In the order of `TRIGGER_VARIABLES`.
    let parameters = vec![
        row(call.new)?,
        row(call.old)?,
        name(&trigger.name),
        Typed::text(trigger.timing.name()),
        Typed::text(if trigger.for_each_row { "ROW" } else { "STATEMENT" }),
        Typed::text(call.event.name()),
        Typed::of(Value::Oid(call.relation), TypeKind::Oid),
        name(call.name),
        name(call.name),
        name(catalog.schema(call.schema).map_or("", |schema| &schema.name)),
        Typed::of(Value::Int4(count as i32), TypeKind::Int4),
        Typed {
            value: if count == 0 { Value::Null } else { Value::Array(Arc::new(arguments)) },
            data_type: DataType::array_of(TypeKind::Text),
        },
    ];
    let data_type = DataType { array: true, ..row_type };
    let (has_file, mark) = (call.tables.iter().any(|(_, rows)| may_name_file(rows)), routines.cursors.mark());
    let tables = call.tables.into_iter().map(|(name, value)| (name, Typed { value, data_type })).collect();
    // A cursor over a spilled transition table is read ahead, and may call routines then.
    let held_rows = call.held_rows.clone().filter(|_| !has_file);
    if let Some(held) = call.held_rows.filter(|_| has_file) {
        boxed(held.send(execution.connection)).await?;
    }
    let inputs = Inputs { parameters, tables, held_rows, is_tentative: call.is_tentative };
    routines.trigger_depth.update(|depth| depth + 1);
    let returned = run(routines, execution, &code, inputs, row_type).await;
    routines.trigger_depth.update(|depth| depth - 1);
    if has_file && returned.is_ok() {
        boxed(routines.cursors.read_ahead_since(execution, mark)).await?;
    }
    let Value::Record(values) = returned?.0 else { return Ok(None) };
    Ok(Some(live_values(fields.as_deref().ok_or_else(missing)?, &values).collect()))
}

/// Runs a body one level deeper, with its role and its settings. Gives its value, and its rows if it returns a set.
async fn run(
    routines: &Routines,
    outer: &mut Execution<'_>,
    code: &Code,
    Inputs { parameters, tables, held_rows, is_tentative }: Inputs,
    result: DataType,
) -> Result<(Value, RowStore)> {
    let (mut state, routine) = (nested::deeper(outer)?, &*code.routine);
    let memory = nested::memory_of_call(outer.connection, state.depth)?;
    if memory.is_some() {
        // A recursion may never have to wait on its way down.
        outer.connection.core.shard.env().yield_if_needed().await;
    }
    state.admission.share_clock(&outer.state.admission);
    (state.held_rows, state.is_tentative) = (held_rows, is_tentative);
    let of_policy = outer.state.policy_watch.clone().filter(|watch| watch.reads.calls(routine.oid));
    if let Some(watch) = &of_policy {
        state.policy_call.get_or_insert_with(|| (watch.reads.clone(), routine.oid));
    }
    let _outlines = OutlineKeeper::start();
    let is_plain = routine.is_procedure && !routine.is_security_definer && routine.settings.is_empty();
    if is_plain && matches!(code.body, Body::Program(_)) {
        state.has_ended_transaction.clone_from(&outer.state.has_ended_transaction);
    }
    let settings = outer.connection.settings.values();
    let mut execution = Execution { connection: outer.connection, state: &mut state };
    execution.connection.open_transaction();
    let owner = routine.is_security_definer.then(|| execution.connection.catalog().owner(Object::Routine(routine.oid)));
    let caller = owner.map(|owner| execution.connection.set_definer(Some(owner)));
    let saved = visibility::enter_routine(&mut execution, outer.state, code.may_write());
    let mut replaced = Vec::new();
    let running = async {
        change_settings(execution.connection, &routine.settings, &mut replaced)?;
        match &code.body {
            Body::Sql(statements) => {
                run_statements(routines, &mut execution, code, statements, parameters, result).await
            }
            Body::Program(program) => {
                let execution = Execution { connection: execution.connection, state: execution.state };
                let mut frame =
                    Frame::new(routines, execution, (code, program), parameters, result).with_tables(tables);
                let value = frame.run().await?;
                Ok((value, frame.rows))
            }
        }
    };
    let value = with_stack(Box::pin(running)).await;
    let restored =
        replaced.iter().rev().try_for_each(|(name, old)| execution.connection.set(name, old.as_deref(), true, true));
    if let Some(caller) = caller {
        execution.connection.set_definer(caller);
    }
    // A caller that gets its snapshot back has not profited from a newer clock.
    if saved.is_none() {
        outer.state.admission.share_clock(&state.admission);
    }
    visibility::restore_snapshot(outer.connection, saved);
    outer.show_settings_since(&settings);
    state.policy_call.iter().for_each(|(policies, called)| policies.learn(*called, &code.setting_reads.borrow()));
    of_policy.iter().for_each(|watch| watch.note_own_changes(&settings, outer.connection));
    value.map_err(Error::without_position).and_then(|value| restored.map(|()| value))
}

/// Notes in `replaced` what the settings were.
fn change_settings<'s>(
    connection: &mut Connection,
    settings: &'s [(String, String)],
    replaced: &mut Vec<(&'s str, Option<String>)>,
) -> Result<()> {
    for (name, value) in settings {
        let old = connection.settings.get(name);
        connection.set(name, Some(value), true, true)?;
        replaced.push((name, old));
    }
    Ok(())
}

/// The body of a SQL routine. Its last statement gives the result.
async fn run_statements(
    routines: &Routines,
    execution: &mut Execution<'_>,
    code: &Code,
    statements: &[Parsed],
    parameters: Vec<Typed>,
    result: DataType,
) -> Result<(Value, RowStore)> {
    let ((types, values), routine) = (split(parameters), &*code.routine);
    let mut rows = row_store(execution.connection);
    for (number, parsed) in statements.iter().enumerate() {
        let running = async {
            let plan = code.plan(execution, (number, &[][..]), &types, || Ok(parsed.clone())).await?;
            let is_dropped = number + 1 < statements.len() || result.kind == TypeKind::Void;
            let wanted = if is_dropped || routine.returns_set { nested::ALL_ROWS } else { 1 };
            let mut reader = RowReader::open(execution, code, &plan, values.clone(), wanted).await?;
            if is_dropped {
                return reader.finish(execution).await.map(|_| None);
            }
            let context = execution.context(Vec::new());
            while let Some(row) = reader.next(execution).await? {
                let typed = result_of(row, result, &context)?;
                match into_result(routines, execution, (routine, result), typed, &context).await? {
                    value if routine.returns_set => rows.push_value(value).await?,
                    value => return Ok(Some(value)),
                }
            }
            Ok(None)
        };
        let place = || format!("SQL function \"{}\" statement {}", routine.name, number + 1);
        if let Some(value) = running.await.map_err(|error| with_place(error, place()))? {
            return Ok((value, rows));
        }
    }
    if routine.is_procedure && routine.outputs().next().is_some() {
        return Ok((Value::Record(vec![Value::Null; output_fields(routine, None).len()].into()), rows));
    }
    Ok((nothing(result), rows))
}

/// The result of a body that gives none.
pub fn nothing(result: DataType) -> Value {
    if result.kind == TypeKind::Void { Value::text("") } else { Value::Null }
}

/// Adds a line to the context of an error.
pub fn with_place(error: Error, place: String) -> Error {
    let context = error.context().map_or(place.clone(), |inner| format!("{inner}\n{place}"));
    error.with_context(context)
}
