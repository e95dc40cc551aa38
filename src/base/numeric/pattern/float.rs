//! `to_char` of floats. What is rounded is the binary value: 1.005 lies below its text and gives 1.00.

use super::{Shape, lay, roman, scientific, split, with_exponent};
use crate::base::numeric::Numeric;
use crate::error::Result;

/// Digits that a `real` holds for certain. PostgreSQL shows no more.
const FLOAT_4_DIGITS: usize = 6;
/// The same of a `double precision`.
const FLOAT_8_DIGITS: usize = 15;

/// No float has more digits that are not zero. The formatter panics when asked for very many.
const EXACT_DIGITS_MAX: usize = 800;

/// A float by a pattern; `short` if it is a `real`.
pub fn float_to_char(number: f64, short: bool, pattern: &str) -> Result<String> {
    let nodes = split(pattern);
    let mut shape = Shape::of(&nodes)?;
    if let Some(small) = shape.roman {
        return Ok(roman(number.round_ties_even() as i32, shape.fill_mode, small));
    }
    if shape.exponent && !number.is_finite() {
        return scientific(&Numeric::NaN, &shape);
    }
    if shape.exponent {
        let exact = shape.fraction.min(EXACT_DIGITS_MAX);
        let text = format!("{number:.exact$e}");
        let (mantissa, exponent) = text.split_once('e').unwrap_or((&text, "0"));
        return Ok(with_exponent(
            &(mantissa.to_owned() + &"0".repeat(shape.fraction - exact)),
            exponent.parse().unwrap_or(0),
        ));
    }
    let mut shifted = number;
    if let Some(shift) = shape.shift {
        shifted *= 10_f64.powi(shift as i32);
        shape.whole += shift;
    }
    if short {
        // The product is a real again.
        shifted = f64::from(shifted as f32);
    }
    let written = |number: f64, fraction: usize| format!("{number:.fraction$}").replace("inf", "Infinity");
    let whole = written(shifted.abs(), 0).len();
    let digits = if short { FLOAT_4_DIGITS } else { FLOAT_8_DIGITS };
    shape.fraction = shape.fraction.min(digits.saturating_sub(whole));
    lay(&written(shifted, shape.fraction), shape, &nodes)
}
