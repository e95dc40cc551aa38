//! The form of single values and of their types.

use super::{
    form::{Form, choice, record},
    reader::{Reader, broken, unknown_tag},
    writer::Writer,
};
use crate::{
    base::{
        numeric::{Numeric, SCALE_MAX, WHOLE_DIGITS_MAX},
        types::{DataType, RowField, TypeKind},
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

choice!(TypeKind, "type":
    0 Unknown,
    1 Void,
    2 Record,
    3 Bool,
    4 Int2,
    5 Int4,
    6 Int8,
    7 Float4,
    8 Float8,
    9 Numeric,
    10 Text,
    11 Varchar,
    12 Bpchar,
    13 Char,
    14 Name,
    15 Bytea,
    16 Date,
    17 Time,
    18 Timetz,
    19 Timestamp,
    20 Timestamptz,
    21 Interval,
    22 Uuid,
    23 Json,
    24 Jsonb,
    25 Oid,
    26 Regclass,
    27 Regtype,
    28 Regproc,
    29 Regnamespace,
    30 Regrole,
    31 Regprocedure,
    32 Regoper,
    33 Regoperator,
    34 Regcollation,
    35 Regconfig,
    36 Xid,
    37 Cid,
    38 Tid,
    39 PgLsn,
    40 Aclitem,
    41 PgNodeTree,
    42 Refcursor,
    43 Jsonpath,
    44 Inet,
    45 Cidr,
    46 Macaddr,
    47 Macaddr8,
    48 Bit,
    49 Varbit,
    50 Cstring,
    51 Trigger,
    52 EventTrigger,
    53 Internal,
    54 Any,
    55 AnyElement,
    56 AnyArray,
    57 AnyNonArray,
    58 AnyEnum,
    59 AnyCompatible,
    60 AnyCompatibleArray,
    61 Enum(oid),
    62 Composite(oid),
    63 Citext,
    64 Tsvector,
    65 Tsquery,
    66 Regdictionary,
    90 UnicodeCitext,
);

record!(RowField { name, data_type, domain, dropped });

/// Stands for the modifier of an anonymous row whose fields follow. The number of its shape means nothing on another node.
const FIELDS_FOLLOW: i32 = 0;

impl Form for DataType {
    fn write(&self, to: &mut Writer<'_>) {
        self.kind.write(to);
        self.array.write(to);
        to.needs().catalog |= self.kind.user_oid().is_some() || self.kind.is_object_name();
        if self.kind != TypeKind::Record {
            return self.modifier.write(to);
        }
        match self.shape().filter(|fields| !RowField::are_implied(fields)) {
            Some(fields) => {
                FIELDS_FOLLOW.write(to);
                to.nested(|to| fields.to_vec().write(to));
            }
            None => (-1_i32).write(to),
        }
    }

    fn read(from: &mut Reader<'_>) -> Result<DataType> {
        let plain = DataType { kind: Form::read(from)?, array: Form::read(from)?, modifier: Form::read(from)? };
        match (plain.kind, plain.modifier) {
            (TypeKind::Record, FIELDS_FOLLOW) => {
                Ok(DataType { array: plain.array, ..DataType::record(from.nested(Vec::<RowField>::read)?) })
            }
            (TypeKind::Record, _) => Ok(plain.with_modifier(-1)),
            _ => Ok(plain),
        }
    }
}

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
