//! The functions that try a text as the input of a type, and that take a type apart.

use crate::{
    base::{
        types::{DataType, DeclaredType, TypeKind},
        value::Value,
    },
    error::{Error, Result},
    sql::{
        expr::{
            convert::convert,
            functions::{Call, rows_of, text},
            kinds::{BOOL, INT4, REGTYPE, TEXT},
            registry::{Entry, Rows, scalar, table},
            resolve::Slot,
        },
        resolve::types::parse_type,
    },
};

const ERROR_COLUMNS: &[(&str, Slot)] = &[("message", TEXT), ("detail", TEXT), ("hint", TEXT), ("sql_error_code", TEXT)];

const fn of_session(entry: Entry) -> Entry {
    entry.stable().reads_catalog().on_coordinator().overridable()
}

pub(super) const ENTRIES: &[Entry] = &[
    of_session(scalar("pg_input_is_valid", &[TEXT, TEXT], BOOL, |call, it| {
        Ok(Value::Bool(input_error(call, it)?.is_none()))
    })),
    of_session(table("pg_input_error_info", &[TEXT, TEXT], ERROR_COLUMNS, error_info)),
    of_session(scalar("pg_basetype", &[REGTYPE], REGTYPE, |call, it| {
        let found = it[0].as_integer().and_then(|oid| call.context.session.catalog.type_of_oid(oid as u32));
        Ok(found.map_or(Value::Null, |found| Value::Oid(found.data_type.oid())))
    })),
    of_session(scalar("to_regtypemod", &[TEXT], INT4, |call, it| {
        let modifier = |found: DeclaredType| if found.domain.is_some() { -1 } else { found.data_type.shown_modifier() };
        Ok(named_type(call, text(it, 0)?).map_or(Value::Null, |found| Value::Int4(modifier(found))))
    })),
];

fn named_type(call: &Call<'_>, name: &str) -> Result<DeclaredType> {
    let session = &call.context.session;
    let found = parse_type(&session.catalog, session.database_id, &session.search_path, name)?;
    session.catalog.nameable_type(session.current_role(), found)
}

/// What is wrong with the text, if anything.
fn input_error(call: &Call<'_>, arguments: &[Value]) -> Result<Option<Error>> {
    let declared = named_type(call, text(arguments, 1)?)?;
    if call.context.session.catalog.has_domain(declared) {
        return Err(Error::unsupported("trying the input of a domain")
            .with_hint("Name its base type, or catch the error of a cast."));
    }
    let (from, to) = (DataType::of(TypeKind::Text), declared.data_type);
    if matches!(to.kind, TypeKind::Jsonpath | TypeKind::Aclitem) {
        return Err(Error::unsupported(format_args!("trying the input of type {to}"))
            .with_hint("Such a value is checked when it is used, so catch the error of a use."));
    }
    let read = convert(&arguments[0], from, to.bare(), true, call.context);
    match read.and_then(|value| convert(&value, to.bare(), to, false, call.context)) {
        Err(error) if ["22", "3F", "42"].iter().any(|class| error.state().as_str().starts_with(class)) => {
            Ok(Some(error))
        }
        other => other.map(|_| None),
    }
}

fn error_info(call: &Call<'_>, arguments: &[Value]) -> Result<Rows> {
    let fields = input_error(call, arguments)?.map_or([const { Value::Null }; 4], |error| {
        let state = error.state();
        [Some(error.message()), error.detail(), error.hint(), Some(state.as_str())]
            .map(|it| it.map_or(Value::Null, Value::text))
    });
    Ok(rows_of(vec![Value::Record(fields.into())]))
}
