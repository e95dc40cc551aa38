//! The way to the rows through a GIN index.
//!
//! The conditions that the index serves become its only bound, over its key columns. They also stay in the filter, because the index
//! finds more rows than meet them. A condition that calls a user's function is checked on the coordinator, and leaves a *hint* in
//! the filter of its scan. It does so for a B-tree index on the call too.

use super::{cost, estimate, expression_index};
use crate::{
    base::{
        fiber,
        types::{DataType, TypeKind},
        value::Value,
    },
    catalog::{Index, Table},
    sql::{
        expr::{
            Expr,
            functions::index_hints::{HINT, KEY},
            registry::find_internal,
        },
        inverted::Key,
        plan::{
            Bound,
            expressions::{BOOL, any, change, column, conjunction, move_columns},
            search::Condition,
            statistics::{self, Statistics},
        },
    },
};

/// Finding a row and reading it, beside a scan that tests every row. Less than a lookup, since these tests take far longer than
/// [`cost::CHECK`].
const FOUND_ROW: f64 = 2.0;
/// Many alternatives add up to an estimate of most rows, though each is a guess.
const ALTERNATIVES_SHARE_MAX: f64 = 0.4;

/// The conjuncts of a filter, and the columns that they are over.
type Filter<'f> = (&'f [Expr], &'f [usize]);

/// The GIN indexes that a statement may read.
pub fn searchable<'t>(table: &'t Table, known: &'t dyn Statistics) -> impl Iterator<Item = &'t Index> {
    table.indexes.iter().filter(|index| index.is_inverted() && index.is_complete() && known.is_filled(index))
}

/// The B-tree indexes with key expressions that a statement may read.
fn computed<'t>(table: &'t Table, known: &'t dyn Statistics) -> impl Iterator<Item = &'t Index> {
    let has_expressions = |index: &&Index| index.is_readable() && !index.expressions.is_empty();
    table.indexes.iter().filter(has_expressions).filter(|index| known.is_filled(index))
}

/// Whether an index of a table could use a hint.
pub fn takes_hints(table: &Table, known: &dyn Statistics) -> bool {
    searchable(table, known).chain(computed(table, known)).next().is_some()
}

/// The bound of a search for the rows for which a filter holds, and its cost. `None` if the index is of no use.
pub fn search(table: &Table, index: &Index, filter: Filter<'_>, known: &dyn Statistics) -> Option<(Bound, f64)> {
    let Served { conditions, implying } = Served::by(table, index, filter, known)?;
    let share_of = |conjunct: usize| {
        let part = &filter.0[conjunct];
        let share = estimate::selectivity(std::slice::from_ref(part), table, filter.1, known);
        if matches!(part, Expr::Or(_)) { share.min(ALTERNATIVES_SHARE_MAX) } else { share }
    };
    let share: f64 = conditions.iter().map(|(conjunct, _)| *conjunct).chain(implying).map(share_of).product();
    let rows = (statistics::rows(known, table) * share).max(1.0);
    let cost = cost::SEEK * (1 + conditions.len()) as f64 + rows * FOUND_ROW;
    Some((Bound::Search(conjunction(conditions.into_iter().map(|(_, condition)| condition).collect())?), cost))
}

/// The hints for the conjuncts from `first` on, which leave the scan. They have no columns.
pub fn hints(table: &Table, filter: Filter<'_>, first: usize, known: &dyn Statistics) -> Vec<Expr> {
    let (Ok(hint), Ok(key)) = (find_internal(HINT), find_internal(KEY)) else { return Vec::new() };
    let number =
        |number: usize| Expr::Literal { value: Value::Int8(number as i64), data_type: DataType::of(TypeKind::Int8) };
    let mut hints = Vec::new();
    for index in searchable(table, known).chain(computed(table, known)) {
        let conditions = match index.is_inverted() {
            true => Served::by(table, index, filter, known).map(|served| served.conditions),
            false => expression_index::view(table, index, filter.0, filter.1, known).map(|view| view.key_conditions()),
        };
        for (_, mut condition) in conditions.into_iter().flatten().filter(|(conjunct, _)| *conjunct >= first) {
            change(&mut condition, &mut |part| {
                if let Expr::Column { position, data_type } = *part {
                    *part = Expr::Call { function: key, arguments: vec![number(position)], data_type };
                }
            });
            let arguments = vec![number(index.id.0.into()), condition];
            hints.push(Expr::Call { function: hint, arguments, data_type: BOOL });
        }
    }
    hints
}

/// Whether a conjunct only serves the choice of an index.
pub fn is_hint(part: &Expr) -> bool {
    call_of(part, HINT).is_some()
}

/// Whether a part of a hint reads a key of the index.
pub fn has_keys(part: &Expr) -> bool {
    any(part, &|part| call_of(part, KEY).is_some())
}

/// The number that a call of [`HINT`] or [`KEY`] begins with, and its other arguments.
fn call_of<'e>(part: &'e Expr, name: &str) -> Option<(usize, &'e [Expr])> {
    let Expr::Call { function, arguments, .. } = part else { return None };
    let [Expr::Literal { value: Value::Int8(number), .. }, rest @ ..] = &arguments[..] else { return None };
    (function.implementation().signature.name == name).then_some((*number as usize, rest))
}

/// The condition of a hint for this index, over its key columns.
pub fn hinted(part: &Expr, index: &Index) -> Option<Expr> {
    let (_, arguments) = call_of(part, HINT).filter(|(number, _)| *number == usize::from(index.id.0))?;
    let mut condition = arguments.first()?.clone();
    change(&mut condition, &mut |part| {
        if let Some((place, _)) = call_of(part, KEY) {
            *part = column(place, part.data_type());
        }
    });
    Some(condition)
}

/// What an index does for a filter.
struct Served {
    /// Conditions over its key columns, each with the number of the conjunct that implies it.
    conditions: Vec<(usize, Expr)>,
    /// The conjuncts that imply its predicate.
    implying: Vec<usize>,
}

impl Served {
    /// `None` for a partial index that may lack wanted rows.
    fn by(table: &Table, index: &Index, (filter, columns): Filter<'_>, known: &dyn Statistics) -> Option<Served> {
        let view = match index.stored_sql().next() {
            Some(_) => Some(expression_index::view(table, index, filter, columns, known)?),
            None => None,
        };
        let (filter, columns) = view.as_ref().map_or((filter, columns), |view| (&view.filter[..], &view.columns[..]));
        let position = |key: &Key| columns.iter().position(|it| *it == usize::from(index.columns[key.place].column.0));
        let keys = Vec::from_iter(Key::all(table, index).filter_map(|key| Some((key, position(&key)?))));
        let of_conjunct = |(number, part)| Some((number, hinted(part, index).or_else(|| over_keys(part, &keys))?));
        let conditions = filter.iter().enumerate().filter_map(of_conjunct).collect();
        Some(Served { conditions, implying: view.map(|view| view.predicate.implying).unwrap_or_default() })
    }
}

/// A condition over the key columns that `part` implies. Each key comes with its position in `part`.
fn over_keys(part: &Expr, keys: &[(Key, usize)]) -> Option<Expr> {
    let inner = |part: &Expr| fiber::recurse(|| over_keys(part, keys));
    match part {
        Expr::And(parts) => conjunction(parts.iter().filter_map(inner).collect()),
        Expr::Or(parts) => parts.iter().map(inner).collect::<Option<_>>().map(Expr::Or),
        _ => {
            fiber::charge(50 * keys.len());
            let serves = |(key, at): &&(Key, usize)| Condition::of(part, *key, *at).is_some_and(|it| !it.is_useless());
            let (key, _) = keys.iter().find(serves)?;
            let mut condition = part.clone();
            move_columns(&mut condition, &|_| key.place);
            Some(condition)
        }
    }
}
