//! Making JSON of SQL values: `to_json`, the constructors and the aggregates.

use super::{JSON, JSONB, invalid, of_type, wrong_subscripts};
use crate::{
    base::{
        datetime::format,
        fiber,
        json::write_string,
        sqlstate::SqlState,
        types::{DataType, TypeKind},
        value::Value,
    },
    error::{Error, Result},
    sql::expr::{
        Context,
        convert::to_text,
        functions::{Call, append, check_length},
        kinds::{ANY, ARRAY, BOOL, TEXT_ARRAY},
        registry::{AggregateKernel, Entry, aggregate, internal, scalar},
    },
};

/// The binder appends the JSON text of each argument (`bind/json.rs`), since an aggregate's kernel has no session.
const ARRAY_AGGREGATE: AggregateKernel = AggregateKernel { step: add_element, finish: finish_array };
const OBJECT_AGGREGATE: AggregateKernel = AggregateKernel { step: add_member, finish: finish_object };

pub(crate) const ENTRIES: &[Entry] = &[
    scalar("to_json", &[ANY], JSON, to_json).stable().reads_catalog(),
    scalar("to_jsonb", &[ANY], JSONB, to_json).stable().reads_catalog(),
    scalar("array_to_json", &[ARRAY, BOOL], JSON, to_json).optional(1).stable().reads_catalog(),
    scalar("row_to_json", &[ANY, BOOL], JSON, row_to_json).optional(1).stable().reads_catalog(),
    scalar("json_build_array", &[ANY], JSON, build_array).optional(1).variadic().nullable().stable().reads_catalog(),
    scalar("jsonb_build_array", &[ANY], JSONB, build_array).optional(1).variadic().nullable().stable().reads_catalog(),
    scalar("json_build_object", &[ANY], JSON, build_object).optional(1).variadic().nullable().stable().reads_catalog(),
    scalar("jsonb_build_object", &[ANY], JSONB, build_object)
        .optional(1)
        .variadic()
        .nullable()
        .stable()
        .reads_catalog(),
    scalar("json_object", &[TEXT_ARRAY, TEXT_ARRAY], JSON, object_of_texts).optional(1),
    scalar("jsonb_object", &[TEXT_ARRAY, TEXT_ARRAY], JSONB, object_of_texts).optional(1),
    internal("json_key", key_text).stable().reads_catalog(),
    aggregate("json_agg", &[ANY], JSON, ARRAY_AGGREGATE),
    aggregate("jsonb_agg", &[ANY], JSONB, ARRAY_AGGREGATE),
    aggregate("json_object_agg", &[ANY, ANY], JSON, OBJECT_AGGREGATE),
    aggregate("jsonb_object_agg", &[ANY, ANY], JSONB, OBJECT_AGGREGATE),
];

/// Writes SQL values as JSON text.
struct Writer<'a> {
    context: &'a Context,
    out: String,
}

impl<'a> Writer<'a> {
    fn new(context: &'a Context) -> Writer<'a> {
        Writer { context, out: String::new() }
    }

    fn push(&mut self, piece: &str) -> Result<()> {
        append(&mut self.out, piece)
    }

    fn string(&mut self, text: &str) -> Result<()> {
        fiber::charge(3 * text.len());
        check_length(self.out.len() + text.len())?;
        write_string(text, &mut self.out);
        Ok(())
    }

    /// `separator` stands between the parts of the outermost array or row.
    fn value(&mut self, value: &Value, data_type: DataType, separator: &str) -> Result<()> {
        match value {
            Value::Null => self.push("null"),
            Value::Bool(truth) => self.push(if *truth { "true" } else { "false" }),
            Value::Text(text) if matches!(data_type.kind, TypeKind::Json | TypeKind::Jsonb) => self.push(text),
            Value::Array(array) => self.array(&array.values, &array.dimensions, data_type.element(), separator),
            Value::Record(values) => fiber::recurse(|| self.row(values, data_type, separator)),
            scalar => {
                let text = scalar_text(scalar, data_type, self.context);
                let is_number = data_type.kind.is_number() && !text.ends_with(['N', 'y']);
                if is_number { self.push(&text) } else { self.string(&text) }
            }
        }
    }

    fn array(&mut self, values: &[Value], dimensions: &[(u32, i32)], element: DataType, separator: &str) -> Result<()> {
        self.push("[")?;
        if let [(length, _), inner @ ..] = dimensions {
            let stride = (values.len() / (*length).max(1) as usize).max(1);
            for (position, part) in values.chunks(stride).enumerate() {
                self.push(if position > 0 { separator } else { "" })?;
                match (inner, part) {
                    ([], [value]) => self.value(value, element, ",")?,
                    _ => self.array(part, inner, element, ",")?,
                }
            }
        }
        self.push("]")
    }

    fn row(&mut self, values: &[Value], data_type: DataType, separator: &str) -> Result<()> {
        self.push("{")?;
        for (position, (field, value)) in self.context.session.style.types.row(data_type, values).iter().enumerate() {
            self.push(if position > 0 { separator } else { "" })?;
            self.string(&field.name)?;
            self.push(":")?;
            self.value(value, field.data_type, ",")?;
        }
        self.push("}")
    }
}

/// The text of a scalar. Whatever `DateStyle` is, timestamps have the form of XML Schema: a `T`, and minutes in the offset.
fn scalar_text(value: &Value, data_type: DataType, context: &Context) -> String {
    let mut bytes = Vec::new();
    match value {
        Value::Bool(truth) => return truth.to_string(),
        Value::Date(days) => format::write_date(*days, &mut bytes),
        Value::Timestamp(micros) => format::write_timestamp(*micros, &mut bytes),
        Value::Timestamptz(micros) => format::write_timestamptz(*micros, context.zone(), &mut bytes),
        _ => return to_text(value, data_type, context),
    }
    let text = String::from_utf8_lossy(&bytes);
    let (time, era) = text.strip_suffix(" BC").map_or((&*text, ""), |time| (time, " BC"));
    let lacks_minutes = matches!((value, time.as_bytes()), (Value::Timestamptz(_), [.., b'+' | b'-', _, _]));
    format!("{}{}{era}", time.replacen(' ', "T", 1), if lacks_minutes { ":00" } else { "" })
}

fn to_json(call: &Call<'_>, arguments: &[Value]) -> Result<Value> {
    let ([value, options @ ..], [data_type, ..]) = (arguments, call.types) else { return Ok(Value::Null) };
    if let Some(whole) = value.as_integer().filter(|_| data_type.kind.is_integer()) {
        return Ok(Value::text(itoa::Buffer::new().format(whole)));
    }
    let mut writer = Writer::new(call.context);
    writer.value(value, *data_type, if matches!(options, [Value::Bool(true)]) { ",\n " } else { "," })?;
    finish(&writer.out, call.result)
}

fn row_to_json(call: &Call<'_>, arguments: &[Value]) -> Result<Value> {
    if !matches!(arguments.first(), Some(Value::Record(_))) {
        return Err(Error::new(SqlState::UNDEFINED_FUNCTION, "function row_to_json takes a row")
            .with_hint("Use to_json for other values."));
    }
    to_json(call, arguments)
}

pub(super) fn build_array(call: &Call<'_>, arguments: &[Value]) -> Result<Value> {
    let mut writer = Writer::new(call.context);
    writer.push("[")?;
    for (position, (value, data_type)) in arguments.iter().zip(call.types).enumerate() {
        writer.push(if position > 0 { ", " } else { "" })?;
        writer.value(value, *data_type, ",")?;
    }
    writer.push("]")?;
    finish(&writer.out, call.result)
}

/// Nesting is checked for `json` too, so that every value can be read again.
fn finish(text: &str, result: DataType) -> Result<Value> {
    if result.kind == TypeKind::Json {
        crate::base::json::validate(text)?;
    }
    of_type(text, result)
}

fn key_of(value: &Value, data_type: DataType, context: &Context) -> Result<String> {
    if matches!(value, Value::Array(_) | Value::Record(_)) || matches!(data_type.kind, TypeKind::Json | TypeKind::Jsonb)
    {
        return Err(invalid("key value must be scalar, not array, composite, or json"));
    }
    Ok(scalar_text(value, data_type, context))
}

fn key_text(call: &Call<'_>, arguments: &[Value]) -> Result<Value> {
    let ([value], [data_type]) = (arguments, call.types) else { return Ok(Value::Null) };
    key_of(value, *data_type, call.context).map(Value::text)
}

pub(super) fn build_object(call: &Call<'_>, arguments: &[Value]) -> Result<Value> {
    let ((pairs, []), (types, _)) = (arguments.as_chunks::<2>(), call.types.as_chunks::<2>()) else {
        return Err(
            invalid("argument list must have even number of elements").with_hint("Pass keys and values in turn.")
        );
    };
    let mut writer = Writer::new(call.context);
    writer.push("{")?;
    for (position, ([key, value], [key_type, value_type])) in pairs.iter().zip(types).enumerate() {
        if key.is_null() {
            return Err(invalid(format!("argument {}: key must not be null", 2 * position + 1)));
        }
        writer.push(if position > 0 { ", " } else { "" })?;
        writer.string(&key_of(key, *key_type, call.context)?)?;
        writer.push(" : ")?;
        writer.value(value, *value_type, ",")?;
    }
    writer.push("}")?;
    finish(&writer.out, call.result)
}

/// `json_object` of keys and values in turn, of pairs, or of an array of keys and one of values.
fn object_of_texts(call: &Call<'_>, arguments: &[Value]) -> Result<Value> {
    let misshapen = |message: &str| Err(Error::new(SqlState::ARRAY_SUBSCRIPT_ERROR, message));
    let pairs: Vec<(&Value, &Value)> = match arguments {
        [Value::Array(array)] => match (&array.dimensions[..], array.values.as_chunks::<2>()) {
            ([] | [_] | [_, (2, _)], (pairs, [])) => pairs.iter().map(|[key, value]| (key, value)).collect(),
            ([_], _) => return misshapen("array must have even number of elements"),
            ([_, _], _) => return misshapen("array must have two columns"),
            _ => return Err(wrong_subscripts()),
        },
        [Value::Array(keys), Value::Array(values)] if keys.dimensions.len().max(values.dimensions.len()) <= 1 => {
            if keys.values.len() != values.values.len() {
                return misshapen("mismatched array dimensions");
            }
            keys.values.iter().zip(&values.values).collect()
        }
        _ => return Err(wrong_subscripts()),
    };
    let mut writer = Writer::new(call.context);
    writer.push("{")?;
    for (position, (key, value)) in pairs.into_iter().enumerate() {
        let null_key = || Error::new(SqlState::NULL_VALUE_NOT_ALLOWED, "null value not allowed for object key");
        writer.push(if position > 0 { ", " } else { "" })?;
        writer.string(key.as_text().ok_or_else(null_key)?)?;
        writer.push(" : ")?;
        writer.value(value, DataType::of(TypeKind::Text), ",")?;
    }
    writer.push("}")?;
    of_type(&writer.out, call.result)
}

/// The state is the pieces of the text, each with the separator before it.
pub(super) fn add_element(state: &mut Vec<Value>, arguments: &[Value]) -> Result<()> {
    let [value, text] = arguments else { return Err(Error::internal("json_agg lacks its JSON argument")) };
    let separator = match value {
        _ if state.is_empty() => "",
        Value::Array(_) | Value::Record(_) => ", \n ",
        _ => ", ",
    };
    state.push(Value::text([separator, text.as_text().unwrap_or("null")].concat()));
    Ok(())
}

pub(super) fn add_member(state: &mut Vec<Value>, arguments: &[Value]) -> Result<()> {
    let [_, _, key, value] = arguments else { return Err(Error::internal("json_object_agg lacks its JSON arguments")) };
    let mut piece = String::from(if state.is_empty() { "" } else { ", " });
    write_string(key.as_text().ok_or_else(|| invalid("field name must not be null"))?, &mut piece);
    state.push(Value::text([&piece, " : ", value.as_text().unwrap_or("null")].concat()));
    Ok(())
}

pub(super) fn finish_array(state: &[Value], result: DataType) -> Result<Value> {
    joined(state, ["[", "]"], result)
}

pub(super) fn finish_object(state: &[Value], result: DataType) -> Result<Value> {
    joined(state, ["{ ", " }"], result)
}

fn joined(pieces: &[Value], [open, close]: [&str; 2], result: DataType) -> Result<Value> {
    if pieces.is_empty() {
        return Ok(Value::Null);
    }
    let mut out = open.to_owned();
    pieces.iter().filter_map(Value::as_text).chain([close]).try_for_each(|piece| append(&mut out, piece))?;
    finish(&out, result)
}
