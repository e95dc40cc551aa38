//! The assignment statement. The common cases change a variable in place, or at least take no more than its new value.

use super::{
    arrays::{self, Append},
    conversion::checked_oid,
    expressions::{self, Planned},
    frame::{Frame, only_expression},
    row_types::{live_values, whole_row},
    values::Typed,
};
use crate::{
    base::{boxed::boxed, value::Value},
    error::Result,
    sql::{
        bind::overloads::is_same,
        expr::{Expr, function::Function},
        syntax::program::{Sql, Target},
    },
};

/// `target[subscripts] := value`, if that takes no wait. After false nothing has changed, and [`run`] has to do it.
#[inline]
pub fn run_at_once(frame: &mut Frame<'_>, target: &Target, subscripts: &[Sql], value: &Sql) -> Result<bool> {
    let Some(analysis) = frame.is_plain(target).then(|| expressions::known(frame, value)).flatten() else {
        return Ok(false);
    };
    match (subscripts, &analysis.append) {
        ([], Some(append)) if appends_in_place(frame, target, &value.slots, append) => {
            let [(function, Some(simple))] = &append.operands[..] else { return Ok(false) };
            let operand = frame.integer_value(simple).or_else(|| {
                join_operands(frame, &value.slots, append);
                frame.simple_value(&value.slots, simple)
            });
            let Some(operand) = operand else { return Ok(false) };
            let operand = Typed { value: operand, data_type: simple.data_type() };
            append_values(frame, target.slot, append, &[(*function, operand)])
        }
        ([], _) => match analysis.value(frame, value) {
            Some(typed) => frame.assign_plain(target.slot, typed).map(|()| true),
            None => Ok(false),
        },
        ([only], _) if frame.type_of(target.slot).array && frame.may_change_in_place(target) => {
            let Some(element) = analysis.value(frame, value) else { return Ok(false) };
            let Some(subscript) = analysis.value_of_other(frame, only) else { return Ok(false) };
            arrays::set_element(frame, target.slot, &[subscript], &element)
        }
        _ => Ok(false),
    }
}

/// `target[subscripts] := value`
pub async fn run(frame: &mut Frame<'_>, target: &Target, subscripts: &[Sql], value: &Sql) -> Result<()> {
    let may_change = frame.may_change_in_place(target);
    if may_change
        && subscripts.is_empty()
        && let Some(Planned { statement, analysis }) = expressions::planned(frame, value).await?
        && let (Some(append), Some(whole)) = (&analysis.append, only_expression(&statement))
        && appends_in_place(frame, target, &value.slots, append)
    {
        return run_append(frame, target, &value.slots, (whole, append)).await;
    }
    let typed = frame.evaluate(value).await?;
    match subscripts {
        [] => frame.assign(target, typed).await,
        [only] => {
            let path = [frame.evaluate(only).await?];
            set_element(frame, (target, may_change), &path, typed).await
        }
        several => {
            let mut path = Vec::with_capacity(several.len());
            for subscript in several {
                path.push(frame.evaluate(subscript).await?);
            }
            set_element(frame, (target, may_change), &path, typed).await
        }
    }
}

async fn set_element(
    frame: &mut Frame<'_>,
    (target, may_change): (&Target, bool),
    path: &[Typed],
    element: Typed,
) -> Result<()> {
    if may_change && frame.type_of(target.slot).array && arrays::set_element(frame, target.slot, path, &element)? {
        return Ok(());
    }
    let from = element.data_type;
    boxed(frame.change(target, from, |whole, context| whole.with_element(path.to_vec(), element, context))).await
}

/// Whether an assignment appends to its own variable, and may do so in place.
fn appends_in_place(frame: &Frame<'_>, target: &Target, slots: &[usize], append: &Append) -> bool {
    frame.may_change_in_place(target)
        && slots.get(append.parameter) == Some(&target.slot)
        && (is_same(append.data_type, frame.type_of(target.slot)) || !append.data_type.array)
}

/// The pieces of the text that is appended to stay apart, unless an operand reads it.
fn join_operands(frame: &mut Frame<'_>, slots: &[usize], append: &Append) {
    for (number, slot) in slots.iter().enumerate() {
        if number != append.parameter || append.reads_variable {
            frame.complete_values(&[*slot]);
        }
    }
}

/// Returns false, with nothing changed, for a case that is left to [`append_copy`].
fn append_values(frame: &mut Frame<'_>, slot: usize, append: &Append, operands: &[(Function, Typed)]) -> Result<bool> {
    match append.data_type.array {
        true => arrays::append(frame, slot, operands),
        false => frame.append_text(slot, operands.iter().map(|(_, operand)| operand.value.as_text())),
    }
}

/// `v := v || a || b`. Nothing changes until all operands are computed.
async fn run_append(
    frame: &mut Frame<'_>,
    target: &Target,
    slots: &[usize],
    (whole, append): (&Expr, &Append),
) -> Result<()> {
    join_operands(frame, slots, append);
    let mut operands = Vec::with_capacity(append.operands.len());
    for (number, (function, simple)) in append.operands.iter().enumerate() {
        let operand = append.operand(whole, number)?;
        let value = expressions::value_of(frame, slots, operand, simple.as_ref()).await?;
        operands.push((*function, Typed { value, data_type: operand.data_type() }));
    }
    let is_done = append_values(frame, target.slot, append, &operands)?;
    if is_done { Ok(()) } else { boxed(append_copy(frame, target, whole, operands)).await }
}

/// The same by the functions themselves, for NULL, an empty array, several dimensions and errors.
async fn append_copy(
    frame: &mut Frame<'_>,
    target: &Target,
    whole: &Expr,
    operands: Vec<(Function, Typed)>,
) -> Result<()> {
    let data_type = whole.data_type();
    let mut call = Expr::Literal { value: frame.value_of(target.slot), data_type };
    for (function, operand) in operands {
        let arguments = vec![call, Expr::Literal { value: operand.value, data_type: operand.data_type }];
        call = Expr::Call { function, arguments, data_type };
    }
    let value = expressions::value_of(frame, &[], &call, None).await?;
    frame.assign(target, Typed { value, data_type }).await
}

/// A variable of a composite type with another value in one field. `None` if that takes more than a cast.
pub fn with_plain_field(frame: &mut Frame<'_>, target: &Target, typed: &Typed) -> Result<Option<Value>> {
    let fields = frame.routines.row_types.fields(frame.execution.connection, frame.type_of(target.slot));
    let ([name], Some(fields), Value::Record(row)) = (&target.fields[..], fields, frame.value_of(target.slot)) else {
        return Ok(None);
    };
    let found = fields.iter().filter(|field| !field.dropped).enumerate().find(|(_, field)| field.name == *name);
    let Some((place, field)) = found.filter(|(_, field)| checked_oid(field.declared()).is_none()) else {
        return Ok(None);
    };
    let new = frame.converted(typed.clone(), field.data_type)?;
    let values = live_values(&fields, &row).enumerate().map(|(at, old)| if at == place { new.clone() } else { old });
    whole_row(&fields, values).map(Some)
}
