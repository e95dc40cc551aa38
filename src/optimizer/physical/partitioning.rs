//! What is known about which fragment has which rows, so that operators can reuse a partitioning.

use crate::{
    base::types::{DataType, Order, TypeKind},
    sql::{expr::Expr, plan::JoinKind},
};

/// The columns that decide which fragment has a row: a table's partition key, or the keys of an exchange.
#[derive(Clone, Debug, Default)]
pub struct Partitioning {
    /// For each part of the key, the output columns that have its value. Empty if something else decides.
    parts: Vec<Vec<usize>>,
    /// An outer join may have set the columns to NULL, in any fragment. Such rows join nothing, but they form a group.
    has_stray_nulls: bool,
}

fn position_of(expr: &Expr) -> Option<usize> {
    if let Expr::Column { position, .. } = expr { Some(*position) } else { None }
}

/// Whether an exchange sends equal values of a type to the same consumer. It hashes the bytes of a row's fields.
pub fn is_routable(data_type: DataType) -> bool {
    !matches!(Order::uncollated(data_type), Order::Fields { .. })
}

/// Whether an exchange sends equal values of two types to the same consumer.
pub fn hash_alike(one: DataType, other: DataType) -> bool {
    let both = |kinds: &[TypeKind]| !one.array && kinds.contains(&one.kind) && kinds.contains(&other.kind);
    one.array == other.array
        && is_routable(one)
        && is_routable(other)
        && (one.kind == other.kind
            || both(&[TypeKind::Int2, TypeKind::Int4, TypeKind::Int8])
            || both(&[TypeKind::Text, TypeKind::Varchar]))
}

impl Partitioning {
    pub fn by_columns(columns: Vec<usize>) -> Partitioning {
        Partitioning { parts: columns.into_iter().map(|column| vec![column]).collect(), has_stray_nulls: false }
    }

    /// Unknown unless all keys are columns.
    pub fn by_keys(keys: &[Expr]) -> Partitioning {
        Partitioning::by_columns(keys.iter().map(position_of).collect::<Option<Vec<usize>>>().unwrap_or_default())
    }

    /// After an operator whose first output columns are these expressions.
    pub fn projected(&self, expressions: &[Expr]) -> Partitioning {
        let moved = |part: &Vec<usize>| {
            let has_value = |place: &usize| position_of(&expressions[*place]).is_some_and(|it| part.contains(&it));
            Some((0..expressions.len()).filter(has_value).collect::<Vec<usize>>()).filter(|places| !places.is_empty())
        };
        Partitioning { parts: self.parts.iter().map(moved).collect::<Option<_>>().unwrap_or_default(), ..*self }
    }

    /// Whether rows with equal values of these expressions, NULLs included, are in the same fragment.
    pub fn keeps_groups_of(&self, groups: &[Expr]) -> bool {
        !self.has_stray_nulls && !self.projected(groups).parts.is_empty()
    }

    /// For each part of the key, the first of some expressions that is its column. `None` if one has none.
    pub fn find_in<'e>(&self, expressions: impl Iterator<Item = &'e Expr> + Clone) -> Option<Vec<usize>> {
        let find = |part: &Vec<usize>| {
            expressions.clone().position(|expr| position_of(expr).is_some_and(|position| part.contains(&position)))
        };
        self.parts.iter().map(find).collect::<Option<Vec<usize>>>().filter(|found| !found.is_empty())
    }

    /// Whether a join by these keys equates both partitionings part by part, in types that `are_alike`.
    pub fn meets(
        &self,
        right: &Partitioning,
        keys: &[(Expr, Expr)],
        are_alike: fn(DataType, DataType) -> bool,
    ) -> bool {
        let is_in = |expr: &Expr, part: &[usize]| position_of(expr).is_some_and(|position| part.contains(&position));
        let is_compared = |(of_left, of_right): (&Vec<usize>, &Vec<usize>)| {
            keys.iter().any(|(left, right)| {
                is_in(left, of_left) && is_in(right, of_right) && are_alike(left.data_type(), right.data_type())
            })
        };
        !self.parts.is_empty()
            && self.parts.len() == right.parts.len()
            && self.parts.iter().zip(&right.parts).all(is_compared)
    }

    /// That of a join's left side, after the join.
    pub fn of_left(self, kind: JoinKind) -> Partitioning {
        Partitioning {
            has_stray_nulls: self.has_stray_nulls || matches!(kind, JoinKind::Right | JoinKind::Full),
            ..self
        }
    }

    /// That of a join's right side, after a right join.
    pub fn of_right(&self, left_width: usize) -> Partitioning {
        let shifted = |part: &Vec<usize>| part.iter().map(|column| column + left_width).collect();
        Partitioning { parts: self.parts.iter().map(shifted).collect(), ..*self }
    }

    /// Adds the right side's columns that an inner join has made equal to those of the key.
    pub fn add_equal(&mut self, keys: &[(Expr, Expr)], left_width: usize) {
        for (left, right) in keys.iter().filter(|(left, right)| is_same_kind(left.data_type(), right.data_type())) {
            if let (Some(left), Some(right)) = (position_of(left), position_of(right)) {
                self.parts
                    .iter_mut()
                    .filter(|part| part.contains(&left))
                    .for_each(|part| part.push(left_width + right));
            }
        }
    }
}

/// Whether equal values of two types have equal key bytes, and so the same partition.
pub fn is_same_kind(one: DataType, other: DataType) -> bool {
    one.kind == other.kind && one.array == other.array
}
