//! Assignments that change an array variable in place, so that a loop fills an array in linear time.
//!
//! An empty array, and every case that is an error, is left to the array functions, which copy.

use super::{
    frame::{Frame, only_expression},
    values::Typed,
};
use crate::{
    base::{
        limits::NESTED_VALUE_BYTES_MAX,
        types::{DataType, TypeKind},
        value::{Array, Value},
    },
    coordinator::execution::visibility,
    error::Result,
    sql::{
        bind::overloads::is_same,
        expr::{
            Expr,
            functions::arrays::{ARRAY_APPEND, ARRAY_CONCATENATE},
        },
        syntax::program::{Sql, Target},
    },
};

/// Consecutive elements to store in an array, which first grows by NULLs at either end.
pub struct Splice<'a> {
    before: usize,
    after: usize,
    /// Of the first element, in the array that has grown.
    position: usize,
    elements: &'a [Value],
}

impl<'a> Splice<'a> {
    /// Without subscripts the elements are appended. Only an array of one dimension grows.
    pub fn new(array: &Array, subscripts: Option<&[i64]>, elements: &'a [Value]) -> Option<Splice<'a>> {
        if let [(length, low)] = array.dimensions[..] {
            let (low, end) = (i64::from(low), i64::from(low) + i64::from(length));
            let first = match subscripts {
                None => end,
                Some([first]) => *first,
                Some(_) => return None,
            };
            let new_end = i64::from(i32::try_from(first + elements.len() as i64).ok()?);
            let [before, after, position] = [low - first, new_end - end, first - low].map(|it| it.max(0) as usize);
            return Some(Splice { before, after, position, elements });
        }
        let subscripts = subscripts.filter(|given| given.len() == array.dimensions.len() && elements.len() == 1)?;
        let mut position = 0;
        for (subscript, &(length, low)) in subscripts.iter().zip(&array.dimensions) {
            let offset = u32::try_from(subscript - i64::from(low)).ok().filter(|offset| *offset < length)?;
            position = position * length as usize + offset as usize;
        }
        Some(Splice { before: 0, after: 0, position, elements })
    }

    /// What an array of `bytes` takes afterwards; `None` if that is more than an array may take.
    pub fn bytes_after(&self, array: &Array, bytes: usize) -> Option<usize> {
        let places = self.position..self.position + self.elements.len();
        let replaced = places.filter_map(|place| array.values.get(place.checked_sub(self.before)?));
        let removed: usize = replaced.map(Value::heap_bytes).sum();
        let added: usize = self.elements.iter().map(Value::heap_bytes).sum();
        let bytes = (bytes + added + (self.before + self.after) * size_of::<Value>()).saturating_sub(removed);
        (bytes <= NESTED_VALUE_BYTES_MAX).then_some(bytes)
    }

    pub fn apply(self, array: &mut Array) {
        if let [(length, low)] = &mut array.dimensions[..] {
            *length += (self.before + self.after) as u32;
            *low -= self.before as i32;
            array.values.resize(*length as usize, Value::Null);
            array.values.rotate_right(self.before);
        }
        array.values[self.position..self.position + self.elements.len()].clone_from_slice(self.elements);
    }
}

/// `a[i] := element`. Returns false if the caller has to do it.
pub fn set_element(frame: &mut Frame<'_>, slot: usize, path: &[Typed], element: &Typed) -> Result<bool> {
    let element_type = frame.get(slot).data_type.element();
    // The general assignment checks the domains in a converted row.
    if !element.fits(element_type) && frame.execution.connection.catalog().has_domain(element_type.into()) {
        return Ok(false);
    }
    let element = converted(frame, element.clone(), element_type)?;
    let mut subscripts = Vec::with_capacity(path.len());
    for subscript in path {
        let subscript = converted(frame, subscript.clone(), DataType::of(TypeKind::Int4))?;
        let Some(subscript) = subscript.as_integer() else { return Ok(false) };
        subscripts.push(subscript);
    }
    frame.set_elements(slot, Some(subscripts.as_slice()), &[element])
}

/// `a := a || tail`, also written with `array_append` or `array_cat`. Returns false, with nothing evaluated, for another expression.
pub async fn append(frame: &mut Frame<'_>, target: &Target, sql: &Sql) -> Result<bool> {
    visibility::next_statement(&mut frame.execution);
    let (plan, values) = frame.prepare(sql).await?;
    let (statement, own_type) = (plan.statement(frame.execution.connection).await?, frame.get(target.slot).data_type);
    let Some(Expr::Call { function, arguments, data_type }) = only_expression(&statement) else { return Ok(false) };
    let [Expr::Parameter { number, .. }, tail] = arguments.as_slice() else { return Ok(false) };
    let is_element = function.is(&ARRAY_APPEND);
    let is_append = (is_element || function.is(&ARRAY_CONCATENATE))
        && statement.fields.len() == 1
        && sql.slots.get(*number) == Some(&target.slot)
        && is_same(*data_type, own_type);
    if !is_append {
        return Ok(false);
    }
    let tail = Typed { value: frame.compute(tail, values).await?, data_type: tail.data_type() };
    let tail_type = if is_element { own_type.element() } else { own_type };
    let tail = converted(frame, tail, tail_type)?;
    let is_done = match &tail {
        element if is_element => frame.set_elements(target.slot, None, std::slice::from_ref(element))?,
        Value::Array(more) => more.dimensions.len() <= 1 && frame.set_elements(target.slot, None, &more.values)?,
        _ => true,
    };
    if !is_done {
        let whole = Expr::Literal { value: frame.get(target.slot).value.clone(), data_type: own_type };
        let arguments = vec![whole, Expr::Literal { value: tail, data_type: tail_type }];
        let call = Expr::Call { function: *function, arguments, data_type: own_type };
        let value = frame.compute(&call, Vec::new()).await?;
        frame.assign(target, Typed { value, data_type: own_type }).await?;
    }
    Ok(true)
}

fn converted(frame: &mut Frame<'_>, typed: Typed, to: DataType) -> Result<Value> {
    if typed.fits(to) { Ok(typed.value) } else { typed.into_type(to, &frame.context()) }
}
