//! Calls whose arguments come out of an array: `operator ANY (array)` and `function(VARIADIC array)`.
//!
//! The first argument names the operator or function, which the binder has already found for these types.

use super::{Call, boolean, strings, text};
use crate::{
    base::{types::DataType, value::Value},
    error::{Error, Result},
    sql::expr::{
        function, functions, operator,
        registry::{Entry, internal},
    },
};

pub(crate) const ENTRIES: &[Entry] = &[
    // The symbol, whether it must hold for all elements, the left operand and the array.
    internal("quantified_operator", quantified).nullable().stable(),
    // The name, the fixed arguments and the array.
    internal("variadic_call", variadic).nullable().stable().reads_catalog(),
];

fn quantified(call: &Call<'_>, arguments: &[Value]) -> Result<Value> {
    let ([_, _, left, Value::Array(array)], [_, _, left_type, array_type]) = (arguments, call.types) else {
        return Ok(Value::Null);
    };
    let (types, all) = ([*left_type, array_type.element()], boolean(arguments, 1)?);
    let inner = Call { function: operator::resolve(text(arguments, 0)?, &types)?.function, types: &types, ..*call };
    let mut result = Value::Bool(all);
    for element in &array.values {
        let is_null = left.is_null() || element.is_null();
        match if is_null { Value::Null } else { functions::call(&inner, &[left.clone(), element.clone()])? } {
            Value::Bool(holds) if holds != all => return Ok(Value::Bool(holds)),
            Value::Null => result = Value::Null,
            _ => {}
        }
    }
    Ok(result)
}

fn variadic(call: &Call<'_>, arguments: &[Value]) -> Result<Value> {
    let ([_, fixed @ .., array], [_, fixed_types @ .., array_type]) = (arguments, call.types) else {
        return Err(Error::internal("a variadic call without an array"));
    };
    let mut types: Vec<DataType> = fixed_types.iter().copied().chain([array_type.element()]).collect();
    let resolved = function::resolve(text(arguments, 0)?, &types)?;
    let elements = match array {
        Value::Array(array) => &array.values[..],
        _ if resolved.function.is(&strings::FORMAT) => &[],
        _ => return Ok(Value::Null),
    };
    let values = [fixed, elements].concat();
    if resolved.strict && values.iter().any(Value::is_null) {
        return Ok(Value::Null);
    }
    types.resize(values.len(), array_type.element());
    functions::call(&Call { function: resolved.function, types: &types, ..*call }, &values)
}
