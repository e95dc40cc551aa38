//! Whether the keys of an index already have a wanted order.
//!
//! Within a partition entries come in key order, forwards or backwards; whoever reads merges the partitions. A column that
//! is bound to one value has no say in the order.

use super::{field_index::virtual_column, never_true::is_never_true};
use crate::{
    base::{
        ids::IndexId,
        types::{DataType, TextRules, TypeKind},
    },
    catalog::{IndexColumn, Table},
    sql::{
        expr::{
            Expr,
            collation_key::{collated_operand, without_collations},
        },
        plan::{Bound, SortKey},
    },
};

/// An order over the output of a scan.
#[derive(Clone, Copy)]
pub struct Order<'a> {
    /// By column (position in `table.columns`).
    pub keys: &'a [OrderKey<'a>],
    /// Rows that are wanted; infinite for all.
    pub limit: f64,
}

/// A part of an order.
#[derive(Clone, Copy, Debug)]
pub struct OrderKey<'a> {
    /// `usize::MAX` for an expression that no index has claimed.
    pub column: usize,
    /// Over the scan's output.
    pub expression: &'a Expr,
    /// The locale that orders the expression's values, if their bytes do not.
    pub order: Option<TextRules>,
    pub descending: bool,
    pub nulls_first: bool,
}

/// A column in the keys of an index.
#[derive(Clone, Copy, Debug)]
pub struct KeyPart {
    /// Position in `table.columns`.
    pub column: usize,
    pub descending: bool,
    pub nulls_first: bool,
    /// NULL cannot be here.
    pub not_null: bool,
    /// A column of the index itself, and not of the primary key behind it.
    pub own: bool,
    /// The key gives the value back exactly as it was.
    pub readable: bool,
    pub data_type: DataType,
    /// The locale that orders its keys.
    pub order: Option<TextRules>,
}

impl KeyPart {
    /// Whether its keys are in the order of a locale, or else in that of the bytes of its values.
    pub fn has_order(&self, order: Option<TextRules>) -> bool {
        self.data_type.has_ordered_keys() && self.order == order
    }
}

/// The columns of the keys of an index, in order: its own, and behind those of an index that is not unique the primary key.
pub fn key_parts(table: &Table, index: IndexId) -> Vec<KeyPart> {
    let part = |column: usize, descending: bool, nulls_first: bool, own: bool| {
        let described = table.columns.get(column)?;
        let not_null = described.not_null || table.key_positions().any(|key| key == column);
        let readable = is_readable(described.data_type.kind) && !described.data_type.array;
        let order = table.index(index).filter(|_| own).and_then(|index| index.order_of(described.id));
        Some(KeyPart {
            column,
            descending,
            nulls_first,
            not_null,
            own,
            readable,
            data_type: described.data_type,
            order,
        })
    };
    let primary = |own: bool| table.key_positions().filter_map(move |column| part(column, false, false, own));
    match table.index(index) {
        None => primary(true).collect(),
        Some(index) => {
            let own = index.columns.iter().filter_map(|of| {
                let IndexColumn { column, descending, nulls_first } = *of;
                let (column, data_type) = match virtual_column(table, index) {
                    Some(column) => (column, DataType::of(TypeKind::Text)),
                    None if of.expression().is_some() => (usize::from(column.0), table.declared_key_type(index, of)),
                    None => return part(usize::from(column.0), descending, nulls_first, true),
                };
                Some(KeyPart {
                    column,
                    descending,
                    nulls_first,
                    not_null: false,
                    own: true,
                    readable: false,
                    data_type,
                    order: index.order_of(of.column),
                })
            });
            if index.unique { own.collect() } else { own.chain(primary(false)).collect() }
        }
    }
}

/// Whether decoding a key of this type gives the very value, and not only one that is equal to it.
fn is_readable(kind: TypeKind) -> bool {
    use TypeKind::{Bool, Bytea, Date, Int2, Int4, Int8, Oid, Text, Time, Timestamp, Timestamptz, Uuid, Varchar};
    matches!(
        kind,
        Bool | Int2 | Int4 | Int8 | Text | Varchar | Bytea | Date | Time | Timestamp | Timestamptz | Uuid | Oid
    )
}

impl Order<'_> {
    /// Whether the keys of an index within bounds come in this order: read backwards if the answer is `true`.
    pub fn served(&self, parts: &[KeyPart], bounds: &[Bound]) -> Option<bool> {
        let single = |column: usize| {
            parts
                .iter()
                .zip(bounds)
                .any(|(part, bound)| part.column == column && matches!(bound, Bound::Equal(_) | Bound::Null))
        };
        let has_say = |key: &&OrderKey<'_>| !single(key.column) && !is_fixed(key.expression);
        let mut wanted = self.keys.iter().filter(has_say).peekable();
        let mut reverse = None;
        for (place, part) in parts.iter().enumerate() {
            let Some(key) = wanted.peek() else { break };
            if single(part.column) {
                continue;
            }
            if part.column != key.column || !part.has_order(key.order) {
                return None;
            }
            let turned = part.descending != key.descending;
            let without_nulls = part.not_null || matches!(bounds.get(place), Some(Bound::Range { .. }));
            if !without_nulls && (part.nulls_first != key.nulls_first) != turned {
                return None;
            }
            if *reverse.get_or_insert(turned) != turned {
                return None;
            }
            wanted.next();
        }
        (wanted.peek().is_none() && !parts.is_empty()).then_some(reverse.unwrap_or(false))
    }
}

/// Whether a sort key is a constant, or a `CASE` whose branches a parameter has all turned off.
fn is_fixed(key: &Expr) -> bool {
    match key {
        Expr::Case { branches, otherwise: None, .. } => branches.iter().all(|(when, _)| is_never_true(when)),
        _ => matches!(key, Expr::Literal { .. }),
    }
}

/// Sort keys over a scan's output.
pub fn order_keys<'k>(keys: &'k [SortKey], columns: &[usize]) -> Option<Vec<OrderKey<'k>>> {
    let key = |SortKey { expression, descending, nulls_first }: &'k SortKey| {
        let collated = collated_operand(expression);
        let (expression, order) =
            collated.map_or((without_collations(expression), None), |(text, order)| (text, Some(order)));
        let column = match expression {
            Expr::Column { position, .. } => *columns.get(*position)?,
            _ => usize::MAX,
        };
        Some(OrderKey { column, expression, order, descending: *descending, nulls_first: *nulls_first })
    };
    keys.iter().map(key).collect()
}
