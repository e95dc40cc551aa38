//! Numbers of up to 38 digits as scaled integers, which need no heap allocation.
//!
//! Every operation gives exactly what [`Numeric`] gives, display scale included, or `None`: the caller then repeats it with
//! [`Numeric`], which also raises the errors.

use super::{Numeric, arithmetic::result_scale, text::write_digits};
use num_bigint::BigInt;
use num_traits::ToPrimitive;
use std::cmp::Ordering;

/// `digits × 10^-scale`. The scale is the display scale, and at most [`Decimal::SCALE_MAX`].
#[derive(Clone, Copy, Debug)]
pub struct Decimal {
    pub digits: i128,
    pub scale: u8,
}

static POWERS: [i128; Decimal::SCALE_MAX as usize + 1] = {
    let mut powers = [1; Decimal::SCALE_MAX as usize + 1];
    let mut exponent = 1;
    while exponent < powers.len() {
        powers[exponent] = powers[exponent - 1] * 10;
        exponent += 1;
    }
    powers
};

/// 10^exponent, for an exponent of at most [`Decimal::SCALE_MAX`].
#[inline]
pub fn power(exponent: u8) -> i128 {
    POWERS[usize::from(exponent)]
}

/// The product. Factors of 64 bits, the usual case, need one instruction and no check.
#[inline]
pub fn multiply(a: i128, b: i128) -> Option<i128> {
    match (i64::try_from(a), i64::try_from(b)) {
        (Ok(a), Ok(b)) => Some(i128::from(a) * i128::from(b)),
        _ => a.checked_mul(b),
    }
}

/// Quotient and remainder for a positive divisor. Division in 64 bits is several times faster.
#[inline]
fn divide(a: i128, divisor: i128) -> (i128, i128) {
    match (i64::try_from(a), i64::try_from(divisor)) {
        (Ok(a), Ok(divisor)) => (i128::from(a / divisor), i128::from(a % divisor)),
        _ => (a / divisor, a % divisor),
    }
}

/// The quotient for a positive divisor, halves away from zero.
#[inline]
fn divide_rounded(a: i128, divisor: i128) -> i128 {
    let (quotient, rest) = divide(a, divisor);
    if rest.abs() >= divisor - rest.abs() { quotient + a.signum() } else { quotient }
}

impl Decimal {
    /// Most digits after the point.
    pub const SCALE_MAX: u8 = 38;

    /// An integer.
    #[inline]
    pub fn whole(number: i64) -> Decimal {
        Decimal { digits: i128::from(number), scale: 0 }
    }

    /// The same number with the same display scale, if it is finite and short enough.
    #[inline]
    pub fn from_numeric(number: &Numeric) -> Option<Decimal> {
        let (digits, scale) = number.parts()?;
        let scale = u8::try_from(scale).ok().filter(|scale| *scale <= Decimal::SCALE_MAX)?;
        Some(Decimal { digits: digits.to_i128()?, scale })
    }

    pub fn to_numeric(self) -> Numeric {
        let digits = i64::try_from(self.digits).map_or_else(|_| BigInt::from(self.digits), BigInt::from);
        Numeric::new(digits, i64::from(self.scale))
    }

    /// Without zeros at the end of the fraction: equal numbers get equal fields.
    #[inline]
    pub fn normalized(self) -> Decimal {
        let Decimal { mut digits, mut scale } = self;
        while scale > 0 {
            let (tenth, 0) = divide(digits, 10) else { break };
            (digits, scale) = (tenth, scale - 1);
        }
        Decimal { digits, scale }
    }

    /// The normalized decimal that equals a number; `None` if no decimal does.
    pub fn normalized_from(number: &Numeric) -> Option<Decimal> {
        match Decimal::from_numeric(number) {
            Some(short) => Some(short.normalized()),
            None => Decimal::from_numeric(&number.trim_scale()),
        }
    }

    /// The digits at another scale, if they fit and none is lost.
    #[inline]
    pub fn digits_at(self, scale: u8) -> Option<i128> {
        match scale.cmp(&self.scale) {
            Ordering::Equal => Some(self.digits),
            Ordering::Greater => multiply(self.digits, *POWERS.get(usize::from(scale - self.scale))?),
            Ordering::Less => {
                let (digits, rest) = divide(self.digits, power(self.scale - scale));
                (rest == 0).then_some(digits)
            }
        }
    }

    #[inline]
    pub fn compare(self, other: Decimal) -> Ordering {
        let scale = self.scale.max(other.scale);
        match (self.digits_at(scale), other.digits_at(scale)) {
            (Some(a), Some(b)) => a.cmp(&b),
            // Only one side is scaled up. If it overflows, it is the one that is further from zero.
            (None, _) => self.digits.cmp(&0),
            (_, None) => 0.cmp(&other.digits),
        }
    }

    /// Combines the digits of both at the larger scale.
    #[inline]
    fn aligned(self, other: Decimal, combine: impl Fn(i128, i128) -> Option<i128>) -> Option<Decimal> {
        let scale = self.scale.max(other.scale);
        Some(Decimal { digits: combine(self.digits_at(scale)?, other.digits_at(scale)?)?, scale })
    }

    #[inline]
    pub fn checked_add(self, other: Decimal) -> Option<Decimal> {
        self.aligned(other, i128::checked_add)
    }

    #[inline]
    pub fn checked_sub(self, other: Decimal) -> Option<Decimal> {
        self.aligned(other, i128::checked_sub)
    }

    /// The remainder, with the sign of `self`.
    pub fn checked_rem(self, other: Decimal) -> Option<Decimal> {
        self.aligned(other, i128::checked_rem)
    }

    #[inline]
    pub fn checked_mul(self, other: Decimal) -> Option<Decimal> {
        let scale = Some(self.scale + other.scale).filter(|scale| *scale <= Decimal::SCALE_MAX)?;
        Some(Decimal { digits: multiply(self.digits, other.digits)?, scale })
    }

    /// The quotient with at least 16 significant digits; `None` also for a divisor of zero.
    pub fn checked_div(self, other: Decimal) -> Option<Decimal> {
        let divisor = other.digits.checked_abs().filter(|divisor| *divisor > 0)?;
        let ((weight, first), (other_weight, other_first)) = (self.leading(), other.leading());
        let weight = weight - other_weight - i64::from(first <= other_first);
        let scale = result_scale(-weight * 4, &[i64::from(self.scale), i64::from(other.scale)]);
        let scale = u8::try_from(scale).ok().filter(|scale| *scale <= Decimal::SCALE_MAX)?;
        let quotient = divide_rounded(self.digits_at(scale + other.scale)?, divisor);
        Some(Decimal { digits: if other.digits < 0 { quotient.checked_neg()? } else { quotient }, scale })
    }

    /// The position of the first digit in base 10000 and that digit, by which PostgreSQL chooses the scale of a quotient.
    fn leading(self) -> (i64, i128) {
        let Some(log) = self.digits.unsigned_abs().checked_ilog10() else { return (0, 0) };
        let exponent = i64::from(log) - i64::from(self.scale);
        let dropped = i64::from(log) - exponent.rem_euclid(4);
        let first = match u8::try_from(dropped) {
            Ok(dropped) => divide(self.digits.saturating_abs(), power(dropped)).0,
            Err(_) => self.digits.abs() * power(dropped.unsigned_abs() as u8),
        };
        (exponent.div_euclid(4), first)
    }

    /// With `scale` digits after the point, halves away from zero.
    #[inline]
    pub fn round(self, scale: u8) -> Option<Decimal> {
        self.rescale(scale, divide_rounded)
    }

    /// Cut after `scale` digits.
    pub fn truncate(self, scale: u8) -> Option<Decimal> {
        self.rescale(scale, |digits, power| divide(digits, power).0)
    }

    #[inline]
    fn rescale(self, scale: u8, shorten: impl Fn(i128, i128) -> i128) -> Option<Decimal> {
        let digits =
            if scale < self.scale { shorten(self.digits, power(self.scale - scale)) } else { self.digits_at(scale)? };
        (scale <= Decimal::SCALE_MAX).then_some(Decimal { digits, scale })
    }

    /// The greatest whole number that is not greater.
    pub fn floor(self) -> Decimal {
        let (whole, rest) = divide(self.digits, power(self.scale));
        Decimal { digits: whole - i128::from(rest < 0), scale: 0 }
    }

    /// The least whole number that is not less.
    pub fn ceiling(self) -> Decimal {
        let (whole, rest) = divide(self.digits, power(self.scale));
        Decimal { digits: whole + i128::from(rest > 0), scale: 0 }
    }

    /// The nearest float.
    #[inline]
    pub fn to_f64(self) -> f64 {
        // Both numbers are exact as floats, so their quotient is correctly rounded.
        if self.digits.unsigned_abs() <= 1 << 53 && self.scale <= 18 {
            return self.digits as i64 as f64 / power(self.scale) as i64 as f64;
        }
        self.to_numeric().to_f64()
    }

    /// Adds the text: all digits of the scale, no exponent.
    pub fn write(self, out: &mut Vec<u8>) {
        let mut buffer = itoa::Buffer::new();
        write_digits(self.digits < 0, self.magnitude(&mut buffer), usize::from(self.scale), out);
    }

    /// The decimal digits, without sign or point.
    pub fn magnitude(self, buffer: &mut itoa::Buffer) -> &str {
        match u64::try_from(self.digits.unsigned_abs()) {
            Ok(short) => buffer.format(short),
            Err(_) => buffer.format(self.digits.unsigned_abs()),
        }
    }
}

#[cfg(test)]
pub mod tests {
    use super::*;
    use crate::base::generate::{Generator, any_decimal};

    #[test]
    fn decimals_compute_what_numerics_do() {
        let mut random = Generator::new(30);
        let mut computed = [0; 9];
        for _ in 0..10_000 {
            let (a, b, scale) = (any_decimal(&mut random), any_decimal(&mut random), random.below(41) as u8);
            let (long_a, long_b) = (a.to_numeric(), b.to_numeric());
            let results = [
                (a.checked_add(b), long_a.add(&long_b)),
                (a.checked_sub(b), long_a.subtract(&long_b)),
                (a.checked_mul(b), long_a.multiply(&long_b)),
                (a.checked_div(b), long_a.divide(&long_b)),
                (a.checked_rem(b), long_a.remainder(&long_b)),
                (a.round(scale), long_a.round(scale.into())),
                (a.truncate(scale), long_a.truncate(scale.into())),
                (Some(a.floor()), long_a.floor()),
                (Some(a.ceiling()), long_a.ceiling()),
            ];
            for (operation, (short, long)) in results.into_iter().enumerate() {
                let Some(short) = short else { continue };
                let mut text = Vec::new();
                short.write(&mut text);
                assert_eq!(String::from_utf8(text).unwrap(), long.unwrap().to_string(), "{operation} {a:?} {b:?}");
                computed[operation] += 1;
            }
            assert_eq!(a.compare(b), long_a.compare(&long_b), "{a:?} {b:?}");
            assert_eq!(a.to_f64().to_bits(), long_a.to_string().parse::<f64>().unwrap().to_bits(), "{a:?}");
            let (normal, padded) = (a.normalized(), Decimal::normalized_from(&long_a.round(60).unwrap()).unwrap());
            assert_eq!((normal.digits, normal.scale), (padded.digits, padded.scale));
        }
        assert!(computed.iter().all(|count| *count > 3_000), "{computed:?}");
    }
}
