//! The operators and functions of script expressions.

use super::value::Value::{self, Boolean, Double, Integer};
use crate::{content::mix, progress};
use rand::{RngExt, rngs::SmallRng};
use rand_distr::{StandardNormal, Zipf};
use std::cmp::Ordering;

type Outcome = Result<Value, String>;
pub type Function = fn(&[Value], &mut SmallRng) -> Outcome;

const OVERFLOW: &str = "integer out of range";
const DIVISION_BY_ZERO: &str = "division by zero";

/// The function of this name, if it takes so many arguments.
pub fn find(name: &str, arguments: usize) -> Result<Function, String> {
    let (expected, function): (usize, Function) = match name {
        "+" => (2, |it, _| arithmetic(it, i64::checked_add, |a, b| a + b)),
        "-" => (2, |it, _| arithmetic(it, i64::checked_sub, |a, b| a - b)),
        "*" => (2, |it, _| arithmetic(it, i64::checked_mul, |a, b| a * b)),
        "/" => (2, divide),
        "%" | "mod" => (2, remainder),
        "=" => (2, |it, _| compare(it, Ordering::is_eq)),
        "<>" | "!=" => (2, |it, _| Ok(Boolean(!compare(it, Ordering::is_eq)?.is_true()))),
        "<" => (2, |it, _| compare(it, Ordering::is_lt)),
        "<=" => (2, |it, _| compare(it, Ordering::is_le)),
        ">" => (2, |it, _| compare(it, Ordering::is_gt)),
        ">=" => (2, |it, _| compare(it, Ordering::is_ge)),
        "&" => (2, |it, _| on_integers(it, |a, b| a & b)),
        "|" => (2, |it, _| on_integers(it, |a, b| a | b)),
        "#" => (2, |it, _| on_integers(it, |a, b| a ^ b)),
        "<<" => (2, |it, _| on_integers(it, |a, b| a.wrapping_shl(b as u32))),
        ">>" => (2, |it, _| on_integers(it, |a, b| a.wrapping_shr(b as u32))),
        "not" => (1, |it, _| Ok(Boolean(!it[0].boolean()?))),
        "abs" => (1, absolute),
        "debug" => (1, debug),
        "double" => (1, |it, _| it[0].double().map(Double)),
        "int" => (1, |it, _| it[0].integer().map(Integer)),
        "exp" => (1, |it, _| Ok(Double(it[0].double()?.exp()))),
        "ln" => (1, |it, _| Ok(Double(it[0].double()?.ln()))),
        "sqrt" => (1, |it, _| Ok(Double(it[0].double()?.sqrt()))),
        "pi" => (0, |_, _| Ok(Double(std::f64::consts::PI))),
        "pow" | "power" => (2, |it, _| Ok(Double(it[0].double()?.powf(it[1].double()?)))),
        "greatest" => (arguments.max(1), |it, _| arithmetic(it, |a, b| Some(a.max(b)), f64::max)),
        "least" => (arguments.max(1), |it, _| arithmetic(it, |a, b| Some(a.min(b)), f64::min)),
        "hash" | "hash_murmur2" => (2, |it, _| on_integers(it, murmur2)),
        "hash_fnv1a" => (2, |it, _| on_integers(it, fnv1a)),
        "permute" => (3, permute),
        "random" => (2, |it, rng| range(it).map(|(low, size)| Integer(low + rng.random_range(0..size)))),
        "random_exponential" => (3, exponential),
        "random_gaussian" => (3, gaussian),
        "random_zipfian" => (3, zipfian),
        _ => {
            return Err(format!(
                "there is no function {name}(): a backslash command has pgbench's functions, not SQL's"
            ));
        }
    };
    if arguments == expected {
        Ok(function)
    } else {
        Err(format!("{name}() takes {expected} argument(s), not {arguments}"))
    }
}

/// Folds the values. The result is a double if any of them is.
fn arithmetic(values: &[Value], integer: fn(i64, i64) -> Option<i64>, double: fn(f64, f64) -> f64) -> Outcome {
    values[1..].iter().try_fold(values[0].clone(), |left, right| match (&left, right) {
        (Integer(left), Integer(right)) => Ok(Integer(integer(*left, *right).ok_or(OVERFLOW)?)),
        _ => Ok(Double(double(left.double()?, right.double()?))),
    })
}

fn on_integers(values: &[Value], operation: fn(i64, i64) -> i64) -> Outcome {
    Ok(Integer(operation(values[0].integer()?, values[1].integer()?)))
}

fn divide(values: &[Value], _: &mut SmallRng) -> Outcome {
    match values {
        [Integer(_), Integer(0)] => Err(DIVISION_BY_ZERO.into()),
        _ => arithmetic(values, i64::checked_div, |a, b| a / b),
    }
}

fn remainder(values: &[Value], _: &mut SmallRng) -> Outcome {
    if values[1].integer()? == 0 { Err(DIVISION_BY_ZERO.into()) } else { on_integers(values, i64::wrapping_rem) }
}

fn compare(values: &[Value], holds: fn(Ordering) -> bool) -> Outcome {
    Ok(Boolean(match values {
        [Integer(left), Integer(right)] => holds(left.cmp(right)),
        _ => values[0].double()?.partial_cmp(&values[1].double()?).is_some_and(holds),
    }))
}

fn absolute(values: &[Value], _: &mut SmallRng) -> Outcome {
    match &values[0] {
        Integer(integer) => Ok(Integer(integer.checked_abs().ok_or(OVERFLOW)?)),
        other => Ok(Double(other.double()?.abs())),
    }
}

fn debug(values: &[Value], _: &mut SmallRng) -> Outcome {
    progress::note(&format!("debug: {}", values[0]));
    Ok(values[0].clone())
}

fn murmur2(value: i64, seed: i64) -> i64 {
    let multiply = |it: u64| it.wrapping_mul(0xc6a4_a793_5bd1_e995);
    let fold = |it: u64| it ^ (it >> 47);
    let block = multiply(fold(multiply(value as u64)));
    fold(multiply(fold(multiply(seed as u64 ^ multiply(8) ^ block)))) as i64
}

fn fnv1a(value: i64, seed: i64) -> i64 {
    let step = |hash: u64, byte: u8| (hash ^ u64::from(byte)).wrapping_mul(0x100_0000_01b3);
    value.to_le_bytes().into_iter().fold(0xcbf2_9ce4_8422_2325 ^ seed as u64, step) as i64
}

/// A Feistel network over the next power of four, applied until its result is below the size.
fn permute(values: &[Value], _: &mut SmallRng) -> Outcome {
    let (size, key) = (values[1].integer()?, mix(values[2].integer()? as u64));
    if size < 1 {
        return Err("the size of permute() must be 1 or more".into());
    }
    let bits = size.ilog2() / 2 + 1;
    let (mask, mut value) = ((1 << bits) - 1, values[0].integer()?.rem_euclid(size) as u64);
    loop {
        for round in 0..4 {
            let (high, low) = (value >> bits, value & mask);
            value = (low << bits) | (high ^ (mix(key ^ low ^ (round << 32)) & mask));
        }
        if value < size as u64 {
            return Ok(Integer(value as i64));
        }
    }
}

/// The lower bound and the number of values between the first two arguments.
fn range(values: &[Value]) -> Result<(i64, i64), String> {
    let (low, high) = (values[0].integer()?, values[1].integer()?);
    if low > high {
        return Err(format!("the random range from {low} to {high} is empty"));
    }
    Ok((low, high.checked_sub(low).and_then(|it| it.checked_add(1)).ok_or("the random range is too large")?))
}

fn at_fraction(values: &[Value], fraction: f64) -> Outcome {
    range(values).map(|(low, size)| Integer(low + ((size as f64 * fraction) as i64).clamp(0, size - 1)))
}

fn exponential(values: &[Value], rng: &mut SmallRng) -> Outcome {
    let rate = Some(values[2].double()?)
        .filter(|it| *it > 0.0)
        .ok_or("the parameter of random_exponential() must be above 0")?;
    at_fraction(values, -(rng.random::<f64>() * (-rate).exp_m1()).ln_1p() / rate)
}

fn gaussian(values: &[Value], rng: &mut SmallRng) -> Outcome {
    let limit = Some(values[2].double()?)
        .filter(|it| *it >= 2.0)
        .ok_or("the parameter of random_gaussian() must be 2 or more")?;
    loop {
        let deviations: f64 = rng.sample(StandardNormal);
        if deviations.abs() < limit {
            return at_fraction(values, 0.5 + deviations / limit / 2.0);
        }
    }
}

fn zipfian(values: &[Value], rng: &mut SmallRng) -> Outcome {
    let ((low, size), exponent) = (range(values)?, values[2].double()?);
    let zipf = Zipf::new(size as f64, exponent).ok().filter(|_| exponent > 0.0 && exponent <= 1000.0);
    let rank = rng.sample(zipf.ok_or("the parameter of random_zipfian() must be above 0 and at most 1000")?);
    Ok(Integer(low + ((rank as i64).clamp(1, size) - 1)))
}
