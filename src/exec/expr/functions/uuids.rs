//! UUIDs of the versions 4 and 7, and what a UUID tells about itself.

use super::Call;
use crate::{
    base::{
        sqlstate::SqlState,
        types::{DataType, TypeKind},
        value::Value,
    },
    error::{Error, Result},
    sql::expr::{
        Expr, constant,
        function::Function,
        kinds::{INT2, INTERVAL, TIMESTAMPTZ, UUID},
        registry::{Entry, scalar},
    },
};
use uuid::{Builder, Uuid, Variant};

pub(crate) const ENTRIES: &[Entry] = &[
    scalar("uuidv4", &[], UUID, |call, _| Ok(value(Builder::from_random_bytes(call.context.draw().to_le_bytes()))))
        .volatile()
        .overridable(),
    scalar("uuidv7", &[INTERVAL], UUID, time_ordered).optional(1).volatile().overridable(),
    scalar("uuid_extract_version", &[UUID], INT2, |_, it| {
        Ok(standard(&it[0]).map_or(Value::Null, |uuid| Value::Int2(uuid.get_version_num() as i16)))
    })
    .overridable(),
    scalar("uuid_extract_timestamp", &[UUID], TIMESTAMPTZ, |_, it| {
        Ok(standard(&it[0]).and_then(time).map_or(Value::Null, Value::Timestamptz))
    })
    .overridable(),
];

const MICROS_FROM_1970_TO_2000: i64 = 946_684_800_000_000;
const MICROS_FROM_1582_TO_2000: i64 = 13_165_977_600_000_000;
/// A UUID of version 7 has 48 bits of milliseconds, and here 12 more for their fraction.
const FRACTION_BITS: u32 = 12;

fn value(builder: Builder) -> Value {
    Value::Uuid(builder.into_uuid().into_bytes())
}

/// `None` for a variant other than that of RFC 9562.
fn standard(value: &Value) -> Option<Uuid> {
    let Value::Uuid(bytes) = value else { return None };
    Some(Uuid::from_bytes(*bytes)).filter(|uuid| uuid.get_variant() == Variant::RFC4122)
}

fn time(uuid: Uuid) -> Option<i64> {
    let (low, middle, high, _) = uuid.as_fields();
    let (low, middle, high) = (i64::from(low), i64::from(middle), i64::from(high & 0x0FFF));
    match uuid.get_version_num() {
        1 => Some((high << 48 | middle << 32 | low) / 10 - MICROS_FROM_1582_TO_2000),
        7 => Some((low << 16 | middle) * 1000 - MICROS_FROM_1970_TO_2000),
        _ => None,
    }
}

/// The clock may stand still or go back, so it is read once. Each value is a step of the fraction later than the one before.
fn time_ordered(call: &Call<'_>, arguments: &[Value]) -> Result<Value> {
    let mut now = Value::Timestamptz(call.context.start_timestamp());
    if let [shift] = arguments {
        let data_type = DataType::of(TypeKind::Timestamptz);
        let shift = Expr::Literal { value: shift.clone(), data_type: DataType::of(TypeKind::Interval) };
        let arguments = vec![Expr::Literal { value: now, data_type }, shift];
        now = constant(&Expr::Call { function: Function::Add, arguments, data_type }, call.context)?;
    }
    let Value::Timestamptz(micros) = now else { return Err(super::mismatch(call)) };
    let (number, random) = call.context.numbered_draw();
    let steps =
        ((i128::from(micros) + i128::from(MICROS_FROM_1970_TO_2000)) << FRACTION_BITS) / 1000 + i128::from(number);
    if !(0..1 << (48 + FRACTION_BITS)).contains(&steps) {
        let error = Error::new(SqlState::DATETIME_FIELD_OVERFLOW, "timestamp out of range for a UUID of version 7");
        return Err(error.with_hint("It holds times from 1970 to the year 10889."));
    }
    let high = (steps as u64) >> FRACTION_BITS << 16 | 0x7000 | (steps as u64) & 0x0FFF;
    Ok(value(Builder::from_u128(u128::from(high) << 64 | u128::from(random as u64)).with_variant(Variant::RFC4122)))
}
