//! `operand [NOT] IN (list)`, also where the list is an array, as of a subquery's rows.

use super::{
    Evaluator, VALUE_UNITS,
    compare::compare_columns,
    decimal::Numbers,
    logic::{Decision, Truth},
    meter::reading_units,
    operand::{Operand, either_null},
};
use crate::{
    base::{
        batch::Bitmap,
        fiber,
        hash::{HashMap, HashSet},
        numeric::Decimal,
        types::{Order, comparison_key},
        value::{Array, Value},
    },
    error::Result,
    sql::expr::{Comparison, Expr, functions::arrays::rows_equal},
};
use std::hash::Hash;

/// Lists up to this long are compared one by one.
const LINEAR_MAX: usize = 8;

impl Evaluator<'_, '_> {
    pub(super) fn in_list(&self, operand: &Expr, list: &[Expr], negated: bool) -> Result<Truth> {
        let rows = self.batch.rows;
        let data_type = operand.data_type();
        let order = Order::uncollated(data_type);
        let operand = self.operand(operand)?;
        let members = list.iter().map(|member| self.operand(member)).collect::<Result<Vec<_>>>()?;
        if operand.is_always_null() {
            return Ok(if members.is_empty() { Truth::same(negated, rows) } else { Truth::unknown(rows) });
        }
        let constant = members.iter().all(Operand::is_constant);
        if !constant || members.len() <= LINEAR_MAX {
            return Ok(one_by_one(&operand, &members, rows, negated, order));
        }
        let members: Vec<Value> = members.iter().map(|member| member.value(0)).collect();
        Ok(member_of(&operand, &members, rows, negated, order))
    }

    /// The same by binary search, so that a batch costs nothing for each member.
    pub(super) fn in_sorted(&self, operand: &Expr, members: &[Value], negated: bool) -> Result<Truth> {
        let order = Order::uncollated(operand.data_type());
        let operand = self.operand(operand)?;
        let known = &members[..members.partition_point(|member| !member.is_null())];
        let steps = known.len().max(1).ilog2() as usize + 1;
        let of_row = |row: usize| {
            let value = operand.value(row);
            fiber::charge(steps * reading_units(&value));
            let found = known.binary_search_by(|member| order.compare_values(member, &value)).is_ok();
            (found != negated, value.is_null() || (!found && known.len() < members.len()))
        };
        let (values, nulls): (_, Vec<bool>) = (0..self.batch.rows).map(of_row).unzip();
        Ok(Truth { values, nulls: Some(nulls.into()) })
    }
}

fn one_by_one(operand: &Operand, members: &[Operand], rows: usize, negated: bool, order: Order) -> Truth {
    let mut decision = Decision::new(true, rows);
    for member in members {
        decision.add(match member.is_always_null() {
            true => Truth::unknown(rows),
            false => Truth {
                values: compare_columns(Comparison::Equal, operand, member, rows, order),
                nulls: either_null(operand.nulls(), member.nulls()),
            },
        });
    }
    if negated { decision.finish().negated() } else { decision.finish() }
}

/// `operand = ANY (array)`, or `<> ALL` if negated, of members that are the same for all rows.
pub(super) fn member_of(operand: &Operand, members: &[Value], rows: usize, negated: bool, order: Order) -> Truth {
    if members.is_empty() {
        return Truth::same(negated, rows);
    }
    let found = by_hash(operand, members, rows, order);
    let has_null = members.iter().any(Value::is_null);
    let unknown = has_null.then(|| found.iter().map(|found| !found).collect::<Bitmap>());
    let nulls = either_null(operand.nulls(), unknown.as_ref());
    Truth { values: found.into_iter().map(|found| found != negated).collect(), nulls }
}

/// The same for rows of values, where a NULL may stand for any value.
pub(super) fn row_among(operand: &Operand, array: &Array, rows: usize, negated: bool, order: Order) -> Truth {
    let key = |value: Value| comparison_key(value, order);
    let has_null = |value: &Value| matches!(value, Value::Record(values) if values.iter().any(Value::is_null));
    let (unclear, clear): (Vec<&Value>, Vec<&Value>) = array.values.iter().partition(|member| has_null(member));
    let found = matched(rows, |row| key(operand.value(row)), clear.iter().map(|&member| key(member.clone())));
    let may_be = |value: &Value, member: &Value| match (value, &key(member.clone())) {
        (Value::Record(value), Value::Record(member)) => {
            fiber::charge(VALUE_UNITS * member.len());
            rows_equal(value, member).is_none()
        }
        _ => false,
    };
    let is_unknown = |(row, &found): (usize, &bool)| {
        let value = key(operand.value(row));
        let clear = if has_null(&value) { clear.as_slice() } else { &[] };
        !found && unclear.iter().chain(clear).any(|member| may_be(&value, member))
    };
    let nulls = found.iter().enumerate().map(is_unknown).collect();
    Truth { values: found.into_iter().map(|found| found != negated).collect(), nulls: Some(nulls) }
}

/// For each row whether its value is among the members. NULLs are not.
fn by_hash(operand: &Operand, members: &[Value], rows: usize, order: Order) -> Vec<bool> {
    let members = members.iter().filter(|member| !member.is_null());
    if let Some(integers) = operand.integers()
        && members.clone().all(|member| member.as_integer().is_some())
    {
        let side = integers.side();
        return matched(rows, |row| side.at(row), members.filter_map(Value::as_integer));
    }
    if let Some(numbers) = Numbers::of(operand)
        && members.clone().all(|member| matches!(member, Value::Numeric(_)))
    {
        let key = |number: Decimal| (number.digits, number.scale);
        // A member that is no decimal equals no row.
        let members = members.filter_map(|member| match member {
            Value::Numeric(number) => Decimal::normalized_from(number).map(key),
            _ => None,
        });
        return matched(rows, |row| key(numbers.at(row).normalized()), members);
    }
    if let Some(text) = operand.text()
        && members.clone().all(|member| member.as_text().is_some())
    {
        let key = |bytes| order.key(bytes);
        let members = members.filter_map(Value::as_text).map(|text| key(text.as_bytes()));
        return matched(rows, |row| key(text.bytes(row)), members);
    }
    let key = |value: Value| comparison_key(value, order);
    matched(rows, |row| key(operand.value(row)), members.cloned().map(key))
}

/// Whether the key of each row is among the members. Of rows and members, those that are fewer are put in a hash table: a
/// subquery may have given any number of members, and this is done for each batch.
fn matched<K: Hash + Eq>(
    rows: usize,
    of_row: impl Fn(usize) -> K,
    members: impl Iterator<Item = K> + Clone,
) -> Vec<bool> {
    if members.clone().take(rows + 1).count() <= rows {
        let members: HashSet<K> = members.collect();
        return (0..rows).map(|row| members.contains(&of_row(row))).collect();
    }
    let mut found: HashMap<K, bool> = (0..rows).map(|row| (of_row(row), false)).collect();
    for member in members {
        fiber::charge(VALUE_UNITS);
        if let Some(found) = found.get_mut(&member) {
            *found = true;
        }
    }
    (0..rows).map(|row| found.get(&of_row(row)) == Some(&true)).collect()
}
