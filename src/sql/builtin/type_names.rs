//! Type names in the syntax tree → built-in types.

use crate::{
    base::{
        fiber,
        sqlstate::SqlState,
        types::{DataType, TypeKind},
    },
    error::{Error, Result},
    sql::names,
};
use sqlparser::ast::{self, ArrayElemTypeDef, CharacterLength, ExactNumberInfo, TimezoneInfo};

/// Longest varchar(n) and char(n).
const CHARACTERS_MAX: u64 = 10_485_760;
const NUMERIC_PRECISION_MAX: u64 = 1_000;
const NUMERIC_SCALE_MIN: i64 = -1_000;
const NUMERIC_SCALE_MAX: i64 = 1_000;
const FRACTION_DIGITS_MAX: u64 = 6;
/// What a type modifier of a length or precision is more than the number.
const MODIFIER_OFFSET: i32 = 4;
/// Types that PostgreSQL has and distdb lacks, with their oids. `regtype` knows them, since tools compare with them in catalog queries.
pub const MISSING_TYPES: &[(&str, u32)] = &[
    ("money", 790),
    ("xml", 142),
    ("point", 600),
    ("line", 628),
    ("lseg", 601),
    ("box", 603),
    ("path", 602),
    ("polygon", 604),
    ("circle", 718),
    ("int4range", 3904),
    ("int8range", 3926),
    ("numrange", 3906),
    ("tsrange", 3908),
    ("tstzrange", 3910),
    ("daterange", 3912),
    ("int4multirange", 4451),
    ("int8multirange", 4536),
    ("nummultirange", 4532),
    ("tsmultirange", 4533),
    ("tstzmultirange", 4534),
    ("datemultirange", 4535),
    ("anyrange", 3831),
    ("anymultirange", 4537),
    ("pg_snapshot", 5038),
    ("txid_snapshot", 2970),
];

/// The built-in type that a type name means.
pub fn data_type(tree: &ast::DataType) -> Result<DataType> {
    use ast::DataType as T;
    if let Some(plain) = without_foreign_modifier(tree) {
        let message = format!("type modifier is not allowed for type {}", tree.to_string().to_lowercase());
        return Err(Error::new(SqlState::SYNTAX_ERROR, message).with_hint(format!("Use {}.", plain.name())));
    }
    let kind = match tree {
        T::Array(element) => return array(element),
        T::Char(length) | T::Character(length) => return characters(TypeKind::Bpchar, length.as_ref(), Some(1)),
        T::Varchar(length) | T::CharacterVarying(length) | T::CharVarying(length) => {
            return characters(TypeKind::Varchar, length.as_ref(), None);
        }
        T::Numeric(info) | T::Decimal(info) | T::Dec(info) => return numeric(*info),
        T::Float(info) => return float(*info),
        T::Time(digits, zone) => return time(*digits, zone, TypeKind::Time, TypeKind::Timetz),
        T::Timestamp(digits, zone) => return time(*digits, zone, TypeKind::Timestamp, TypeKind::Timestamptz),
        T::Interval { fields, precision } => return interval(fields.as_ref().map(ToString::to_string), *precision),
        T::SmallInt(None) | T::Int2(None) => TypeKind::Int2,
        T::Int(None) | T::Integer(None) | T::Int4(None) => TypeKind::Int4,
        T::BigInt(None) | T::Int8(None) => TypeKind::Int8,
        T::Real | T::Float4 => TypeKind::Float4,
        T::Float8 | T::DoublePrecision => TypeKind::Float8,
        T::Text => TypeKind::Text,
        T::Bytea => TypeKind::Bytea,
        T::Bool | T::Boolean => TypeKind::Bool,
        T::Date => TypeKind::Date,
        T::Uuid => TypeKind::Uuid,
        T::JSON => TypeKind::Json,
        T::JSONB => TypeKind::Jsonb,
        T::Regclass => TypeKind::Regclass,
        T::TsVector => TypeKind::Tsvector,
        T::TsQuery => TypeKind::Tsquery,
        T::Trigger => TypeKind::Trigger,
        T::Bit(length) => return bits(TypeKind::Bit, Some(length.unwrap_or(1))),
        T::BitVarying(length) | T::VarBit(length) => return bits(TypeKind::Varbit, *length),
        T::Custom(name, modifiers) => return custom(name, modifiers),
        other => return alias(other),
    };
    Ok(DataType::of(kind))
}

/// Type names that PostgreSQL lacks. Programs written against the first release may use them.
fn alias(tree: &ast::DataType) -> Result<DataType> {
    use ast::DataType as T;
    let kind = match tree {
        T::Nvarchar(length) => return characters(TypeKind::Varchar, length.as_ref(), None),
        T::String(length @ Some(_)) => return characters(TypeKind::Varchar, None, *length),
        T::BigNumeric(info) | T::BigDecimal(info) => return numeric(*info),
        T::TimestampNtz(digits) | T::Datetime(digits) => {
            return time(*digits, &TimezoneInfo::None, TypeKind::Timestamp, TypeKind::Timestamptz);
        }
        T::TinyInt(None) => TypeKind::Int2,
        T::MediumInt(None) => TypeKind::Int4,
        T::Double(ExactNumberInfo::None) => TypeKind::Float8,
        T::String(None) | T::Clob(None) | T::TinyText | T::MediumText | T::LongText => TypeKind::Text,
        T::Blob(None) | T::Bytes(None) | T::Binary(None) | T::Varbinary(None) => TypeKind::Bytea,
        other => return Err(unknown_type(&other.to_string().to_lowercase())),
    };
    Ok(DataType::of(kind))
}

/// The plain type of one with a modifier of another database, which would have no effect. Earlier versions took such modifiers, so
/// stored defaults may have them.
pub fn without_foreign_modifier(tree: &ast::DataType) -> Option<DataType> {
    use ast::DataType as T;
    let kind = match tree {
        T::SmallInt(Some(_)) | T::Int2(Some(_)) | T::TinyInt(Some(_)) => TypeKind::Int2,
        T::Int(Some(_)) | T::Integer(Some(_)) | T::Int4(Some(_)) | T::MediumInt(Some(_)) => TypeKind::Int4,
        T::BigInt(Some(_)) | T::Int8(Some(_)) => TypeKind::Int8,
        T::Double(ExactNumberInfo::Precision(_) | ExactNumberInfo::PrecisionAndScale(_, _))
        | T::Float(ExactNumberInfo::PrecisionAndScale(_, _)) => TypeKind::Float8,
        T::Clob(Some(_)) => TypeKind::Text,
        T::Blob(Some(_)) | T::Bytes(Some(_)) | T::Binary(Some(_)) | T::Varbinary(Some(_)) => TypeKind::Bytea,
        _ => return None,
    };
    Some(DataType::of(kind))
}

fn unknown_type(name: &str) -> Error {
    let bare = name.split('(').next().unwrap_or(name);
    if MISSING_TYPES.iter().any(|(missing, _)| *missing == bare) {
        return Error::unsupported(format_args!("type {bare}")).with_hint("Store the values as text.");
    }
    Error::new(SqlState::UNDEFINED_OBJECT, format!("type \"{name}\" does not exist"))
}

fn array(element: &ArrayElemTypeDef) -> Result<DataType> {
    let element = match element {
        // PostgreSQL ignores the length too.
        ArrayElemTypeDef::SquareBracket(element, _) | ArrayElemTypeDef::Qualified(element, _) => {
            fiber::recurse(|| data_type(element))?
        }
        ArrayElemTypeDef::AngleBracket(_)
        | ArrayElemTypeDef::Parenthesis(_)
        | ArrayElemTypeDef::ParenthesisNotNull(_) => {
            return Err(Error::new(SqlState::SYNTAX_ERROR, "this array type is not PostgreSQL syntax")
                .with_hint("Write the type of the elements with [] behind it."));
        }
        ArrayElemTypeDef::None => return Err(unknown_type("array")),
    };
    Ok(DataType { array: true, ..element })
}

fn characters(kind: TypeKind, length: Option<&CharacterLength>, default: Option<u64>) -> Result<DataType> {
    let length = match length {
        Some(CharacterLength::IntegerLength { length, unit: None }) => Some(*length),
        Some(CharacterLength::Max) if kind == TypeKind::Varchar => None,
        Some(CharacterLength::IntegerLength { length: _, unit: Some(_) } | CharacterLength::Max) => {
            return Err(Error::new(SqlState::SYNTAX_ERROR, "the length of a character type must be a plain number"));
        }
        None => default,
    };
    let Some(length) = length else { return Ok(DataType::of(kind)) };
    let name = if kind == TypeKind::Varchar { "varchar" } else { "char" };
    if length == 0 {
        let message = format!("length for type {name} must be at least 1");
        return Err(Error::new(SqlState::INVALID_PARAMETER_VALUE, message));
    }
    if length > CHARACTERS_MAX {
        let message = format!("length for type {name} cannot exceed {CHARACTERS_MAX}");
        return Err(Error::new(SqlState::INVALID_PARAMETER_VALUE, message));
    }
    Ok(DataType { modifier: length as i32 + MODIFIER_OFFSET, ..DataType::of(kind) })
}

fn bits(kind: TypeKind, length: Option<u64>) -> Result<DataType> {
    let problem = match length {
        None => return Ok(DataType::of(kind)),
        Some(0) => "must be at least 1".to_owned(),
        Some(length @ ..=CHARACTERS_MAX) => return Ok(DataType::of(kind).with_modifier(length as i32)),
        Some(_) => format!("cannot exceed {CHARACTERS_MAX}"),
    };
    Err(Error::new(SqlState::INVALID_PARAMETER_VALUE, format!("length for type {} {problem}", kind.name())))
}

fn numeric(info: ExactNumberInfo) -> Result<DataType> {
    let (precision, scale) = match info {
        ExactNumberInfo::None => return Ok(DataType::of(TypeKind::Numeric)),
        ExactNumberInfo::Precision(precision) => (precision, 0),
        ExactNumberInfo::PrecisionAndScale(precision, scale) => (precision, scale),
    };
    if precision == 0 || precision > NUMERIC_PRECISION_MAX {
        let message = format!("NUMERIC precision {precision} must be between 1 and {NUMERIC_PRECISION_MAX}");
        return Err(Error::new(SqlState::INVALID_PARAMETER_VALUE, message));
    }
    if !(NUMERIC_SCALE_MIN..=NUMERIC_SCALE_MAX).contains(&scale) {
        let message = format!("NUMERIC scale {scale} must be between {NUMERIC_SCALE_MIN} and {NUMERIC_SCALE_MAX}");
        return Err(Error::new(SqlState::INVALID_PARAMETER_VALUE, message));
    }
    // The scale has 11 bits, as in PostgreSQL 15, so that it can be negative.
    let modifier = ((precision as i32) << 16 | (scale as i32 & 0x7FF)) + MODIFIER_OFFSET;
    Ok(DataType { modifier, ..DataType::of(TypeKind::Numeric) })
}

fn float(info: ExactNumberInfo) -> Result<DataType> {
    let bits = match info {
        ExactNumberInfo::None => 53,
        ExactNumberInfo::Precision(bits) | ExactNumberInfo::PrecisionAndScale(bits, _) => bits,
    };
    match bits {
        0 => Err(Error::new(SqlState::INVALID_PARAMETER_VALUE, "precision for type float must be at least 1 bit")),
        1..=24 => Ok(DataType::of(TypeKind::Float4)),
        25..=53 => Ok(DataType::of(TypeKind::Float8)),
        _ => Err(Error::new(SqlState::INVALID_PARAMETER_VALUE, "precision for type float must be less than 54 bits")),
    }
}

fn time(digits: Option<u64>, zone: &TimezoneInfo, without: TypeKind, with: TypeKind) -> Result<DataType> {
    let kind = match zone {
        TimezoneInfo::None | TimezoneInfo::WithoutTimeZone => without,
        TimezoneInfo::WithTimeZone | TimezoneInfo::Tz => with,
    };
    let modifier = digits.map_or(-1, |digits| digits.min(FRACTION_DIGITS_MAX) as i32);
    Ok(DataType { modifier, ..DataType::of(kind) })
}

/// interval with its fields and the digits of its seconds, if they are written.
pub fn interval(fields: Option<String>, digits: Option<u64>) -> Result<DataType> {
    let fitting = digits.map(|digits| digits.min(FRACTION_DIGITS_MAX) as u32);
    DataType::interval(fields.as_deref(), fitting).ok_or_else(|| {
        let digits = digits.map(|digits| format!("({digits})")).unwrap_or_default();
        let written = fields.unwrap_or_default().to_lowercase();
        Error::new(SqlState::SYNTAX_ERROR, format!("invalid type interval {written}{digits}"))
            .with_hint("Fields are year, month, day, hour, minute and second; only seconds have digits.")
    })
}

/// The base type of a domain of `information_schema`.
fn standard_domain(name: &str) -> Option<DataType> {
    Some(match name {
        "sql_identifier" => DataType::of(TypeKind::Name),
        "character_data" => DataType::of(TypeKind::Varchar),
        "yes_or_no" => DataType::with_length(TypeKind::Varchar, 3),
        "cardinal_number" => DataType::of(TypeKind::Int4),
        "time_stamp" => DataType::of(TypeKind::Timestamptz).with_modifier(2),
        _ => return None,
    })
}

/// A type by a name that the grammar does not know.
fn custom(name: &ast::ObjectName, modifiers: &[ast::TypeModifier]) -> Result<DataType> {
    let parts: Vec<String> = name.0.iter().filter_map(|part| part.as_ident()).map(names::fold).collect();
    let (schema, name) = match parts.as_slice() {
        [name] => (None, name),
        [schema, name] => (Some(schema.as_str()), name),
        _ => return Err(unknown_type(&parts.join("."))),
    };
    if let Some(base) = standard_domain(name).filter(|_| schema == Some("information_schema") && modifiers.is_empty()) {
        return Ok(base);
    }
    if schema.is_some_and(|schema| schema != "pg_catalog") {
        return Err(unknown_type(&parts.join(".")));
    }
    // Without quotes it is `character(1)`, and the grammar knows it.
    let found = match name.as_str() {
        "char" => Some(DataType::of(TypeKind::Char)),
        "bit" => Some(DataType::of(TypeKind::Bit)),
        "xid8" => Some(DataType::of(TypeKind::Int8)),
        "int2vector" => Some(DataType::vector_of(TypeKind::Int2)),
        "oidvector" => Some(DataType::vector_of(TypeKind::Oid)),
        name => DataType::from_name(name),
    };
    let Some(found) = found else { return Err(unknown_type(&parts.join("."))) };
    let number = |modifier: &ast::TypeModifier| match modifier {
        ast::TypeModifier::Number(digits, _) | ast::TypeModifier::String(digits) => digits.trim().parse().ok(),
        ast::TypeModifier::Identifier(_) => None,
    };
    let numbers: Option<Vec<u64>> = modifiers.iter().map(number).collect();
    match (found.kind, numbers.as_deref()) {
        (_, Some([])) => Ok(found),
        (TypeKind::Varchar | TypeKind::Bpchar, Some([length])) => {
            characters(found.kind, Some(&CharacterLength::IntegerLength { length: *length, unit: None }), None)
        }
        (TypeKind::Bit | TypeKind::Varbit, Some([length])) => bits(found.kind, Some(*length)),
        (TypeKind::Numeric, Some([precision])) => numeric(ExactNumberInfo::Precision(*precision)),
        (TypeKind::Numeric, Some([precision, scale])) => {
            numeric(ExactNumberInfo::PrecisionAndScale(*precision, i64::try_from(*scale).unwrap_or(i64::MAX)))
        }
        (TypeKind::Time | TypeKind::Timetz | TypeKind::Timestamp | TypeKind::Timestamptz, Some([digits])) => {
            Ok(DataType { modifier: (*digits).min(FRACTION_DIGITS_MAX) as i32, ..found })
        }
        (TypeKind::Interval, Some([digits])) => interval(None, Some(*digits)),
        _ => Err(Error::new(SqlState::SYNTAX_ERROR, format!("type modifier is not allowed for type \"{name}\""))),
    }
}
