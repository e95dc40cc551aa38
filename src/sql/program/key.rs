//! Key templates: from the parameters of a statement to the bytes of a key and its tablet, without the evaluator.

use crate::{
    base::{
        ids::{IndexId, PartitionId, TabletId},
        key::{self, PREFIX_BYTES},
        limits::{KEY_BYTES_MAX, RECORD_ENCODED_KEY_BYTES_MAX},
        types::{DataType, TypeKind},
        value::Value,
    },
    catalog::{Keyspace, Table},
    sql::{
        expr::Expr,
        spans::{KeyColumn, key_columns},
    },
};

/// Room for most keys, and for the timestamp that storage appends.
const KEY_BYTES_USUAL: usize = 48;

/// A value that is known when a statement starts, and takes no computing.
#[derive(Clone, Debug)]
pub enum Operand {
    Constant(Value),
    /// `$number`, from 0.
    Parameter(usize),
}

impl Operand {
    /// `None` unless the expression is a literal or a parameter.
    pub fn of(expr: &Expr) -> Option<Operand> {
        match expr {
            Expr::Literal { value, .. } => Some(Operand::Constant(value.clone())),
            Expr::Parameter { number, .. } => Some(Operand::Parameter(*number)),
            _ => None,
        }
    }

    /// The same for a value that goes into a key, where a cast that loses nothing changes no byte.
    pub fn of_key(expr: &Expr) -> Option<Operand> {
        match expr {
            Expr::Cast { operand, to, .. } if is_widening(operand.data_type(), *to) => Operand::of(operand),
            _ => Operand::of(expr),
        }
    }

    /// Its value in one run.
    #[inline]
    pub fn value<'a>(&'a self, parameters: &'a [Value]) -> &'a Value {
        match self {
            Operand::Constant(value) => value,
            Operand::Parameter(number) => parameters.get(*number).unwrap_or(&Value::Null),
        }
    }
}

fn is_widening(from: DataType, to: DataType) -> bool {
    use TypeKind::{Int2, Int4, Int8, Text, Varchar};
    let is_wider =
        matches!((from.kind, to.kind), (Int2, Int4 | Int8) | (Int4, Int8) | (Varchar, Text) | (Text, Varchar));
    is_wider && !from.array && to == DataType::of(to.kind)
}

/// How the whole key of a row, or of an entry of a unique index, is made and placed.
#[derive(Clone, Debug)]
pub struct KeyFormat {
    prefix: [u8; PREFIX_BYTES],
    columns: Vec<KeyColumn>,
    /// How many of the columns decide the position.
    placing: usize,
    bytes_max: usize,
}

impl KeyFormat {
    /// `None` unless the columns of the index decide where its entries lie.
    pub fn new(table: &Table, index: IndexId) -> Option<KeyFormat> {
        let columns = key_columns(table, index).ok().filter(|_| table.is_placed_by_own_columns(index))?;
        let partition_columns = table.partition_columns.filter(|_| index == IndexId::PRIMARY);
        Some(KeyFormat {
            prefix: key::prefix(table.storage, index, PartitionId(0)),
            placing: partition_columns.map_or(usize::MAX, usize::from),
            bytes_max: if table.has_record_limits() { RECORD_ENCODED_KEY_BYTES_MAX } else { KEY_BYTES_MAX },
            columns,
        })
    }

    /// The number of its columns.
    pub fn width(&self) -> usize {
        self.columns.len()
    }

    /// The tablet and the user key for a value of each column. `None` if no stored key has them: one is NULL or beyond the range of
    /// its column, or the key is too long.
    #[inline]
    pub fn locate<'v>(
        &self,
        values: impl Iterator<Item = &'v Value>,
        keyspace: &Keyspace,
    ) -> Option<(TabletId, Vec<u8>)> {
        let (mut key, mut placed) = (Vec::with_capacity(KEY_BYTES_USUAL), PREFIX_BYTES);
        key.extend_from_slice(&self.prefix);
        for (number, (column, value)) in self.columns.iter().zip(values).enumerate() {
            if !column.push(value, &mut key) || key.len() > self.bytes_max {
                return None;
            }
            if number < self.placing {
                placed = key.len();
            }
        }
        let (partitioner, partition_key) = (keyspace.partitioner(), &key[PREFIX_BYTES..placed]);
        let tablet = match keyspace.only_tablet() {
            Some(tablet) => tablet,
            None => keyspace.tablet_at(&partitioner.position(partition_key)),
        };
        let bucket = key::partition_of(partition_key, partitioner.buckets());
        key[PREFIX_BYTES - 2..PREFIX_BYTES].copy_from_slice(&bucket.0.to_be_bytes());
        Some((tablet, key))
    }
}

/// A [`KeyFormat`] with an operand for each column.
#[derive(Clone, Debug)]
pub struct KeyTemplate {
    format: KeyFormat,
    operands: Vec<Operand>,
}

impl KeyTemplate {
    /// `None` unless there is a value for each column of the primary key or global index, and each is an operand.
    pub fn new<'e>(table: &Table, index: IndexId, values: impl IntoIterator<Item = &'e Expr>) -> Option<KeyTemplate> {
        let operands: Vec<Operand> = values.into_iter().map(Operand::of_key).collect::<Option<_>>()?;
        let format = KeyFormat::new(table, index).filter(|format| format.width() == operands.len())?;
        Some(KeyTemplate { format, operands })
    }

    /// See [`KeyFormat::locate`].
    #[inline]
    pub fn locate(&self, parameters: &[Value], keyspace: &Keyspace) -> Option<(TabletId, Vec<u8>)> {
        self.format.locate(self.operands.iter().map(|operand| operand.value(parameters)), keyspace)
    }
}
