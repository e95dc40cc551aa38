//! Predicates that an index can serve, and the bounds that they become.

use super::{
    key_value::{bound_value, column_of, is_constant},
    narrowed_bounds, prefixes, subnets, zoned_bounds,
};
use crate::{
    base::{
        fiber,
        types::{DataType, TextRules, TypeKind},
        value::Value,
    },
    sql::{
        expr::{Comparison, Expr, collation_key::collated_operand, function::Function},
        plan::{Bound, expressions::BOOL},
    },
};

/// Values in a list that become single seeks.
pub const LIST_MAX: usize = 10_000;
/// Elements of an array that is not known yet.
pub const ARRAY_GUESS: f64 = 10.0;

/// A predicate that an index can serve.
pub struct Candidate<'f> {
    /// Which conjunct of the filter it is.
    pub conjunct: usize,
    /// Position in `table.columns`.
    pub column: usize,
    pub kind: Kind<'f>,
}

pub enum Kind<'f> {
    Equal(&'f Expr),
    In(Vec<Expr>),
    Less(&'f Expr, bool),
    Greater(&'f Expr, bool),
    /// A boolean column that must be this.
    Is(bool),
    /// A text that begins so.
    Begins(String),
    /// An address that lies between these, and meets a further test.
    Between([Value; 2]),
    NotNull,
    /// [`Kind::Less`] or [`Kind::Greater`] for the sort key of a text under a locale.
    Collated(TextRules, Box<Kind<'f>>),
    Null,
    /// A column that is compared so in a wider type, such as a local time with a moment.
    Widened(Comparison, &'f Expr),
}

/// All predicates of a filter (over `columns`) that an index could serve.
pub fn candidates<'f>(filter: &'f [Expr], columns: &[usize]) -> Vec<Candidate<'f>> {
    let stored = |output: usize| columns.get(output).copied();
    let mut found = Vec::new();
    for (conjunct, part) in filter.iter().enumerate() {
        let place =
            |(output, kind): (usize, Kind<'f>)| stored(output).map(|column| Candidate { conjunct, column, kind });
        found.extend(servable(part).and_then(place));
    }
    found
}

/// The column and restriction of a predicate that an index can serve.
fn servable(part: &Expr) -> Option<(usize, Kind<'_>)> {
    match part {
        Expr::Compare { .. } if let Some((text, order, operator, value)) = collated_sides(part) => {
            let kind = match operator {
                Comparison::Less | Comparison::LessOrEqual => Kind::Less(value, operator == Comparison::LessOrEqual),
                _ => Kind::Greater(value, operator == Comparison::GreaterOrEqual),
            };
            Some((column_of(text)?, Kind::Collated(order, Box::new(kind))))
        }
        Expr::Compare { .. } if let Some((column, operator, moment)) = zoned_bounds::sides(part) => {
            Some((column, Kind::Widened(operator, moment)))
        }
        Expr::Compare { operator, left, right } => compared(*operator, left, right).or_else(|| {
            // Query builders write `(a = 5) = true`.
            let is_true = matches!(**right, Expr::Literal { value: Value::Bool(true), .. });
            (is_true && *operator == Comparison::Equal).then(|| fiber::recurse(|| servable(left)))?
        }),
        Expr::InList { operand, list, negated: false } if list.len() <= LIST_MAX && list.iter().all(is_constant) => {
            Some((column_of(operand)?, Kind::In(list.clone())))
        }
        Expr::Call {
            function: Function::Quantified { comparison: Comparison::Equal, all: false }, arguments, ..
        } => match arguments.as_slice() {
            [operand, Expr::Array { elements, .. }] if elements.iter().all(is_constant) => {
                Some((column_of(operand)?, Kind::In(elements.clone())))
            }
            [operand, Expr::Literal { value: Value::Array(array), data_type }] if array.values.len() <= LIST_MAX => {
                let data_type = data_type.element();
                let element = |value: &Value| Expr::Literal { value: value.clone(), data_type };
                Some((column_of(operand)?, Kind::In(array.values.iter().map(element).collect())))
            }
            // An array that is known when the statement runs: a parameter or a subquery's rows.
            [operand, array] if is_constant(array) => Some((column_of(operand)?, Kind::In(vec![array.clone()]))),
            _ => None,
        },
        Expr::Call { function, arguments, .. } => text_prefix(*function, arguments)
            .or_else(|| subnets::of_call(*function, arguments).map(|(column, ends)| (column, Kind::Between(ends)))),
        Expr::IsNull { operand, negated: true } => Some((column_of(operand)?, Kind::NotNull)),
        // A row whose fields are all NULL is NULL too, but has another key.
        Expr::IsNull { operand, negated: false } if !operand.data_type().kind.is_row() => {
            Some((column_of(operand)?, Kind::Null))
        }
        Expr::IsBool { operand, is, negated: false } => Some((column_of(operand)?, Kind::Is(*is))),
        Expr::Or(parts) => any_of_equals(parts),
        Expr::Column { position, data_type } if *data_type == BOOL => Some((*position, Kind::Is(true))),
        Expr::Not(operand) if let Expr::Column { position, .. } = **operand => Some((position, Kind::Is(false))),
        _ => None,
    }
}

/// The same for a comparison.
fn compared<'f>(operator: Comparison, left: &'f Expr, right: &'f Expr) -> Option<(usize, Kind<'f>)> {
    let (key, value, operator) =
        if is_constant(right) { (left, right, operator) } else { (right, left, operator.mirrored()) };
    if !is_constant(value) {
        return None;
    }
    let kind = match operator {
        Comparison::Equal => Kind::Equal(value),
        Comparison::NotDistinctFrom if !value.data_type().kind.is_row() => match value {
            Expr::Literal { value: Value::Null, .. } => Kind::Null,
            Expr::Literal { .. } => Kind::Equal(value),
            _ => return None,
        },
        Comparison::Less => Kind::Less(value, false),
        Comparison::LessOrEqual => Kind::Less(value, true),
        Comparison::Greater => Kind::Greater(value, false),
        Comparison::GreaterOrEqual => Kind::Greater(value, true),
        _ => return None,
    };
    match narrowed_bounds::real_column(key) {
        Some(column) if operator != Comparison::NotDistinctFrom => Some((column, Kind::Widened(operator, value))),
        _ => Some((column_of(key)?, kind)),
    }
}

/// The column of a match with a constant pattern, and what its values begin with.
pub(super) fn text_prefix(function: Function, arguments: &[Expr]) -> Option<(usize, Kind<'_>)> {
    let (operand, prefix) = prefixes::of_call(function, arguments)?;
    Some((super::selectivity::column_under_casts(operand)?, Kind::Begins(prefix)))
}

/// An ordering of a text and a constant by their sort keys: the text, its order, the operator with the text on its left, and the
/// constant's key.
pub fn collated_sides(part: &Expr) -> Option<(&Expr, TextRules, Comparison, &Expr)> {
    use Comparison::{Greater, GreaterOrEqual, Less, LessOrEqual};
    let Expr::Compare { operator: operator @ (Less | LessOrEqual | Greater | GreaterOrEqual), left, right } = part
    else {
        return None;
    };
    let sides = [(left, right, *operator), (right, left, operator.mirrored())];
    sides.into_iter().find_map(|(key, value, operator)| {
        let (text, order) = collated_operand(key).filter(|_| is_constant(value))?;
        Some((text, order, operator, &**value))
    })
}

/// `a = 1 OR a = 2 OR …` is `a IN (1, 2, …)`.
fn any_of_equals(parts: &[Expr]) -> Option<(usize, Kind<'_>)> {
    let mut values = Vec::with_capacity(parts.len());
    let mut chosen = None;
    for part in parts {
        let (column, kind) = servable(part)?;
        if *chosen.get_or_insert(column) != column {
            return None;
        }
        match kind {
            Kind::Equal(value) => values.push(value.clone()),
            Kind::In(list) => values.extend(list),
            _ => return None,
        }
    }
    Some((chosen?, Kind::In(values)))
}

/// An included limit for a column that is compared with a value of a wider type. The comparison must still be checked.
pub fn wider_limit(value: &Expr, column: DataType, is_upper: bool) -> Option<Expr> {
    match zoned_bounds::is_widened(column, value.data_type().bare()) {
        true => Some(zoned_bounds::limit(value, column, is_upper)),
        false => narrowed_bounds::limit(value, column, is_upper),
    }
}

/// A bound made of predicates.
pub struct Served {
    pub bound: Bound,
    /// The conjuncts that it was made of.
    pub from: Vec<usize>,
    /// Those that need not be checked again.
    pub whole: Vec<usize>,
    /// Places to start reading at.
    pub seeks: f64,
}

/// A bound of one or several values on a column.
pub fn equality(key: usize, data_type: DataType, candidates: &[Candidate<'_>]) -> Option<Served> {
    let here = || candidates.iter().filter(|candidate| candidate.column == key);
    for candidate in here() {
        let value = match &candidate.kind {
            Kind::Equal(value) => bound_value(value, data_type, true),
            Kind::Is(value) => bound_value(&truth(*value), data_type, true),
            _ => None,
        };
        if let Some(value) = value {
            return Some(Served {
                bound: Bound::Equal(value),
                from: vec![candidate.conjunct],
                whole: vec![candidate.conjunct],
                seeks: 1.0,
            });
        }
    }
    for candidate in here() {
        let Kind::In(list) = &candidate.kind else { continue };
        let values: Option<Vec<_>> = list.iter().map(|value| bound_value(value, data_type, true)).collect();
        let Some(values) = values else { continue };
        let arrays = values.iter().any(|value| value.data_type().array);
        let count = if arrays { ARRAY_GUESS } else { values.len() as f64 };
        let (from, whole) = (vec![candidate.conjunct], vec![candidate.conjunct]);
        return Some(Served { bound: Bound::In(values), from, whole, seeks: count });
    }
    None
}

/// The bound of `IS NULL` on a column.
pub fn null(key: usize, candidates: &[Candidate<'_>]) -> Option<Served> {
    let conjunct = candidates.iter().find(|it| it.column == key && matches!(it.kind, Kind::Null))?.conjunct;
    Some(Served { bound: Bound::Null, from: vec![conjunct], whole: vec![conjunct], seeks: 1.0 })
}

/// Whether a bound has an array whose elements are known only when the statement runs.
pub fn has_array(bound: &Bound) -> bool {
    matches!(bound, Bound::In(list) if list.iter().any(|value| value.data_type().array))
}

fn truth(value: bool) -> Expr {
    Expr::Literal { value: Value::Bool(value), data_type: BOOL }
}

/// A lower and an upper limit on a column.
pub fn range(key: usize, data_type: DataType, candidates: &[Candidate<'_>]) -> Option<Served> {
    let (mut low, mut high, mut from, mut whole) = (None, None, Vec::new(), Vec::new());
    let mut not_null = false;
    for candidate in candidates.iter().filter(|candidate| candidate.column == key) {
        let (value, included, end, is_upper) = match &candidate.kind {
            Kind::Less(value, included) => (value, *included, &mut high, true),
            Kind::Greater(value, included) => (value, *included, &mut low, false),
            Kind::Begins(prefix) if low.is_none() && high.is_none() => {
                (low, high) = text_limits(prefix, data_type);
                from.extend(low.is_some().then_some(candidate.conjunct));
                continue;
            }
            Kind::Between(ends) if low.is_none() && high.is_none() => {
                from.push(candidate.conjunct);
                [low, high] = ends.clone().map(|value| Some((Expr::Literal { value, data_type }, true)));
                continue;
            }
            Kind::Widened(operator, value) => {
                let sets_low = low.is_none() && !matches!(operator, Comparison::Less | Comparison::LessOrEqual);
                let sets_high = high.is_none() && !matches!(operator, Comparison::Greater | Comparison::GreaterOrEqual);
                if sets_low {
                    low = wider_limit(value, data_type, false).map(|limit| (limit, true));
                }
                if sets_high {
                    high = wider_limit(value, data_type, true).map(|limit| (limit, true));
                }
                from.extend(
                    ((sets_low && low.is_some()) || (sets_high && high.is_some())).then_some(candidate.conjunct),
                );
                continue;
            }
            // What lies within limits is not NULL anyway.
            Kind::NotNull => {
                not_null = true;
                from.push(candidate.conjunct);
                whole.push(candidate.conjunct);
                continue;
            }
            _ => continue,
        };
        // The first limit becomes the bound, further ones stay in the filter.
        if end.is_some() {
            continue;
        }
        let exact = bound_value(value, data_type, false).map(|value| (value, included));
        whole.extend(exact.is_some().then_some(candidate.conjunct));
        *end = exact.or_else(|| Some((narrowed_bounds::limit(value, data_type, is_upper)?, true)));
        from.extend(end.is_some().then_some(candidate.conjunct));
    }
    (low.is_some() || high.is_some() || not_null).then_some(Served {
        bound: Bound::Range { low, high },
        from,
        whole,
        seeks: 1.0,
    })
}

/// The same for a column whose keys are in the order of a locale. The limits are sort keys.
pub fn collated_range(key: usize, order: TextRules, candidates: &[Candidate<'_>]) -> Option<Served> {
    let limits = candidates.iter().filter_map(|Candidate { conjunct, column, kind }| {
        let kind = match kind {
            Kind::Collated(own, limit) if *own == order => match **limit {
                Kind::Less(value, included) => Kind::Less(value, included),
                Kind::Greater(value, included) => Kind::Greater(value, included),
                _ => return None,
            },
            Kind::NotNull => Kind::NotNull,
            _ => return None,
        };
        Some(Candidate { conjunct: *conjunct, column: *column, kind })
    });
    range(key, DataType::of(TypeKind::Bytea), &Vec::from_iter(limits))
}

/// One end of a range, and whether it is included.
type Limit = Option<(Expr, bool)>;

/// The limits for the values of a column that begin with a prefix.
fn text_limits(prefix: &str, column: DataType) -> (Limit, Limit) {
    let (start, end) = match column.kind {
        _ if column.array => return (None, None),
        TypeKind::Text | TypeKind::Varchar => (prefix, after(prefix)),
        // A pattern sees the blanks at the end, which neither keys nor limits have.
        TypeKind::Bpchar => {
            let start = prefix.trim_end_matches(' ');
            (start, after(start).filter(|end| !end.ends_with(' ')))
        }
        _ => return (None, None),
    };
    (Some((text(start), true)), end.map(|end| (text(&end), false)))
}

fn text(text: &str) -> Expr {
    Expr::Literal { value: Value::text(text), data_type: DataType::of(TypeKind::Text) }
}

/// The least text that is greater than all that begin with a prefix, in byte order; none for a prefix of the greatest
/// characters only.
fn after(prefix: &str) -> Option<String> {
    let mut characters: Vec<char> = prefix.chars().collect();
    while let Some(last) = characters.pop() {
        // Code points and UTF-8 have the same order; surrogates are no characters.
        if let Some(next) = (last as u32 + 1..=0x10FFFF).find_map(char::from_u32) {
            characters.push(next);
            return Some(characters.into_iter().collect());
        }
    }
    None
}
