//! Functions on dates, times and intervals.
//!
//! `CURRENT_TIMESTAMP` and its kin are functions here too; the binder gives their precision, if any, as an argument.

use super::{Call, float8, integer, mismatch, mistyped, text};
use crate::{
    base::{
        datetime::{
            MICROS_PER_DAY, MICROS_PER_HOUR, MICROS_PER_MINUTE, MICROS_PER_SECOND, Zone, arithmetic, extract, parse,
            pattern, range, truncate,
        },
        limits::FORMAT_PATTERN_BYTES_MAX,
        numeric,
        sqlstate::SqlState,
        value::{Interval, Value},
    },
    error::{Error, Result},
    sql::expr::{
        convert::to_numeric,
        evaluate::kernel,
        kinds::{
            BOOL, DATE, FLOAT4, FLOAT8, INT4, INT8, INTERVAL, NUMERIC, TEXT, TIME, TIMESTAMP, TIMESTAMPTZ, TIMETZ,
        },
        registry::{Entry, overload, overloaded},
    },
};

pub(crate) const ENTRIES: &[Entry] = &[
    // extract(field FROM x): numeric.
    overloaded(
        "Extract",
        &[
            overload(165, "extract", &[TEXT, DATE], NUMERIC),
            overload(166, "extract", &[TEXT, TIME], NUMERIC),
            overload(167, "extract", &[TEXT, TIMETZ], NUMERIC),
            overload(168, "extract", &[TEXT, TIMESTAMP], NUMERIC),
            overload(169, "extract", &[TEXT, TIMESTAMPTZ], NUMERIC).stable(),
            overload(170, "extract", &[TEXT, INTERVAL], NUMERIC),
        ],
        |call, arguments| {
            let part = extract::extract(text(arguments, 0)?, &arguments[1], call.context.zone())?;
            Ok(part.map_or(Value::Null, Value::Numeric))
        },
    )
    .vectorized(kernel::extract),
    // date_part(field, x): float8.
    overloaded(
        "DatePart",
        &[
            overload(171, "date_part", &[TEXT, DATE], FLOAT8),
            overload(172, "date_part", &[TEXT, TIME], FLOAT8),
            overload(173, "date_part", &[TEXT, TIMETZ], FLOAT8),
            overload(174, "date_part", &[TEXT, TIMESTAMP], FLOAT8),
            overload(175, "date_part", &[TEXT, TIMESTAMPTZ], FLOAT8).stable(),
            overload(176, "date_part", &[TEXT, INTERVAL], FLOAT8),
        ],
        date_part,
    )
    .vectorized(kernel::extract),
    overloaded(
        "DateTrunc",
        &[
            overload(177, "date_trunc", &[TEXT, TIMESTAMP], TIMESTAMP),
            overload(178, "date_trunc", &[TEXT, TIMESTAMPTZ], TIMESTAMPTZ).stable(),
            overload(179, "date_trunc", &[TEXT, TIMESTAMPTZ, TEXT], TIMESTAMPTZ).stable(),
            overload(180, "date_trunc", &[TEXT, INTERVAL], INTERVAL),
        ],
        date_trunc,
    )
    .vectorized(kernel::date_trunc),
    overloaded(
        "Now",
        &[
            overload(155, "now", &[], TIMESTAMPTZ).stable(),
            overload(156, "transaction_timestamp", &[], TIMESTAMPTZ).stable(),
            overload(157, "current_timestamp", &[INT4], TIMESTAMPTZ).optional(1).stable(),
        ],
        |call, arguments| rounded(Value::Timestamptz(call.context.transaction_timestamp()), arguments),
    ),
    overloaded("StatementTimestamp", &[overload(158, "statement_timestamp", &[], TIMESTAMPTZ).stable()], |call, _| {
        Ok(Value::Timestamptz(call.context.statement_timestamp()))
    }),
    overloaded("ClockTimestamp", &[overload(159, "clock_timestamp", &[], TIMESTAMPTZ).volatile()], |call, _| {
        Ok(Value::Timestamptz(call.context.clock_timestamp()))
    })
    .reads_clock(),
    overloaded("TimeOfDay", &[overload(160, "timeofday", &[], TEXT).volatile()], |call, _| {
        let now = Value::Timestamptz(call.context.clock_timestamp());
        to_char(&now, "Dy Mon DD HH24:MI:SS.US YYYY TZ", call.context.zone())
    })
    .reads_clock(),
    overloaded("CurrentDate", &[overload(161, "current_date", &[], DATE).stable()], |call, _| {
        Ok(Value::Date(range::timestamp_to_date(local_now(call)?)))
    }),
    overloaded(
        "CurrentTime",
        &[overload(162, "current_time", &[INT4], TIMETZ).optional(1).stable()],
        |call, arguments| {
            let east = call.context.zone().offset_at(call.context.transaction_timestamp());
            rounded(Value::Timetz(local_now(call)?.rem_euclid(MICROS_PER_DAY), -east), arguments)
        },
    ),
    overloaded("LocalTime", &[overload(163, "localtime", &[INT4], TIME).optional(1).stable()], |call, arguments| {
        rounded(Value::Time(local_now(call)?.rem_euclid(MICROS_PER_DAY)), arguments)
    }),
    overloaded(
        "LocalTimestamp",
        &[overload(164, "localtimestamp", &[INT4], TIMESTAMP).optional(1).stable()],
        |call, arguments| rounded(Value::Timestamp(local_now(call)?), arguments),
    ),
    overloaded(
        "DateBin",
        &[
            overload(181, "date_bin", &[INTERVAL, TIMESTAMP, TIMESTAMP], TIMESTAMP),
            overload(182, "date_bin", &[INTERVAL, TIMESTAMPTZ, TIMESTAMPTZ], TIMESTAMPTZ),
        ],
        date_bin,
    ),
    overloaded(
        "Age",
        &[
            overload(183, "age", &[TIMESTAMP, TIMESTAMP], INTERVAL),
            overload(184, "age", &[TIMESTAMPTZ, TIMESTAMPTZ], INTERVAL).stable(),
            overload(185, "age", &[TIMESTAMP], INTERVAL).stable(),
            overload(186, "age", &[TIMESTAMPTZ], INTERVAL).stable(),
        ],
        |call, arguments| age(call, arguments).map(Value::Interval),
    ),
    overloaded("MakeDate", &[overload(187, "make_date", &[INT4, INT4, INT4], DATE)], |_, arguments| {
        parse::make_date(field(arguments, 0)?, field(arguments, 1)?, field(arguments, 2)?).map(Value::Date)
    }),
    overloaded("MakeTime", &[overload(188, "make_time", &[INT4, INT4, FLOAT8], TIME)], |_, arguments| {
        parse::make_time(field(arguments, 0)?, field(arguments, 1)?, float8(arguments, 2)?).map(Value::Time)
    }),
    overloaded(
        "MakeTimestamp",
        &[overload(189, "make_timestamp", &[INT4, INT4, INT4, INT4, INT4, FLOAT8], TIMESTAMP)],
        |_, arguments| make_timestamp(arguments).map(Value::Timestamp),
    ),
    overloaded(
        "MakeTimestamptz",
        &[overload(190, "make_timestamptz", &[INT4, INT4, INT4, INT4, INT4, FLOAT8, TEXT], TIMESTAMPTZ)
            .optional(1)
            .stable()],
        make_timestamptz,
    ),
    overloaded(
        "MakeInterval",
        &[overload(191, "make_interval", &[INT4, INT4, INT4, INT4, INT4, INT4, FLOAT8], INTERVAL).optional(7)],
        |_, arguments| make_interval(arguments).map(Value::Interval),
    ),
    overloaded(
        "ToChar",
        &[
            overload(192, "to_char", &[TIMESTAMP, TEXT], TEXT).stable(),
            overload(193, "to_char", &[TIMESTAMPTZ, TEXT], TEXT).stable(),
            overload(194, "to_char", &[INTERVAL, TEXT], TEXT).stable(),
            overload(195, "to_char", &[INT4, TEXT], TEXT).stable(),
            overload(196, "to_char", &[INT8, TEXT], TEXT).stable(),
            overload(197, "to_char", &[FLOAT4, TEXT], TEXT).stable(),
            overload(198, "to_char", &[FLOAT8, TEXT], TEXT).stable(),
            overload(199, "to_char", &[NUMERIC, TEXT], TEXT).stable(),
        ],
        |call, arguments| to_char(&arguments[0], format_pattern(arguments)?, call.context.zone()),
    ),
    overloaded(
        "ToTimestamp",
        &[
            overload(200, "to_timestamp", &[FLOAT8], TIMESTAMPTZ),
            overload(201, "to_timestamp", &[TEXT, TEXT], TIMESTAMPTZ).stable(),
        ],
        |call, arguments| {
            Ok(Value::Timestamptz(match arguments {
                [Value::Float8(seconds)] => extract::timestamptz_from_epoch(*seconds)?,
                _ => pattern::to_timestamp(text(arguments, 0)?, format_pattern(arguments)?, call.context.zone())?,
            }))
        },
    ),
    overloaded("ToDate", &[overload(202, "to_date", &[TEXT, TEXT], DATE).stable()], |_, arguments| {
        Ok(Value::Date(pattern::to_date(text(arguments, 0)?, format_pattern(arguments)?)?))
    }),
    overloaded("ToNumber", &[overload(203, "to_number", &[TEXT, TEXT], NUMERIC).stable()], |_, arguments| {
        match format_pattern(arguments)? {
            "" => Ok(Value::Null),
            format => Ok(Value::Numeric(numeric::pattern::to_number(text(arguments, 0)?, format)?)),
        }
    }),
    overloaded("JustifyDays", &[overload(204, "justify_days", &[INTERVAL], INTERVAL)], |_, arguments| {
        Ok(Value::Interval(interval(arguments, 0)?.justify_days()?))
    }),
    overloaded("JustifyHours", &[overload(205, "justify_hours", &[INTERVAL], INTERVAL)], |_, arguments| {
        Ok(Value::Interval(interval(arguments, 0)?.justify_hours()?))
    }),
    overloaded("JustifyInterval", &[overload(206, "justify_interval", &[INTERVAL], INTERVAL)], |_, arguments| {
        Ok(Value::Interval(interval(arguments, 0)?.justify()?))
    }),
    overloaded(
        "IsFinite",
        &[
            overload(207, "isfinite", &[DATE], BOOL),
            overload(208, "isfinite", &[TIMESTAMP], BOOL),
            overload(209, "isfinite", &[TIMESTAMPTZ], BOOL),
            overload(210, "isfinite", &[INTERVAL], BOOL),
        ],
        |_, arguments| Ok(Value::Bool(extract::is_finite(&arguments[0]))),
    ),
    // `x AT TIME ZONE zone` as timezone(zone, x).
    overloaded(
        "AtTimeZone",
        &[
            overload(211, "timezone", &[TEXT, TIMESTAMP], TIMESTAMPTZ),
            overload(212, "timezone", &[TEXT, TIMESTAMPTZ], TIMESTAMP),
            overload(213, "timezone", &[TEXT, TIMETZ], TIMETZ).stable(),
            overload(214, "timezone", &[INTERVAL, TIMESTAMP], TIMESTAMPTZ),
            overload(215, "timezone", &[INTERVAL, TIMESTAMPTZ], TIMESTAMP),
            overload(216, "timezone", &[INTERVAL, TIMETZ], TIMETZ),
        ],
        |call, arguments| at_time_zone(call, &arguments[0], &arguments[1]),
    ),
    overloaded(
        "Overlaps",
        &[
            overload(217, "overlaps", &[TIMESTAMP, TIMESTAMP, TIMESTAMP, TIMESTAMP], BOOL).nullable(),
            overload(218, "overlaps", &[TIMESTAMPTZ, TIMESTAMPTZ, TIMESTAMPTZ, TIMESTAMPTZ], BOOL).nullable(),
        ],
        |call, arguments| match arguments {
            [a, b, c, d] => Ok(overlaps([a, b], [c, d])),
            _ => Err(mismatch(call)),
        },
    ),
];

fn interval(arguments: &[Value], position: usize) -> Result<&Interval> {
    match arguments.get(position) {
        Some(Value::Interval(value)) => Ok(value),
        other => Err(mistyped("interval", position, other)),
    }
}

/// The second argument, unless it is too long.
fn format_pattern(arguments: &[Value]) -> Result<&str> {
    let format = text(arguments, 1)?;
    if format.len() > FORMAT_PATTERN_BYTES_MAX {
        return Err(Error::new(SqlState::PROGRAM_LIMIT_EXCEEDED, "format pattern is too long")
            .with_hint(format!("A pattern may have at most {FORMAT_PATTERN_BYTES_MAX} bytes.")));
    }
    Ok(format)
}

fn date_part(call: &Call<'_>, arguments: &[Value]) -> Result<Value> {
    // Unlike `extract`, it takes a date for its midnight.
    let value = match &arguments[1] {
        Value::Date(days) => &Value::Timestamp(range::date_to_timestamp(*days)?),
        other => other,
    };
    let part = extract::extract(text(arguments, 0)?, value, call.context.zone())?;
    Ok(part.map_or(Value::Null, |part| Value::Float8(part.to_f64())))
}

fn date_bin(call: &Call<'_>, arguments: &[Value]) -> Result<Value> {
    let stride = interval(arguments, 0)?;
    Ok(match arguments {
        [_, Value::Timestamp(micros), Value::Timestamp(origin)] => {
            Value::Timestamp(arithmetic::bin(stride, *micros, *origin)?)
        }
        [_, Value::Timestamptz(micros), Value::Timestamptz(origin)] => {
            Value::Timestamptz(arithmetic::bin(stride, *micros, *origin)?)
        }
        _ => return Err(mismatch(call)),
    })
}

/// `to_char`. The infinities of time have no fields and give NULL.
fn to_char(value: &Value, format: &str, zone: &Zone) -> Result<Value> {
    let written = match value {
        Value::Timestamp(micros) => pattern::timestamp_to_char(*micros, format),
        Value::Timestamptz(micros) => pattern::timestamptz_to_char(*micros, zone, format),
        Value::Interval(interval) => pattern::interval_to_char(interval, format)?,
        Value::Float4(number) => Some(numeric::pattern::float_to_char(f64::from(*number), true, format)?),
        Value::Float8(number) => Some(numeric::pattern::float_to_char(*number, false, format)?),
        number => Some(numeric::pattern::to_char(&to_numeric(number)?, format)?),
    };
    Ok(written.map_or(Value::Null, Value::text))
}

/// The start of the transaction in the session's zone.
fn local_now(call: &Call<'_>) -> Result<i64> {
    range::timestamptz_to_timestamp(call.context.transaction_timestamp(), call.context.zone())
}

/// A time with the precision that the only argument asks for, if there is one.
fn rounded(value: Value, arguments: &[Value]) -> Result<Value> {
    match arguments {
        [] => Ok(value),
        _ => range::round_fraction(value, integer(arguments, 0)?.clamp(0, 6) as u32),
    }
}

fn date_trunc(call: &Call<'_>, arguments: &[Value]) -> Result<Value> {
    let unit = text(arguments, 0)?;
    Ok(match &arguments[1] {
        Value::Timestamp(micros) => Value::Timestamp(truncate::timestamp(unit, *micros)?),
        Value::Timestamptz(micros) => {
            let named = match arguments.get(2) {
                Some(_) => Some(parse::zone_argument(text(arguments, 2)?)?),
                None => None,
            };
            let zone = named.as_ref().unwrap_or(call.context.zone());
            Value::Timestamptz(truncate::timestamptz(unit, *micros, zone)?)
        }
        Value::Interval(interval) => Value::Interval(truncate::interval(unit, interval)?),
        other => return Err(Error::internal(format!("date_trunc of {other:?}"))),
    })
}

/// With one argument, from the midnight that began today.
fn age(call: &Call<'_>, arguments: &[Value]) -> Result<Interval> {
    let zone = call.context.zone();
    let local = |value: &Value| match value {
        Value::Timestamp(micros) => Ok(*micros),
        Value::Timestamptz(micros) => range::timestamptz_to_timestamp(*micros, zone),
        other => Err(Error::internal(format!("age of {other:?}"))),
    };
    match arguments {
        [later, earlier] => arithmetic::age(local(later)?, local(earlier)?),
        _ => {
            let now = local_now(call)?;
            arithmetic::age(now - now.rem_euclid(MICROS_PER_DAY), local(&arguments[0])?)
        }
    }
}

/// A year, month, day, hour or minute.
fn field(arguments: &[Value], position: usize) -> Result<i32> {
    Ok(integer(arguments, position)? as i32)
}

fn make_timestamp(arguments: &[Value]) -> Result<i64> {
    let date = (field(arguments, 0)?, field(arguments, 1)?, field(arguments, 2)?);
    parse::make_timestamp(date, field(arguments, 3)?, field(arguments, 4)?, float8(arguments, 5)?)
}

fn make_timestamptz(call: &Call<'_>, arguments: &[Value]) -> Result<Value> {
    let local = make_timestamp(arguments)?;
    let zone = match arguments.get(6) {
        Some(_) => parse::zone_or_offset(text(arguments, 6)?)?,
        None => *call.context.zone(),
    };
    range::timestamp_to_timestamptz(local, &zone).map(Value::Timestamptz)
}

/// years, months, weeks, days, hours, minutes, seconds; 0 for what is left out.
fn make_interval(arguments: &[Value]) -> Result<Interval> {
    let part = |position: usize| arguments.get(position).and_then(Value::as_integer).unwrap_or(0);
    let seconds = match arguments.get(6) {
        Some(Value::Float8(seconds)) => *seconds,
        _ => 0.0,
    };
    let micros = seconds * MICROS_PER_SECOND as f64;
    if !micros.is_finite() || micros.abs() > 9.2e18 {
        return Err(range::interval_out_of_range());
    }
    let time = part(4) * MICROS_PER_HOUR;
    let time =
        time.checked_add(part(5) * MICROS_PER_MINUTE).and_then(|t| t.checked_add(micros.round_ties_even() as i64));
    let fitted = (i32::try_from(part(0) * 12 + part(1)).ok(), i32::try_from(part(2) * 7 + part(3)).ok(), time);
    match fitted {
        (Some(months), Some(days), Some(micros)) => Ok(Interval { months, days, micros }),
        _ => Err(range::interval_out_of_range()),
    }
}

/// `value AT TIME ZONE to`.
fn at_time_zone(call: &Call<'_>, to: &Value, value: &Value) -> Result<Value> {
    let zone = match to {
        Value::Text(name) => parse::zone_argument(name)?,
        Value::Interval(interval) if interval.months == 0 && interval.days == 0 => {
            let seconds_max: u32 = if matches!(value, Value::Timetz(..)) { 86_400 } else { 1 << 30 };
            let seconds = i32::try_from(interval.micros / MICROS_PER_SECOND).ok();
            Zone::fixed(seconds.filter(|seconds| seconds.unsigned_abs() <= seconds_max).ok_or_else(|| {
                Error::new(SqlState::INVALID_TIME_ZONE_DISPLACEMENT_VALUE, "time zone displacement out of range")
            })?)
        }
        _ => {
            let message = "interval time zone must not include months or days";
            return Err(Error::new(SqlState::INVALID_PARAMETER_VALUE, message));
        }
    };
    Ok(match value {
        Value::Timestamp(micros) => Value::Timestamptz(range::timestamp_to_timestamptz(*micros, &zone)?),
        Value::Timestamptz(micros) => Value::Timestamp(range::timestamptz_to_timestamp(*micros, &zone)?),
        Value::Timetz(micros, west) => {
            let east = zone.offset_at(call.context.transaction_timestamp());
            let shifted = micros + i64::from(west + east) * MICROS_PER_SECOND;
            Value::Timetz(shifted.rem_euclid(MICROS_PER_DAY), -east)
        }
        other => return Err(Error::internal(format!("time zone of {other:?}"))),
    })
}

/// Whether two periods overlap: each holds its start and not its end, unless both are the same. NULL ends are unknown.
fn overlaps(first: [&Value; 2], second: [&Value; 2]) -> Value {
    // Brings a period in order; a NULL goes to the end. `None` if both ends are NULL.
    let ordered = |[a, b]: [&'_ Value; 2]| -> Option<(Value, Value)> {
        match (a.is_null(), b.is_null()) {
            (true, true) => None,
            (true, false) => Some((b.clone(), Value::Null)),
            (false, true) => Some((a.clone(), Value::Null)),
            _ if a.compare(b).is_gt() => Some((b.clone(), a.clone())),
            _ => Some((a.clone(), b.clone())),
        }
    };
    let (Some(mut first), Some(mut second)) = (ordered(first), ordered(second)) else { return Value::Null };
    match first.0.compare(&second.0) {
        std::cmp::Ordering::Equal => {
            if first.1.is_null() || second.1.is_null() {
                Value::Null
            } else {
                Value::Bool(true)
            }
        }
        order => {
            if order.is_gt() {
                std::mem::swap(&mut first, &mut second);
            }
            // The later start lies in the earlier period, or not, or nobody knows.
            if first.1.is_null() { Value::Null } else { Value::Bool(second.0.compare(&first.1).is_lt()) }
        }
    }
}
