//! Several whole primary keys that a program reads: `id IN (1, 2)`, `id = ANY ($1)`, `(a, b) IN (…)`, or such a list for each row of
//! a join.

use super::{Arguments, Input};
use crate::{
    base::{
        ids::{IndexId, TabletId},
        key::PREFIX_BYTES,
        value::Value,
    },
    catalog::Keyspace,
    sql::{
        expr::Expr,
        plan::{Bound, Scan, expressions::is_free_of_columns},
        program::KeyFormat,
        spans::{KeyColumn, key_columns},
    },
};

/// A statement that spells out more values or alternatives gets no program.
const WRITTEN_VALUES_MAX: usize = 64;

/// All keys of any of some alternatives.
#[derive(Debug)]
pub struct KeyList {
    format: KeyFormat,
    /// Each has the choices for every column of the key, and stands for all their combinations.
    alternatives: Vec<Vec<Choices>>,
    reverse: bool,
    /// It is read once for each key of the enclosing join.
    pub is_joined: bool,
}

/// The values of one column. With `true`, the input is an array that stands for its elements.
pub(super) type Choices = Vec<(Input, bool)>;

impl KeyList {
    /// `None` unless the bounds of a scan give whole primary keys. `slot` is that of the enclosing join.
    pub(super) fn of(scan: &Scan, slot: Option<usize>, input: &mut dyn FnMut(&Expr) -> Input) -> Option<KeyList> {
        let format = KeyFormat::new(&scan.table, scan.index).filter(|_| scan.index == IndexId::PRIMARY)?;
        let (columns, is_slot) = (key_columns(&scan.table, scan.index).ok()?, |number: usize| Some(number) == slot);
        let (prefix, lists, is_joined): (&[Bound], Vec<&[Bound]>, bool) = match &scan.bounds[..] {
            [prefix @ .., Bound::Any(lists)] => (prefix, lists.iter().map(Vec::as_slice).collect(), false),
            [Bound::ForEach { records: Expr::Subplan { number, .. }, bounds }] if is_slot(*number) => {
                (&[][..], vec![bounds.as_slice()], true)
            }
            bounds => (&[][..], vec![bounds], false),
        };
        if lists.len() > WRITTEN_VALUES_MAX || lists.iter().any(|list| prefix.len() + list.len() != columns.len()) {
            return None;
        }
        let mut alternatives = Vec::with_capacity(lists.len());
        for list in lists {
            let bounds = prefix.iter().chain(list).zip(&columns);
            alternatives.push(bounds.map(|(bound, column)| choices(bound, column, input)).collect::<Option<_>>()?);
        }
        Some(KeyList { format, alternatives, reverse: scan.reverse, is_joined })
    }

    /// The tablets and the user keys, each once and in the order of the scan. `None` if there may be more than `keys_max`.
    pub fn locate(
        &self,
        arguments: Arguments<'_>,
        keyspace: &Keyspace,
        keys_max: usize,
    ) -> Option<Vec<(TabletId, Vec<u8>)>> {
        let (mut keys, mut room, mut values, mut places) = (Vec::new(), keys_max, Vec::new(), Vec::new());
        for alternative in &self.alternatives {
            // The values of all columns, and where those of each one are.
            values.clear();
            places.clear();
            for choices in alternative {
                let start = values.len();
                values.extend(choices.iter().flat_map(|choice| values_of(choice, arguments)).take(keys_max + 1));
                places.push(start..values.len());
            }
            let count = places.iter().try_fold(1, |count: usize, own| count.checked_mul(own.len()))?;
            room = room.checked_sub(count)?;
            for mut number in 0..count {
                let combination = places.iter().map(|own| {
                    let value = values[own.start + number % own.len()];
                    number /= own.len();
                    value
                });
                keys.extend(self.format.locate(combination, keyspace));
            }
        }
        keys.sort_unstable_by(|(_, one), (_, other)| one[PREFIX_BYTES..].cmp(&other[PREFIX_BYTES..]));
        keys.dedup();
        if self.reverse {
            keys.reverse();
        }
        Some(keys)
    }
}

pub(super) fn choices(bound: &Bound, column: &KeyColumn, input: &mut dyn FnMut(&Expr) -> Input) -> Option<Choices> {
    let (values, may_be_arrays) = match bound {
        Bound::Equal(value) => (std::slice::from_ref(value), false),
        Bound::In(values) if values.len() <= WRITTEN_VALUES_MAX => (&values[..], !column.data_type.array),
        _ => return None,
    };
    let choice = |value: &Expr| {
        let source = match value {
            // Only the bounds for each record have columns, which are its fields.
            Expr::Column { position, .. } => Input::Joined(Some(*position)),
            _ if is_free_of_columns(value) => input(value),
            _ => return None,
        };
        Some((source, may_be_arrays && value.data_type().array))
    };
    values.iter().map(choice).collect()
}

pub(super) fn values_of<'a>((input, is_array): &'a (Input, bool), arguments: Arguments<'a>) -> &'a [Value] {
    match input.value(arguments) {
        Value::Array(array) if *is_array => &array.values,
        single => std::slice::from_ref(single),
    }
}
