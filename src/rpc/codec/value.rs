//! The form of single values.

use super::{
    form::{Form, choice, record},
    reader::{Reader, broken, unknown_tag},
    writer::Writer,
};
use crate::{
    base::{
        numeric::{Numeric, SCALE_MAX, WHOLE_DIGITS_MAX},
        value::{Array, Interval, Value},
    },
    error::Result,
};
use num_bigint::BigInt;
use std::sync::Arc;

choice!(Value, "value":
    0 Null,
    1 Bool(truth),
    2 Int2(number),
    3 Int4(number),
    4 Int8(number),
    5 Float4(number),
    6 Float8(number),
    7 Numeric(number),
    8 Text(text),
    9 Bytea(bytes),
    10 Date(days),
    11 Time(micros),
    12 Timetz(micros, seconds_west),
    13 Timestamp(micros),
    14 Timestamptz(micros),
    15 Interval(interval),
    16 Uuid(bytes),
    17 Oid(number),
    18 Array(array),
    19 Record(values),
);

record!(Interval { months, days, micros });

/// Bytes that the digits of a number may have: a byte has more than two of them.
const DIGITS_BYTES_MAX: usize = (WHOLE_DIGITS_MAX + SCALE_MAX) as usize / 2;

/// A kind; then of a finite number the scale, and the digits as a two's complement number, little-endian.
impl Form for Numeric {
    fn write(&self, to: &mut Writer<'_>) {
        match self.parts() {
            Some((digits, scale)) => {
                to.byte(0);
                scale.write(to);
                to.bytes(&digits.to_signed_bytes_le());
            }
            None if self.is_nan() => to.byte(1),
            None if self.sign() > 0 => to.byte(2),
            None => to.byte(3),
        }
    }

    fn read(from: &mut Reader<'_>) -> Result<Numeric> {
        Ok(match from.byte()? {
            0 => {
                let (scale, digits) = (i64::read(from)?, from.bytes()?);
                if !(0..=SCALE_MAX).contains(&scale) || digits.len() > DIGITS_BYTES_MAX {
                    return Err(broken("a number has too many digits"));
                }
                Numeric::new(BigInt::from_signed_bytes_le(digits), scale)
            }
            1 => Numeric::NaN,
            2 => Numeric::Infinity,
            3 => Numeric::NegativeInfinity,
            tag => return Err(unknown_tag("kind of number", tag)),
        })
    }
}

impl Form for Arc<Array> {
    fn write(&self, to: &mut Writer<'_>) {
        to.nested(|to| to.shared(self));
    }

    fn read(from: &mut Reader<'_>) -> Result<Arc<Array>> {
        from.nested(Reader::shared)
    }
}

impl Form for Array {
    fn write(&self, to: &mut Writer<'_>) {
        self.dimensions.write(to);
        self.values.write(to);
    }

    fn read(from: &mut Reader<'_>) -> Result<Array> {
        let array = Array { dimensions: Form::read(from)?, values: Form::read(from)? };
        if array.is_consistent() { Ok(array) } else { Err(broken("an array has other dimensions than values")) }
    }
}

impl Form for Arc<[Value]> {
    fn write(&self, to: &mut Writer<'_>) {
        to.nested(|to| {
            to.number(self.len() as u64);
            self.iter().for_each(|value| value.write(to));
        });
    }

    fn read(from: &mut Reader<'_>) -> Result<Arc<[Value]>> {
        from.nested(|from| Vec::<Value>::read(from).map(Arc::from))
    }
}
