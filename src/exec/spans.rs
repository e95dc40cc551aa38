//! Evaluates the bounds of a scan into spans of encoded keys, for partition pruning and for the scan itself.
//!
//! Bounds that no value can fulfil (a comparison with NULL, a number that the column's type cannot hold) give no span.

use super::{
    expr::{self, Context, Expr},
    plan::{Bound as PlanBound, expressions::change},
};
use crate::{
    base::{
        fiber,
        ids::IndexId,
        key,
        sqlstate::SqlState,
        types::{DataType, TypeKind},
        value::Value,
    },
    catalog::Table,
    error::{Error, Result},
};
use std::{borrow::Cow, ops::Bound};

/// A range of user keys.
pub type Range = (Bound<Vec<u8>>, Bound<Vec<u8>>);

/// The first byte of an encoded value that is not NULL; `key::encode_value` writes it.
pub const PRESENT: u8 = 0x01;
/// About what a range of short keys takes.
const RANGE_BYTES: usize = 128;
/// Room for most encoded values.
const VALUE_BYTES_USUAL: usize = 16;

/// A column of the index that is scanned.
#[derive(Clone, Debug)]
pub struct KeyColumn {
    pub data_type: DataType,
    pub descending: bool,
    nulls_first: bool,
    /// NULL is looked for, as by `IS NULL`.
    finds_null: bool,
}

impl KeyColumn {
    /// The same column, to which [`KeyColumn::push`] appends NULL too.
    pub fn finding_null(self) -> KeyColumn {
        KeyColumn { finds_null: true, ..self }
    }

    /// Appends a value to a key; false if no key equals it.
    #[inline]
    pub fn push(&self, value: &Value, encoded: &mut Vec<u8>) -> bool {
        let is_possible = self.outside(value).is_none();
        if is_possible {
            key::encode_value(value, self.data_type, self.descending, self.nulls_first, encoded);
        }
        is_possible
    }

    /// Where a value lies that no value of the column equals.
    #[inline]
    fn outside(&self, value: &Value) -> Option<Encoded> {
        if value.is_null() {
            return (!self.finds_null).then_some(Encoded::Null);
        }
        let number = value.as_integer()?;
        (!fits(number, self.data_type)).then_some(if number > 0 { Encoded::AboveAll } else { Encoded::BelowAll })
    }
}

/// Whether a column of this type can hold an integer.
#[inline]
pub(crate) fn fits(number: i64, data_type: DataType) -> bool {
    match data_type.kind {
        TypeKind::Int2 => i16::try_from(number).is_ok(),
        TypeKind::Int4 => i32::try_from(number).is_ok(),
        _ => true,
    }
}

/// The encoded values that a key begins with, and what is known of the column behind them.
pub struct Span {
    pub equal: Vec<u8>,
    /// Start and end of the next column's bytes.
    next: Option<(Bound<Vec<u8>>, Bound<Vec<u8>>)>,
    /// Where it starts, if an earlier span has its first keys.
    floor: Option<Vec<u8>>,
}

impl Span {
    /// The keys of the span behind a prefix.
    pub fn range(&self, prefix: &[u8]) -> Range {
        let (low, high) = self.whole_range(prefix);
        (self.floor.as_ref().map_or(low, |floor| Bound::Included([prefix, &floor[..]].concat())), high)
    }

    fn whole_range(&self, prefix: &[u8]) -> Range {
        let with = |next: &[u8]| [prefix, &self.equal, next].concat();
        let end = |next: &[u8]| key::into_prefix_end(with(next)).map_or(Bound::Unbounded, Bound::Excluded);
        let Some((low, high)) = &self.next else { return (Bound::Included(with(&[])), end(&[])) };
        let low = match low {
            Bound::Included(bytes) => Bound::Included(with(bytes)),
            // Behind every key that has this value in the column.
            Bound::Excluded(bytes) => match key::into_prefix_end(with(bytes)) {
                Some(behind) => Bound::Included(behind),
                None => Bound::Excluded(with(&[])),
            },
            Bound::Unbounded => Bound::Included(with(&[PRESENT])),
        };
        let high = match high {
            Bound::Included(bytes) => end(bytes),
            Bound::Excluded(bytes) => Bound::Excluded(with(bytes)),
            Bound::Unbounded => Bound::Excluded(with(&[PRESENT + 1])),
        };
        (low, high)
    }
}

/// What the expressions of bounds are evaluated with.
#[derive(Clone, Copy)]
struct Scope<'a> {
    context: &'a Context,
    /// That of the enclosing [`PlanBound::ForEach`].
    record: Option<&'a [Value]>,
}

impl Scope<'_> {
    fn value(self, expression: &Expr) -> Result<Value> {
        let Some(record) = self.record else { return expr::constant(expression, self.context) };
        let field = |position: usize| record.get(position).cloned().unwrap_or(Value::Null);
        if let Expr::Column { position, .. } = expression {
            return Ok(field(*position));
        }
        let mut expression = expression.clone();
        change(&mut expression, &mut |part| {
            if let Expr::Column { position, data_type } = *part {
                *part = Expr::Literal { value: field(position), data_type };
            }
        });
        expr::constant(&expression, self.context)
    }
}

/// Whether so many times so many ranges fit into memory (53200): a list may have millions of values.
pub fn check_room(times: usize, count: usize, context: &Context) -> Result<()> {
    if times.saturating_mul(count).saturating_mul(RANGE_BYTES) <= context.memory_bytes_max {
        return Ok(());
    }
    Err(Error::new(SqlState::OUT_OF_MEMORY, "a list has too many values to look for each in an index")
        .with_hint("Join with the rows of unnest(…) instead."))
}

/// All combinations of values that the bounds allow, in key order; `None` if there is none.
pub fn spans(bounds: &[PlanBound], columns: &[KeyColumn], context: &Context) -> Result<Option<Vec<Span>>> {
    spans_in(bounds, columns, Scope { context, record: None })
}

fn spans_in(bounds: &[PlanBound], columns: &[KeyColumn], scope: Scope<'_>) -> Result<Option<Vec<Span>>> {
    if let [prefix @ .., last @ (PlanBound::Any(_) | PlanBound::ForEach { .. })] = bounds {
        let spans = disjoint(spans_of_lists(prefix, last, columns, scope)?);
        return Ok((!spans.is_empty()).then_some(spans));
    }
    let Some(rows) = bounds.iter().zip(columns).find_map(|(bound, column)| key_rows(bound, column)) else {
        return spans_of_row(bounds, columns, &[], scope);
    };
    let Value::Array(rows) = scope.value(rows)? else { return Ok(None) };
    let mut spans = Vec::new();
    for row in &rows.values {
        if let Value::Record(fields) = row {
            spans.extend(spans_of_row(bounds, columns, fields, scope)?.into_iter().flatten());
            check_room(1, spans.len(), scope.context)?;
        }
    }
    spans.sort_unstable_by(|one, other| one.equal.cmp(&other.equal));
    spans.dedup_by(|one, other| one.equal == other.equal);
    Ok((!spans.is_empty()).then_some(spans))
}

/// The spans of each list that the last bound stands for. They may overlap.
fn spans_of_lists(
    prefix: &[PlanBound],
    last: &PlanBound,
    columns: &[KeyColumn],
    scope: Scope<'_>,
) -> Result<Vec<Span>> {
    let mut all = Vec::new();
    let mut add = |list: &[PlanBound], scope: Scope<'_>| {
        let bounds = if prefix.is_empty() { Cow::Borrowed(list) } else { Cow::Owned([prefix, list].concat()) };
        all.extend(fiber::recurse(|| spans_in(&bounds, columns, scope))?.into_iter().flatten());
        check_room(1, all.len(), scope.context)
    };
    match last {
        PlanBound::Any(lists) => lists.iter().try_for_each(|list| add(list, scope))?,
        PlanBound::ForEach { records, bounds } => {
            let Value::Array(records) = scope.value(records)? else { return Ok(Vec::new()) };
            for record in &records.values {
                let fields = match record {
                    Value::Null => continue,
                    Value::Record(fields) => &fields[..],
                    only => std::slice::from_ref(only),
                };
                add(bounds, Scope { record: Some(fields), ..scope })?;
            }
        }
        _ => {}
    }
    Ok(all)
}

/// Sorts spans, and takes from each the keys that an earlier one has. They are not merged, so each keeps its partition key.
fn disjoint(spans: Vec<Span>) -> Vec<Span> {
    let with_ends = |span: Span| {
        fiber::charge(200);
        let (Bound::Included(start), end) = span.range(&[]) else { return None };
        // No key begins with this byte.
        let end = if let Bound::Excluded(end) = end { end } else { vec![u8::MAX] };
        (start < end).then_some((start, end, span))
    };
    let mut spans: Vec<_> = spans.into_iter().filter_map(with_ends).collect();
    spans.sort_unstable_by(|one, other| one.0.cmp(&other.0).then_with(|| other.1.cmp(&one.1)));
    let (mut kept, mut reached) = (Vec::with_capacity(spans.len()), Vec::new());
    for (start, end, mut span) in spans {
        if end > reached {
            let before = std::mem::replace(&mut reached, end);
            if start < before {
                span.floor = Some(before);
            }
            kept.push(span);
        }
    }
    kept
}

/// The array of records of which a bound takes a field: the keys of a lookup by several columns.
fn key_rows<'b>(bound: &'b PlanBound, column: &KeyColumn) -> Option<&'b Expr> {
    let PlanBound::In(list) = bound else { return None };
    let [rows @ Expr::Subplan { data_type, .. }] = list.as_slice() else { return None };
    (data_type.array && data_type.kind == TypeKind::Record && !column.data_type.kind.is_row()).then_some(rows)
}

/// The spans for one of those records, if there are any.
fn spans_of_row(
    bounds: &[PlanBound],
    columns: &[KeyColumn],
    fields: &[Value],
    scope: Scope<'_>,
) -> Result<Option<Vec<Span>>> {
    let (mut spans, mut fields) = (vec![Span { equal: Vec::new(), next: None, floor: None }], fields.iter());
    for (place, (bound, column)) in bounds.iter().zip(columns).enumerate() {
        match bound {
            PlanBound::In(_) if key_rows(bound, column).is_some() => {
                let Some(bytes) = fields.next().and_then(|field| encode_value(field, column).value()) else {
                    return Ok(None);
                };
                spans.iter_mut().for_each(|span| span.equal.extend_from_slice(&bytes));
            }
            PlanBound::Equal(expression) => {
                let Some(bytes) = encode(expression, column, scope)?.value() else { return Ok(None) };
                spans.iter_mut().for_each(|span| span.equal.extend_from_slice(&bytes));
            }
            PlanBound::In(list) => {
                let mut values = Vec::with_capacity(list.len());
                for expression in list {
                    if !expression.data_type().array || column.data_type.array {
                        values.extend(encode(expression, column, scope)?.value());
                    } else if let Value::Array(array) = scope.value(expression)? {
                        values.extend(array.values.iter().filter_map(|value| encode_value(value, column).value()));
                    }
                }
                values.sort_unstable();
                values.dedup();
                check_room(spans.len(), values.len(), scope.context)?;
                let with = |span: &Span, bytes: &Vec<u8>| {
                    fiber::charge(20);
                    Span { equal: [&span.equal[..], bytes].concat(), next: None, floor: None }
                };
                spans = spans.iter().flat_map(|span| values.iter().map(move |bytes| with(span, bytes))).collect();
            }
            PlanBound::Search(_) | PlanBound::Skip { .. } => {
                return Err(Error::internal("a search or a skip scan is no range of keys"));
            }
            PlanBound::Null => {
                let column = column.clone().finding_null();
                for span in &mut spans {
                    column.push(&Value::Null, &mut span.equal);
                }
            }
            PlanBound::Any(_) | PlanBound::ForEach { .. } => {
                return Err(Error::internal("bounds follow a list of alternatives"));
            }
            PlanBound::Range { low, high } => {
                let Some(mut next) = range_of(low, high, column, scope)? else { return Ok(None) };
                refine(&mut next, &bounds[place + 1..], &columns[place + 1..], scope)?;
                if let Some((last, others)) = spans.split_last_mut() {
                    others.iter_mut().for_each(|span| span.next = Some(next.clone()));
                    last.next = Some(next);
                }
                break;
            }
        }
    }
    Ok((!spans.is_empty()).then_some(spans))
}

/// Ranges behind a range come from a comparison of rows. Each continues an inclusive limit of the one before with a value of the
/// next column, which has the same direction.
fn refine((start, end): &mut Range, further: &[PlanBound], columns: &[KeyColumn], scope: Scope<'_>) -> Result<()> {
    for (limit, is_start) in [(start, true), (end, false)] {
        let Bound::Included(bytes) = limit else { continue };
        for (bound, column) in further.iter().zip(columns) {
            let PlanBound::Range { low, high } = bound else { break };
            let Some((value, _)) = (if is_start != column.descending { low } else { high }) else { break };
            let Some(more) = encode(value, column, scope)?.value() else { break };
            bytes.extend(more);
        }
    }
    Ok(())
}

/// One end of a range in the plan.
type Limit = Option<(Expr, bool)>;

fn range_of(low: &Limit, high: &Limit, column: &KeyColumn, scope: Scope<'_>) -> Result<Option<Range>> {
    let bound = |limit: &Limit, upper: bool| -> Result<Option<Bound<Vec<u8>>>> {
        let Some((expression, inclusive)) = limit else { return Ok(Some(Bound::Unbounded)) };
        Ok(match (encode(expression, column, scope)?, upper) {
            (Encoded::Value(bytes), _) if *inclusive => Some(Bound::Included(bytes)),
            (Encoded::Value(bytes), _) => Some(Bound::Excluded(bytes)),
            (Encoded::AboveAll, true) | (Encoded::BelowAll, false) => Some(Bound::Unbounded),
            (Encoded::Null | Encoded::AboveAll | Encoded::BelowAll, _) => None,
        })
    };
    let (Some(low), Some(high)) = (bound(low, false)?, bound(high, true)?) else { return Ok(None) };
    Ok(Some(if column.descending { (high, low) } else { (low, high) }))
}

/// A bound's value in key bytes.
enum Encoded {
    Value(Vec<u8>),
    Null,
    /// Greater than everything the column can hold.
    AboveAll,
    BelowAll,
}

impl Encoded {
    fn value(self) -> Option<Vec<u8>> {
        match self {
            Encoded::Value(bytes) => Some(bytes),
            Encoded::Null | Encoded::AboveAll | Encoded::BelowAll => None,
        }
    }
}

fn encode(expression: &Expr, column: &KeyColumn, scope: Scope<'_>) -> Result<Encoded> {
    Ok(encode_value(&scope.value(expression)?, column))
}

fn encode_value(value: &Value, column: &KeyColumn) -> Encoded {
    fiber::charge(50);
    if let Some(outside) = column.outside(value) {
        return outside;
    }
    let mut bytes = Vec::with_capacity(VALUE_BYTES_USUAL);
    key::encode_value(value, column.data_type, column.descending, column.nulls_first, &mut bytes);
    Encoded::Value(bytes)
}

/// The columns of an index of a table, as its keys are made.
pub fn key_columns(table: &Table, index: IndexId) -> Result<Vec<KeyColumn>> {
    let plain = |position: usize| KeyColumn {
        data_type: table.columns[position].data_type,
        descending: false,
        nulls_first: false,
        finds_null: false,
    };
    if index == IndexId::PRIMARY {
        return Ok(match &table.primary_key {
            Some(_) => table.key_positions().map(plain).collect(),
            None => vec![KeyColumn {
                data_type: DataType::of(TypeKind::Int8),
                descending: false,
                nulls_first: false,
                finds_null: false,
            }],
        });
    }
    let index = table.index(index).ok_or_else(|| Error::internal("a scan of an index that the table lacks"))?;
    index.require_current_keys()?;
    let part = |part: &crate::catalog::IndexColumn| KeyColumn {
        descending: part.descending,
        nulls_first: part.nulls_first,
        finds_null: false,
        data_type: match index.expression {
            Some(_) => DataType::of(TypeKind::Text),
            None => table.key_type(index, part),
        },
    };
    Ok(index.columns.iter().map(part).collect())
}
