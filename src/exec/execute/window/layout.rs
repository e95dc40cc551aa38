//! Where partitions and peer groups begin among sorted rows. Peers are rows of one partition with equal sort keys.

use crate::{
    base::{
        batch::{Batch, Column},
        fiber,
    },
    error::Result,
    sql::{
        execute::compare_keys,
        expr::{Context, evaluate_borrowed},
        plan::{SortKey, window::Window},
    },
};
use std::{borrow::Cow, ops::Range};

/// Work of comparing one key of two rows, in the units of [`fiber::charge`].
const COMPARISON_UNITS: usize = 10;

/// The values of some sort keys for the rows of a batch.
pub(super) struct Keys<'a> {
    keys: &'a [SortKey],
    columns: Vec<Cow<'a, Column>>,
}

impl<'a> Keys<'a> {
    pub fn of(keys: &'a [SortKey], batch: &'a Batch, context: &'a Context) -> Result<Keys<'a>> {
        let columns = keys.iter().map(|key| evaluate_borrowed(&key.expression, batch, context));
        Ok(Keys { keys, columns: columns.collect::<Result<_>>()? })
    }

    /// Whether one of these rows and one of another batch have different keys.
    pub fn differ(&self, row: usize, others: &Keys<'_>, other_row: usize) -> bool {
        fiber::charge(COMPARISON_UNITS * (1 + self.keys.len()));
        let mut pairs = self.keys.iter().zip(self.columns.iter().zip(&others.columns));
        pairs.any(|(key, (own, other))| compare_keys(own, row, other, other_row, key).is_ne())
    }
}

/// The partitions and peer groups of some rows.
pub(super) struct Layout {
    /// The first row of each peer group, then the number of rows.
    group_starts: Vec<u32>,
    /// The first peer group of each partition, then the number of groups.
    partition_starts: Vec<u32>,
}

/// A row and what it belongs to.
pub(super) struct Place {
    pub row: usize,
    pub partition: Range<usize>,
    pub peers: Range<usize>,
    /// The number of its peer group, and those of the groups of its partition.
    pub group: usize,
    pub groups: Range<usize>,
}

impl Layout {
    pub fn new(window: &Window, rows: &Batch, context: &Context) -> Result<Layout> {
        let (partition, order) = (Keys::of(&window.partition, rows, context)?, Keys::of(&window.order, rows, context)?);
        let (mut group_starts, mut partition_starts) = (Vec::new(), Vec::new());
        for row in 0..rows.rows {
            let begins_partition = row == 0 || partition.differ(row - 1, &partition, row);
            if begins_partition {
                partition_starts.push(group_starts.len() as u32);
            }
            if begins_partition || order.differ(row - 1, &order, row) {
                group_starts.push(row as u32);
            }
        }
        partition_starts.push(group_starts.len() as u32);
        group_starts.push(rows.rows as u32);
        Ok(Layout { group_starts, partition_starts })
    }

    pub fn place(&self, row: usize) -> Place {
        let group = self.group_starts.partition_point(|&start| start as usize <= row) - 1;
        let next = self.partition_starts.partition_point(|&start| start as usize <= group);
        let groups = self.partition_starts[next - 1] as usize..self.partition_starts[next] as usize;
        Place {
            row,
            partition: self.start_of(groups.start)..self.start_of(groups.end),
            peers: self.start_of(group)..self.start_of(group + 1),
            group,
            groups,
        }
    }

    /// The first row of a peer group. After the last group comes the end of the rows.
    pub fn start_of(&self, group: usize) -> usize {
        self.group_starts[group] as usize
    }

    pub fn bytes(&self) -> usize {
        (self.group_starts.capacity() + self.partition_starts.capacity()) * size_of::<u32>()
    }
}
