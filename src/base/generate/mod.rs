//! Random values for tests, from a seed. Values that sit on edges come often.

mod random;

pub use random::Random;

use super::numeric::{Decimal, Numeric, decimal::power};
use super::text::network::Network;
use super::types::{DataType, KINDS, TypeKind};
use super::value::{Array, Interval, Value};
use bigdecimal::BigDecimal;
use num_bigint::BigInt;
use std::sync::Arc;

/// A small random generator (splitmix64).
pub struct Generator(u64);

impl Generator {
    pub fn new(seed: u64) -> Generator {
        Generator(seed)
    }

    pub fn next(&mut self) -> u64 {
        super::random::splitmix64(&mut self.0)
    }

    /// A number below `end`.
    pub fn below(&mut self, end: usize) -> usize {
        (self.next() % end.max(1) as u64) as usize
    }

    pub fn bytes(&mut self, longest: usize) -> Vec<u8> {
        let length = self.below(longest + 1);
        (0..length).map(|_| [0, 1, 0xff, b'a', self.next() as u8][self.below(5)]).collect()
    }

    fn text(&mut self) -> String {
        const PIECES: [&str; 14] = ["a", "b", "\u{1}", " ", "é", "中", "😀", "\"", "\\", ",", "{", "}", "NULL", "zz"];
        (0..self.below(6)).map(|_| PIECES[self.below(PIECES.len())]).collect()
    }

    fn int(&mut self, edges: &[i64], min: i64, max: i64) -> i64 {
        match self.below(3) {
            0 => edges[self.below(edges.len())],
            1 => self.below(2000) as i64 - 1000,
            _ => (self.next() as i64).clamp(min, max),
        }
        .clamp(min, max)
    }

    fn float(&mut self) -> f64 {
        const EDGES: [f64; 9] = [0.0, -0.0, 1.5, -1.5, f64::NAN, f64::INFINITY, f64::NEG_INFINITY, f64::MAX, 5e-324];
        if self.below(2) == 0 { EDGES[self.below(EDGES.len())] } else { f64::from_bits(self.next()) }
    }

    fn numeric(&mut self) -> Numeric {
        match self.below(12) {
            0 => Numeric::NaN,
            1 => Numeric::Infinity,
            2 => Numeric::NegativeInfinity,
            3 => Numeric::Finite(BigDecimal::from_bigint(BigInt::from(0), self.below(4) as i64)),
            4..=6 => {
                let digits = BigInt::from(self.below(300) as i64 - 150);
                Numeric::Finite(BigDecimal::from_bigint(digits, self.below(5) as i64))
            }
            _ => {
                let digits = BigInt::from_signed_bytes_be(&self.bytes(20));
                Numeric::Finite(BigDecimal::from_bigint(digits, self.below(40) as i64))
            }
        }
    }

    fn interval(&mut self) -> Interval {
        const EDGES: [i64; 5] = [0, 1, -1, i64::MIN, i64::MAX];
        let (low, high) = (i64::from(i32::MIN), i64::from(i32::MAX));
        Interval {
            months: self.int(&EDGES, low, high) as i32,
            days: self.int(&EDGES, low, high) as i32,
            // PostgreSQL shows the least i64 as a time that it does not read.
            micros: self.int(&EDGES, -i64::MAX, i64::MAX),
        }
    }

    /// A value of a type that tables can have; not NULL.
    pub fn value(&mut self, data_type: DataType) -> Value {
        const DAY: i64 = 86_400_000_000;
        const EDGES: [i64; 8] = [0, 1, -1, i64::MIN, i64::MAX, 127, 128, -129];
        if data_type.array {
            return self.array(data_type);
        }
        match data_type.kind {
            TypeKind::Bool => Value::Bool(self.below(2) == 0),
            TypeKind::Int2 => Value::Int2(self.int(&EDGES, i16::MIN.into(), i16::MAX.into()) as i16),
            TypeKind::Int4 => Value::Int4(self.int(&EDGES, i32::MIN.into(), i32::MAX.into()) as i32),
            TypeKind::Int8 => Value::Int8(self.int(&EDGES, i64::MIN, i64::MAX)),
            TypeKind::Float4 => Value::Float4(self.float() as f32),
            TypeKind::Float8 => Value::Float8(self.float()),
            TypeKind::Numeric => Value::Numeric(self.numeric()),
            TypeKind::Bytea => Value::bytea(self.bytes(9)),
            TypeKind::Date => {
                Value::Date(self.int(&[0, -1, -2_451_545, 2_145_031_948], -2_451_545, 2_145_031_948) as i32)
            }
            TypeKind::Time => Value::Time(self.int(&[0, DAY, DAY - 1], 0, DAY)),
            TypeKind::Timetz => {
                Value::Timetz(self.int(&[0, DAY, DAY - 1], 0, DAY), self.int(&[0, -3600, 57599], -57599, 57599) as i32)
            }
            TypeKind::Timestamp => Value::Timestamp(self.micros()),
            TypeKind::Timestamptz => Value::Timestamptz(self.micros()),
            TypeKind::Interval => Value::Interval(self.interval()),
            TypeKind::Uuid => Value::Uuid(std::array::from_fn(|_| self.next() as u8)),
            TypeKind::Json | TypeKind::Jsonb => Value::text(format!("{{\"a\": {}}}", self.below(100))),
            TypeKind::Char => Value::text("x"),
            TypeKind::Inet | TypeKind::Cidr => {
                let (high, low) = (u128::from(self.next()), u128::from(self.next()));
                let address = match self.below(2) {
                    0 => Network { is_v6: false, address: low >> 32, bits: self.below(33) as u8 },
                    _ => Network {
                        is_v6: true,
                        address: (high << 64 | low) >> self.below(128),
                        bits: self.below(129) as u8,
                    },
                };
                if data_type.kind == TypeKind::Cidr { address.network().value() } else { address.value() }
            }
            TypeKind::Macaddr | TypeKind::Tid => Value::bytea(&self.next().to_be_bytes()[..6]),
            TypeKind::Macaddr8 | TypeKind::PgLsn => Value::bytea(self.next().to_be_bytes()),
            TypeKind::Bit | TypeKind::Varbit => {
                Value::bytea(self.bytes(20).iter().map(|byte| b'0' + byte % 2).collect::<Vec<u8>>())
            }
            TypeKind::Tsvector | TypeKind::Tsquery => {
                let texts = match data_type.kind {
                    TypeKind::Tsvector => ["", "a", "'it''s':1A,7 é:16383", "b:2 ab"],
                    _ => ["", "a", "!'it''s':*AB & é", "(a | b) <2> c"],
                };
                super::text::parse(texts[self.below(texts.len())], data_type).unwrap()
            }
            kind if kind.is_oid() => Value::Oid(self.next() as u32),
            _ => Value::text(self.text()),
        }
    }

    fn micros(&mut self) -> i64 {
        const START: i64 = -211_813_488_000_000_000;
        const END: i64 = 9_223_371_331_200_000_000;
        self.int(&[0, -1, i64::MIN, i64::MAX, START, END - 1], i64::MIN, i64::MAX).clamp(START, END - 1)
    }

    fn array(&mut self, data_type: DataType) -> Value {
        let shape: Vec<(u32, i32)> =
            (0..self.below(3)).map(|_| (1 + self.below(3) as u32, self.below(3) as i32)).collect();
        let count = if shape.is_empty() { 0 } else { shape.iter().map(|(length, _)| *length).product() };
        let element = data_type.element();
        let values = (0..count).map(|_| if self.below(5) == 0 { Value::Null } else { self.value(element) }).collect();
        Value::Array(Arc::new(Array { dimensions: shape, values }))
    }
}

/// Types that columns can have, and arrays of them.
pub fn column_types() -> Vec<DataType> {
    let kinds = KINDS.iter().filter(|kind| !kind.is_pseudo() && kind.array_oid() != 0);
    kinds.flat_map(|kind| [DataType::of(*kind), DataType::array_of(*kind)]).collect()
}

/// Mostly short, else of any length, at the limits of 64 and 128 bits, or ending in zeros or a half.
pub fn any_decimal(random: &mut Generator) -> Decimal {
    let bits = (i128::from(random.next() as i64) << 64) | i128::from(random.next());
    let near = random.below(3) as i128;
    let digits = match random.below(12) {
        0 => [i128::MAX - near, i128::MIN + near][random.below(2)],
        1 => [i128::from(i64::MAX), i128::from(i64::MIN)][random.below(2)] + near - 1,
        2 => power(random.below(39) as u8) + near - 1,
        3 => power(random.below(37) as u8) * [5, -5, 15][random.below(3)],
        4 => near - 1,
        5 | 6 => bits >> random.below(128),
        _ => bits % 1_000_000,
    };
    let scales = if random.below(4) == 0 { 39 } else { 5 };
    Decimal { digits, scale: random.below(scales) as u8 }
}
