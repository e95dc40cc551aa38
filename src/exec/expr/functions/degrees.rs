//! Trigonometry in degrees. As in PostgreSQL, the results are exact where they are 0, 0.5 or 1, or multiples of 30 or 45 degrees.

use crate::{
    base::{sqlstate::SqlState, value::Value},
    error::{Error, Result},
    sql::expr::{
        kinds::FLOAT8,
        registry::{Entry, scalar},
    },
};

pub(crate) const ENTRIES: &[Entry] = &[
    scalar("sind", &[FLOAT8], FLOAT8, |_, it| of_angle(it, sine)),
    scalar("cosd", &[FLOAT8], FLOAT8, |_, it| of_angle(it, cosine)),
    scalar("tand", &[FLOAT8], FLOAT8, |_, it| of_angle(it, |angle| quotient(sine(angle), cosine(angle), angle))),
    scalar("cotd", &[FLOAT8], FLOAT8, |_, it| of_angle(it, |angle| quotient(cosine(angle), sine(angle), angle))),
    scalar("asind", &[FLOAT8], FLOAT8, |_, it| of_ratio(it, |ratio| arc_sine(ratio.abs()).copysign(ratio))),
    scalar("acosd", &[FLOAT8], FLOAT8, |_, it| of_ratio(it, arc_cosine)),
    scalar("atand", &[FLOAT8], FLOAT8, |_, it| Ok(Value::Float8(in_degrees(float(it, 0).atan())))),
    scalar("atan2d", &[FLOAT8, FLOAT8], FLOAT8, |_, it| {
        Ok(Value::Float8(in_degrees(float(it, 0).atan2(float(it, 1)))))
    }),
];

fn float(arguments: &[Value], position: usize) -> f64 {
    if let Some(Value::Float8(number)) = arguments.get(position) { *number } else { f64::NAN }
}

fn checked(arguments: &[Value], is_outside: bool, compute: fn(f64) -> f64) -> Result<Value> {
    match float(arguments, 0) {
        _ if is_outside => Err(Error::new(SqlState::NUMERIC_VALUE_OUT_OF_RANGE, "input is out of range")),
        number if number.is_nan() => Ok(Value::Float8(number)),
        number => Ok(Value::Float8(compute(number))),
    }
}

fn of_angle(arguments: &[Value], compute: fn(f64) -> f64) -> Result<Value> {
    checked(arguments, float(arguments, 0).is_infinite(), compute)
}

fn of_ratio(arguments: &[Value], compute: fn(f64) -> f64) -> Result<Value> {
    checked(arguments, float(arguments, 0).abs() > 1.0, compute)
}

fn in_degrees(radians: f64) -> f64 {
    radians / 1_f64.atan() * 45.0
}

/// The sine of 0 to 90 degrees, scaled so that it is exact at 0, 30 and 90.
fn first_quadrant(angle: f64) -> f64 {
    if angle <= 30.0 {
        return angle.to_radians().sin() / 30_f64.to_radians().sin() / 2.0;
    }
    1.0 - (1.0 - (90.0 - angle).to_radians().cos()) / (1.0 - 60_f64.to_radians().cos()) / 2.0
}

fn sine(angle: f64) -> f64 {
    let turn = angle.abs() % 360.0;
    let half = if turn > 180.0 { 360.0 - turn } else { turn };
    let size = first_quadrant(half.min(180.0 - half));
    if (turn > 180.0) == (angle < 0.0) { size } else { -size }
}

fn cosine(angle: f64) -> f64 {
    let turn = angle.abs() % 360.0;
    let half = turn.min(360.0 - turn);
    if half > 90.0 { -first_quadrant(half - 90.0) } else { first_quadrant(90.0 - half) }
}

/// Adding zero turns -0 into 0.
fn quotient(numerator: f64, denominator: f64, angle: f64) -> f64 {
    // At a pole the sign is that of the quadrant which the reduction of the angle ends in.
    let is_reflected = denominator == 0.0 && angle.abs() % 360.0 == 180.0 && angle < 0.0;
    let quotient = numerator / if denominator == 0.0 { 0.0 } else { denominator } + 0.0;
    if is_reflected { -quotient } else { quotient }
}

/// For 0 to 1.
fn arc_sine(ratio: f64) -> f64 {
    if ratio <= 0.5 { ratio.asin() / 0.5_f64.asin() * 30.0 } else { 90.0 - ratio.acos() / 0.5_f64.acos() * 60.0 }
}

fn arc_cosine(ratio: f64) -> f64 {
    match ratio {
        ..0.0 => 90.0 + arc_sine(-ratio),
        ..=0.5 => 90.0 - arc_sine(ratio),
        _ => ratio.acos() / 0.5_f64.acos() * 60.0,
    }
}
