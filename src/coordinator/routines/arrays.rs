//! Assignments that change an array variable in place, so that a loop fills an array in linear time.
//!
//! An empty array, and every case that is an error, is left to the array functions, which copy.

use super::{frame::Frame, values::Typed};
use crate::{
    base::{
        limits::NESTED_VALUE_BYTES_MAX,
        types::{DataType, TypeKind},
        value::{ARRAY_DIMENSIONS_MAX, Array, Value},
    },
    error::{Error, Result},
    sql::{
        expr::{
            Expr,
            cast::is_relabel,
            function::Function,
            functions::arrays::{ARRAY_APPEND, ARRAY_CONCATENATE},
        },
        plan::expressions::any,
        program::Simple,
    },
};

/// An expression with more appends in a row is evaluated as a whole.
const OPERANDS_MAX: usize = 32;

/// An expression that appends to an array or a text in a parameter: `$1 || a || b`, also with `array_append` and `array_cat`.
pub struct Append {
    pub parameter: usize,
    pub data_type: DataType,
    /// In the order in which they are appended, each with the function that does it.
    pub operands: Vec<(Function, Option<Simple>)>,
    /// One of them reads the parameter too.
    pub reads_variable: bool,
}

/// The function, the left operand and the right one of an append.
fn sides(expr: &Expr) -> Option<(Function, &Expr, &Expr)> {
    let Expr::Call { function, arguments, data_type } = expr else { return None };
    let is_append = match data_type.array {
        true => function.is(&ARRAY_APPEND) || function.is(&ARRAY_CONCATENATE),
        false => *function == Function::Concatenate && data_type.kind == TypeKind::Text,
    };
    if let (true, [left, right]) = (is_append, &arguments[..]) { Some((*function, left, right)) } else { None }
}

impl Append {
    /// `slots` has the variable of each parameter.
    pub fn of(whole: &Expr, slots: &[usize]) -> Option<Append> {
        let (mut expr, mut operands) = (whole, Vec::new());
        while let Some((function, left, right)) = sides(expr).filter(|_| operands.len() < OPERANDS_MAX) {
            operands.insert(0, (function, right));
            expr = left;
        }
        if let Expr::Cast { operand, to, .. } = expr
            && is_relabel(operand.data_type(), *to)
        {
            expr = &**operand;
        }
        let Expr::Parameter { number: parameter, .. } = *expr else { return None };
        let is_variable = |part: &Expr| matches!(part, Expr::Parameter { number, .. } if *number == parameter);
        (!operands.is_empty()).then(|| Append {
            parameter,
            data_type: whole.data_type(),
            reads_variable: operands.iter().any(|(_, operand)| any(operand, &is_variable)),
            operands: operands.iter().map(|(function, operand)| (*function, Simple::of(operand, slots))).collect(),
        })
    }

    /// One of the operands in its expression.
    pub fn operand<'e>(&self, whole: &'e Expr, number: usize) -> Result<&'e Expr> {
        let mut appends = std::iter::successors(sides(whole), |&(_, left, _)| sides(left));
        let found = appends.nth(self.operands.len() - 1 - number).map(|(.., operand)| operand);
        found.ok_or_else(|| Error::internal("an append lacks an operand"))
    }
}

/// Consecutive elements to store in an array, which first grows by NULLs at its end.
pub struct Splice<'a> {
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
            let (after, position) = ((new_end - end).max(0) as usize, usize::try_from(first - low).ok()?);
            return Some(Splice { after, position, elements });
        }
        let subscripts = subscripts.filter(|given| given.len() == array.dimensions.len() && elements.len() == 1)?;
        let mut position = 0;
        for (subscript, &(length, low)) in subscripts.iter().zip(&array.dimensions) {
            let offset = u32::try_from(subscript - i64::from(low)).ok().filter(|offset| *offset < length)?;
            position = position * length as usize + offset as usize;
        }
        Some(Splice { after: 0, position, elements })
    }

    /// What an array of `bytes` takes afterwards; `None` if that is more than an array may take.
    pub fn bytes_after(&self, array: &Array, bytes: usize) -> Option<usize> {
        let places = self.position..self.position + self.elements.len();
        let replaced = places.filter_map(|place| array.values.get(place));
        let removed: usize = replaced.map(Value::heap_bytes).sum();
        let added: usize = self.elements.iter().map(Value::heap_bytes).sum();
        let bytes = (bytes + added + self.after * size_of::<Value>()).saturating_sub(removed);
        (bytes <= NESTED_VALUE_BYTES_MAX).then_some(bytes)
    }

    /// How many elements it writes.
    pub fn written(&self) -> usize {
        self.elements.len() + self.after
    }

    pub fn apply(self, array: &mut Array) {
        if let [(length, _)] = &mut array.dimensions[..] {
            *length += self.after as u32;
            if let ([only], 1) = (self.elements, self.after) {
                return array.values.push(only.clone());
            }
            array.values.resize(*length as usize, Value::Null);
        }
        array.values[self.position..self.position + self.elements.len()].clone_from_slice(self.elements);
    }
}

/// `a[i] := element`. Returns false if the caller has to do it.
pub fn set_element(frame: &mut Frame<'_>, slot: usize, path: &[Typed], element: &Typed) -> Result<bool> {
    let element_type = frame.type_of(slot).element();
    if let [Typed { value: Value::Int4(subscript), .. }] = path
        && element.data_type == element_type
    {
        return frame.set_elements(slot, Some(&[i64::from(*subscript)]), std::slice::from_ref(&element.value));
    }
    // The general assignment checks the domains in a converted row.
    let may_need_check = || frame.execution.connection.catalog().has_domain(element_type.into());
    if path.len() > ARRAY_DIMENSIONS_MAX || !element.fits(element_type) && may_need_check() {
        return Ok(false);
    }
    let element = frame.converted(element.clone(), element_type)?;
    let mut subscripts = [0; ARRAY_DIMENSIONS_MAX];
    for (subscript, given) in subscripts.iter_mut().zip(path) {
        let given = frame.converted(given.clone(), DataType::of(TypeKind::Int4))?;
        let Some(given) = given.as_integer() else { return Ok(false) };
        *subscript = given;
    }
    frame.set_elements(slot, Some(&subscripts[..path.len()]), &[element])
}

/// Appends elements and arrays, each with its function. Returns false, with nothing changed, if the caller has to do it.
pub fn append(frame: &mut Frame<'_>, slot: usize, operands: &[(Function, Typed)]) -> Result<bool> {
    let (own_type, mut elements) = (frame.type_of(slot), Vec::new());
    if let [(function, only)] = operands
        && function.is(&ARRAY_APPEND)
        && only.fits(own_type.element())
    {
        return frame.set_elements(slot, None, std::slice::from_ref(&only.value));
    }
    for (function, operand) in operands {
        if function.is(&ARRAY_APPEND) {
            elements.push(frame.converted(operand.clone(), own_type.element())?);
            continue;
        }
        match frame.converted(operand.clone(), own_type)? {
            Value::Array(more) if more.dimensions.len() > 1 => return Ok(false),
            Value::Array(more) => elements.extend_from_slice(&more.values),
            _ => {}
        }
    }
    frame.set_elements(slot, None, &elements)
}
