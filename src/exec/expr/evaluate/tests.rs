//! The loops over vectors against a plain interpreter that computes one row at a time from single values.

use super::{Operand, cast, evaluate, kernel, narrow, predicate};
use crate::{
    base::{
        batch::{Batch, Column},
        datetime::{MICROS_PER_DAY, Zone},
        generate::{Generator, any_decimal},
        numeric::Numeric,
        types::{DataType, TypeKind as K},
        value::{Interval, Value},
    },
    error::Result,
    sql::expr::{
        Comparison, Context, Expr,
        cast::cast_context,
        convert::convert,
        function::Function as F,
        functions::{self, Call, Scratch},
        registry::{self, Entry, Kind, numbered},
        resolve::{Signature, Slot},
        testing,
    },
};
use std::{borrow::Cow, sync::Arc};

const KINDS: [K; 12] = [
    K::Bool,
    K::Int2,
    K::Int4,
    K::Int8,
    K::Float8,
    K::Numeric,
    K::Numeric,
    K::Text,
    K::Bpchar,
    K::Date,
    K::Timestamp,
    K::Timestamptz,
];

/// Their scalar kernels take long for extreme values of NUMERIC, which their vector kernels do not take.
const SLOW_ON_NUMERIC: [&str; 3] = ["SquareRoot", "Exponential", "NaturalLogarithm"];

const COMPARISONS: [Comparison; 8] = [
    Comparison::Equal,
    Comparison::NotEqual,
    Comparison::Less,
    Comparison::LessOrEqual,
    Comparison::Greater,
    Comparison::GreaterOrEqual,
    Comparison::DistinctFrom,
    Comparison::NotDistinctFrom,
];

const FIELDS: [&str; 12] =
    ["year", "MONTH", "quarter", "week", "day", "hour", "second", "epoch", "dow", "julian", "timezone", "never"];

const BOOL: DataType = DataType::of(K::Bool);

/// The value of an expression for one row, without any vector.
fn interpret(expr: &Expr, row: &[Value], context: &Context) -> Result<Value> {
    let of = |expr: &Expr| interpret(expr, row, context);
    let compare = |operator: Comparison, a: &Value, b: &Value, data_type: DataType| {
        let is_null_safe = matches!(operator, Comparison::DistinctFrom | Comparison::NotDistinctFrom);
        let is_known = is_null_safe || !(a.is_null() || b.is_null());
        if is_known { Value::Bool(operator.holds(a.compare_as(b, data_type))) } else { Value::Null }
    };
    Ok(match expr {
        Expr::Column { position, .. } => row[*position].clone(),
        Expr::Literal { value, .. } => value.clone(),
        Expr::And(list) => junction(list.iter().map(of), false)?,
        Expr::Or(list) => junction(list.iter().map(of), true)?,
        Expr::Not(operand) => negated(of(operand)?, true),
        Expr::IsNull { operand, negated } => Value::Bool(of(operand)?.is_null() != *negated),
        Expr::Compare { operator, left, right } => compare(*operator, &of(left)?, &of(right)?, left.data_type()),
        Expr::InList { operand, list, negated: not } => {
            let (value, data_type) = (of(operand)?, operand.data_type());
            let equal = |member: &Expr| of(member).map(|member| compare(Comparison::Equal, &value, &member, data_type));
            negated(junction(list.iter().map(equal), true)?, *not)
        }
        Expr::Case { branches, otherwise, .. } => {
            for (condition, result) in branches {
                if matches!(of(condition)?, Value::Bool(true)) {
                    return of(result);
                }
            }
            otherwise.as_deref().map_or(Ok(Value::Null), of)?
        }
        Expr::Coalesce { operands, .. } => {
            operands.iter().map(of).find(|value| !matches!(value, Ok(Value::Null))).unwrap_or(Ok(Value::Null))?
        }
        Expr::Cast { operand, to, explicit } => convert(&of(operand)?, operand.data_type(), *to, *explicit, context)?,
        Expr::Call { function, arguments, data_type } => {
            let values = arguments.iter().map(of).collect::<Result<Vec<_>>>()?;
            let types: Vec<DataType> = arguments.iter().map(Expr::data_type).collect();
            let scratch = Scratch::default();
            let call = Call { function: *function, types: &types, result: *data_type, context, scratch: &scratch };
            if values.iter().any(Value::is_null) { Value::Null } else { functions::call(&call, &values)? }
        }
        other => panic!("{other:?} is not generated"),
    })
}

fn junction(operands: impl Iterator<Item = Result<Value>>, decisive: bool) -> Result<Value> {
    let mut result = Value::Bool(!decisive);
    for operand in operands {
        match operand? {
            Value::Bool(truth) if truth == decisive => return Ok(Value::Bool(decisive)),
            Value::Null => result = Value::Null,
            _ => {}
        }
    }
    Ok(result)
}

fn negated(value: Value, negated: bool) -> Value {
    if let Value::Bool(truth) = value { Value::Bool(truth != negated) } else { value }
}

/// The signatures of all entries that have a vector kernel.
fn vectorized() -> impl Iterator<Item = Signature<F>> {
    let single = registry::entries().map(|entry| entry.signature(F::Registered(entry)));
    let all = numbered(Kind::Scalar).chain(numbered(Kind::Operator)).copied().chain(single);
    all.filter(|signature| signature.function.implementation().vector.is_some())
}

fn name_of(function: F) -> &'static str {
    function.implementation().signature.name
}

/// Those of a batch. Only some kernels take jsonb, so it is not among [`KINDS`].
fn column_kinds() -> impl Iterator<Item = K> {
    KINDS.into_iter().chain(KINDS).chain([K::Jsonb])
}

/// Makes expressions and rows.
struct Maker {
    random: Generator,
    calls: Vec<(F, Vec<DataType>, DataType)>,
    /// One value in so many is extreme. A kernel gives up on some of those, so most batches must have none.
    extreme: usize,
    /// The scale of all ordinary numbers of a column, if they have one.
    scale: Option<i64>,
}

impl Maker {
    fn new(seed: u64) -> Maker {
        let exact = |slot: &Slot| match slot {
            Slot::Exact(data_type) if !data_type.array => Some(*data_type),
            _ => None,
        };
        let is_made =
            |data_type: &DataType| KINDS.contains(&data_type.kind) || matches!(data_type.kind, K::Interval | K::Jsonb);
        let mut calls = Vec::new();
        for signature in vectorized().chain(F::Concatenate.overloads()) {
            let arguments: Option<Vec<DataType>> = signature.arguments.iter().map(exact).collect();
            let (Some(arguments), Some(result)) = (arguments, exact(&signature.result)) else { continue };
            let is_slow = result.kind == K::Numeric && SLOW_ON_NUMERIC.contains(&name_of(signature.function));
            if !is_slow && arguments.iter().all(is_made) {
                let counts = arguments.len() - signature.optional..=arguments.len();
                calls.extend(counts.map(|count| (signature.function, arguments[..count].to_vec(), result)));
            }
        }
        Maker { random: Generator::new(seed), calls, extreme: usize::MAX, scale: None }
    }

    fn one_of<T: Clone>(&mut self, choices: &[T]) -> T {
        choices[self.random.below(choices.len())].clone()
    }

    fn value(&mut self, kind: K) -> Value {
        if kind == K::Jsonb {
            return Value::text(self.one_of(&[
                "1",
                "[]",
                "[1, 2]",
                "[2]",
                "{}",
                r#"{"a": 1}"#,
                r#"{"a": 1, "b": [2]}"#,
            ]));
        }
        if self.random.below(self.extreme) == 0 {
            return match (kind, self.random.below(4)) {
                (K::Numeric, 1..) => Value::Numeric(any_decimal(&mut self.random).to_numeric()),
                _ => self.random.value(DataType::of(kind)),
            };
        }
        let small = self.random.below(14) as i64 - 4;
        let micros = small * 47 * MICROS_PER_DAY + self.one_of(&[0_i64, 0, 1, 45_296_789_000]);
        match kind {
            K::Bool => Value::Bool(small > 2),
            K::Int2 => Value::Int2(small as i16),
            K::Int4 => Value::Int4(small as i32),
            K::Int8 => Value::Int8(small),
            K::Float8 => Value::Float8(small as f64 / 2.0),
            K::Numeric => {
                let digits = small * self.one_of(&[1_i64, 1, 5, 10, 100, 999_999_937]);
                Value::Numeric(Numeric::new(digits.into(), self.scale.unwrap_or(self.random.below(4) as i64)))
            }
            K::Date => Value::Date(small as i32 * 47),
            K::Timestamp => Value::Timestamp(micros),
            K::Timestamptz => Value::Timestamptz(micros),
            K::Interval => {
                Value::Interval(Interval { months: small as i32 % 3, days: small as i32 / 2, micros: small % 2 })
            }
            _ => {
                let pieces = ["a", "b", "ab", "B", " ", "%", "%", "_", "é", "a piece of more than thirty-two bytes"];
                Value::text((0..self.random.below(5)).map(|_| self.one_of(&pieces)).collect::<String>())
            }
        }
    }

    fn batch(&mut self, rows: usize) -> Batch {
        let mut columns = Vec::new();
        for kind in column_kinds() {
            let (mut column, has_nulls) = (Column::new(DataType::of(kind)), self.random.below(2) == 0);
            self.scale = self.one_of(&[None, Some(0), Some(2), Some(3)]);
            for _ in 0..rows {
                column.push(if has_nulls && self.random.below(5) == 0 { Value::Null } else { self.value(kind) });
            }
            columns.push(column);
        }
        Batch::from_columns(columns)
    }

    fn literal(&mut self, kind: K) -> Expr {
        Expr::Literal { value: self.value(kind), data_type: DataType::of(kind) }
    }

    fn leaf(&mut self, kind: K) -> Expr {
        let positions: Vec<usize> =
            column_kinds().enumerate().filter(|(_, it)| *it == kind).map(|(at, _)| at).collect();
        if positions.is_empty() || self.random.below(4) == 0 {
            return self.literal(kind);
        }
        Expr::Column { position: self.one_of(&positions), data_type: DataType::of(kind) }
    }

    fn expression(&mut self, kind: K, depth: usize) -> Expr {
        let Some(depth) = depth.checked_sub(1) else { return self.leaf(kind) };
        let data_type = DataType::of(kind);
        match self.random.below(10) {
            0 => self.leaf(kind),
            1 => {
                let branches =
                    (0..2).map(|_| (self.expression(K::Bool, depth), self.expression(kind, depth))).collect();
                let otherwise = (self.random.below(3) > 0).then(|| Box::new(self.expression(kind, depth)));
                Expr::Case { branches, otherwise, data_type }
            }
            2 => Expr::Coalesce { operands: (0..2).map(|_| self.expression(kind, depth)).collect(), data_type },
            3..9 if kind == K::Bool => self.condition(depth),
            3 | 4 => self.cast(kind, depth),
            _ => self.call(kind, depth),
        }
    }

    fn cast(&mut self, kind: K, depth: usize) -> Expr {
        let to = match (kind, self.random.below(3)) {
            (K::Numeric, 1..) => DataType::numeric(self.one_of(&[3, 12, 38, 50]), self.one_of(&[-1, 0, 1, 2, 20])),
            (K::Text, 0) => DataType::with_length(K::Varchar, self.one_of(&[3, 200])),
            _ => DataType::of(kind),
        };
        // Text is read as a time by the clock, and by the same code for every row.
        let is_source =
            |from: &K| cast_context(DataType::of(*from), to).is_some() && (kind.is_textual() || !from.is_textual());
        let sources: Vec<K> = KINDS.into_iter().filter(is_source).collect();
        if sources.is_empty() {
            return self.leaf(kind);
        }
        let from = self.one_of(&sources);
        Expr::Cast { operand: Box::new(self.expression(from, depth)), to, explicit: true }
    }

    fn condition(&mut self, depth: usize) -> Expr {
        let (kind, negated) = (self.one_of(&KINDS), self.random.below(2) == 0);
        let operator = self.one_of(&COMPARISONS);
        match self.random.below(11) {
            0 | 1 => Expr::And((0..3).map(|_| self.expression(K::Bool, depth)).collect()),
            2 | 3 => Expr::Or((0..3).map(|_| self.expression(K::Bool, depth)).collect()),
            4 => Expr::Not(Box::new(self.expression(K::Bool, depth))),
            5 => Expr::IsNull { operand: Box::new(self.expression(kind, depth)), negated },
            6 => {
                let mut list: Vec<Expr> = (0..self.one_of(&[1, 3, 12])).map(|_| self.literal(kind)).collect();
                if self.random.below(4) == 0 {
                    list.push(Expr::Literal { value: Value::Null, data_type: DataType::of(kind) });
                }
                Expr::InList { operand: Box::new(self.expression(kind, depth)), list, negated }
            }
            // The interpreter cannot compare dates beyond the range of timestamps.
            7 if self.extreme == usize::MAX => {
                let kind = self.one_of(&[K::Timestamp, K::Timestamp, K::Timestamptz]);
                let date =
                    Expr::Cast { operand: Box::new(self.leaf(K::Date)), to: DataType::of(kind), explicit: false };
                let other = if negated { self.literal(kind) } else { self.leaf(kind) };
                Expr::Compare { operator, left: Box::new(date), right: Box::new(other) }
            }
            _ => {
                let left = Box::new(self.expression(kind, depth));
                Expr::Compare { operator, left, right: Box::new(self.expression(kind, depth)) }
            }
        }
    }

    fn call(&mut self, kind: K, depth: usize) -> Expr {
        let fitting: Vec<usize> = (0..self.calls.len()).filter(|at| self.calls[*at].2.kind == kind).collect();
        if fitting.is_empty() {
            return self.leaf(kind);
        }
        let chosen = self.one_of(&fitting);
        self.call_of(self.calls[chosen].clone(), depth)
    }

    fn call_of(&mut self, (function, types, data_type): (F, Vec<DataType>, DataType), depth: usize) -> Expr {
        let argument = |(position, argument): (usize, &DataType)| match (name_of(function), position) {
            ("Extract" | "DatePart" | "DateTrunc", 0) => {
                Expr::Literal { value: Value::text(self.one_of(&FIELDS)), data_type: *argument }
            }
            (_, 1..) if self.random.below(2) == 0 => self.literal(argument.kind),
            _ => self.expression(argument.kind, depth),
        };
        Expr::Call { function, arguments: types.iter().enumerate().map(argument).collect(), data_type }
    }
}

/// What differs between the evaluation of a batch and that of its rows.
fn difference(expr: &Expr, batch: &Batch, expected: &[Result<Value>], context: &Context) -> Option<String> {
    let good: Vec<u32> = (0..batch.rows as u32).filter(|row| expected[*row as usize].is_ok()).collect();
    if good.len() < batch.rows && evaluate(expr, batch, context).is_ok() {
        return Some("a row fails alone, but not in its batch".to_owned());
    }
    if good.is_empty() {
        return None;
    }
    let (part, wanted) = (batch.take(&good), expected.iter().flatten().collect::<Vec<&Value>>());
    let found = evaluate(expr, &part, context).map(|column| column.values().collect::<Vec<Value>>());
    // The debug form tells 1.0 from 1.00, and 0 from -0.
    if format!("{found:?}") != format!("Ok({wanted:?})") {
        return Some(format!("found {found:?}\nwanted {wanted:?}"));
    }
    if expr.data_type() != BOOL {
        return None;
    }
    let mask: Vec<bool> = wanted.iter().map(|value| matches!(value, Value::Bool(true))).collect();
    if predicate(expr, &part, context).ok().as_ref() != Some(&mask) {
        return Some("the mask differs".to_owned());
    }
    // The rows that fail are in the batch, but not selected.
    [1, 3].into_iter().find_map(|step: usize| {
        let mut rows: Vec<u32> = good.iter().copied().step_by(step).collect();
        let kept = good.iter().zip(&mask).step_by(step).filter(|(_, kept)| **kept).map(|(row, _)| *row);
        let is_same = narrow(expr, batch, &mut rows, context).is_ok() && kept.eq(rows);
        (!is_same).then(|| "the selection differs".to_owned())
    })
}

#[test]
fn vectors_give_what_single_rows_give() {
    let mut context = Context::default();
    let mut session = (*context.session).clone();
    session.style.zone = Zone::named("America/New_York").unwrap();
    context.session = Arc::new(session);
    for seed in 0..6 {
        let mut maker = Maker::new(seed);
        for _ in 0..40 {
            maker.extreme = maker.one_of(&[usize::MAX, usize::MAX, 40, 3]);
            let rows = maker.one_of(&[1, 9, 9, 20, 70]);
            let batch = maker.batch(rows);
            let rows: Vec<Vec<Value>> = (0..rows).map(|row| batch.row(row)).collect();
            for round in 0..40 {
                let kind = if round % 5 == 0 { K::Bool } else { maker.one_of(&KINDS) };
                let expr = maker.expression(kind, 1 + round % 3);
                let expected: Vec<Result<Value>> = rows.iter().map(|row| interpret(&expr, row, &context)).collect();
                if let Some(difference) = difference(&expr, &batch, &expected, &context) {
                    panic!("seed {seed}: {expr:?}\n{difference}");
                }
            }
        }
    }
}

/// Whether a call's vector kernel gives what its scalar kernel gives; `None` if it gives up. The arguments are leaves.
fn kernels_agree(call: &Expr, batch: &Batch, context: &Context) -> Option<bool> {
    let Expr::Call { function, arguments, data_type } = call else { panic!("{call:?} is no call") };
    let operand = |argument: &Expr| match argument {
        Expr::Column { position, .. } => Operand::Column(Cow::Borrowed(&batch.columns[*position])),
        literal => Operand::Constant(interpret(literal, &[], context).unwrap()),
    };
    let operands: Vec<Operand> = arguments.iter().map(operand).collect();
    let types: Vec<DataType> = arguments.iter().map(Expr::data_type).collect();
    let column = kernel::run(*function, &operands, &types, *data_type, batch.rows, context.zone())?;
    let scalar = |row: usize| interpret(call, &batch.row(row), context);
    Some((0..batch.rows).all(|row| format!("{:?}", scalar(row)) == format!("Ok({:?})", column.value(row))))
}

#[test]
fn every_vector_kernel_agrees_with_its_scalar_kernel() {
    let (mut maker, context) = (Maker::new(1), Context::default());
    let mut unproven: Vec<F> = vectorized().map(|signature| signature.function).collect();
    assert!(vectorized().all(|signature| signature.strict), "the evaluator ignores the kernels of other functions");
    for _ in 0..300 {
        maker.extreme = maker.one_of(&[usize::MAX, usize::MAX, 4]);
        let batch = maker.batch(3);
        for signature in maker.calls.clone() {
            let function = signature.0;
            let call = maker.call_of(signature, 0);
            if let Some(agree) = kernels_agree(&call, &batch, &context) {
                assert!(agree, "{call:?} over {batch:?}");
                unproven.retain(|other| *other != function);
            }
        }
    }
    assert!(unproven.is_empty(), "these kernels gave up on every batch: {unproven:?}");
}

#[test]
fn the_comparison_notices_a_wrong_vector_kernel() {
    static WRONG: Entry = registry::internal("identity", |_, arguments| Ok(arguments[0].clone()))
        .vectorized(|call| kernel::map_integers(call, i64::checked_abs));
    let (data_type, context) = (DataType::of(K::Int4), Context::default());
    let arguments = vec![Expr::Column { position: 0, data_type }];
    let call = Expr::Call { function: F::of(&WRONG), arguments, data_type };
    let batch = |number: i32| Batch::from_columns(vec![Column::constant(data_type, &Value::Int4(number), 2)]);
    assert_eq!([1, -1, i32::MIN].map(|it| kernels_agree(&call, &batch(it), &context)), [Some(true), Some(false), None]);
    assert_eq!(evaluate(&call, &batch(-1), &context).unwrap().value(0), Value::Int4(1), "the evaluator uses it");
}

#[test]
fn the_comparison_notices_a_display_scale() {
    let number = |digits: i64, scale: i64| Value::Numeric(Numeric::new(digits.into(), scale));
    let data_type = DataType::of(K::Numeric);
    let batch = Batch::from_columns(vec![Column::constant(data_type, &number(10, 1), 1)]);
    let (expr, context) = (Expr::Column { position: 0, data_type }, Context::default());
    assert!(difference(&expr, &batch, &[Ok(number(10, 1))], &context).is_none());
    assert!(difference(&expr, &batch, &[Ok(number(100, 2))], &context).is_some());
}

/// A kernel that gave up on everything would pass the comparison.
#[test]
fn common_calls_and_casts_have_kernels() {
    let context = Context::default();
    for text in [
        "numeric '1.50' * numeric '0.05'",
        "numeric '1.50' / numeric '7'",
        "round(numeric '1.55', int4 '1')",
        "int2 '1' + int4 '2'",
        "float8 '1' / float8 '3'",
        "date '2020-01-31' + interval '1 month'",
        "date_trunc(text 'month', timestamptz '2020-01-31')",
        "date_part(text 'year', date '2020-01-31')",
        "substr(text 'abc', int4 '1', int4 '2')",
        "text 'abc' ~~ text '%b%'",
        "int4 '1'::numeric(5,2)",
        "numeric '1.5'::float8",
        "float4 '1.5'::float8",
        "date '2020-01-31'::timestamptz",
    ] {
        let expr = testing::parse(text).unwrap();
        let arguments = expr.children();
        let types: Vec<DataType> = arguments.iter().map(|argument| argument.data_type()).collect();
        let values = arguments.iter().map(|argument| interpret(argument, &[], &context).unwrap());
        let mut operands: Vec<Operand> = values.map(Operand::Constant).collect();
        let at = usize::from(text.starts_with("date_"));
        let column = Column::constant(types[at], &operands[at].value(0), 2);
        let has_kernel = match expr {
            Expr::Call { function, data_type, .. } => {
                operands[at] = Operand::owned(column.data, None);
                kernel::run(function, &operands, &types, data_type, 2, context.zone()).is_some()
            }
            _ => cast::typed(&column, types[0], expr.data_type(), &context).is_some(),
        };
        assert!(has_kernel, "{text}");
    }
}
