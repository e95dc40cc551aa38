//! What a SCROLL cursor keeps: the rows that it has passed, and where it stands.
//!
//! Rows come from the cursor's plan as far as they are asked for, and are given again from a row store.

use crate::{
    base::batch::Batch,
    coordinator::{
        execution::query::kept::{Kept, row_store},
        state::connection::Connection,
    },
    error::{Error, Result},
    fragment::scratch::RowStore,
    sql::syntax::utility::Travel,
};
use std::ops::Range;

/// Rows read so far, and the position among them.
pub struct Scroll {
    rows: RowStore,
    pub position: Position,
}

impl Scroll {
    /// Before the first row.
    pub fn new(connection: &Connection) -> Scroll {
        Scroll { rows: row_store(connection), position: Position::default() }
    }

    /// Takes rows that follow those known; `None` after the last.
    pub async fn keep(&mut self, batch: Option<Batch>) -> Result<()> {
        let Some(batch) = batch else {
            self.position.has_all = true;
            return Ok(());
        };
        // The store keeps the rows even if it fails to spill them.
        self.position.known += batch.rows;
        self.rows.push(batch).await
    }

    /// The row that it stands on.
    pub async fn current(&mut self) -> Result<Option<Batch>> {
        let Some(row) = self.position.row.checked_sub(1) else { return Ok(None) };
        self.rows.read(row as u64, 1).await
    }

    /// A copy of some rows, for the client.
    pub async fn copy(&mut self, mut rows: Range<usize>, is_backward: bool, connection: &Connection) -> Result<Kept> {
        let mut copy = Kept::spilling(connection);
        while !rows.is_empty() {
            let (first, count) = if is_backward { (rows.end - 1, 1) } else { (rows.start, rows.len()) };
            let batch = self.rows.read(first as u64, count).await?;
            let batch = batch.ok_or_else(|| Error::internal("a SCROLL cursor has lost rows"))?;
            rows = if is_backward { rows.start..first } else { first + batch.rows..rows.end };
            copy.push(batch).await?;
            connection.core.shard.env().yield_if_needed().await;
            connection.cancel.check()?;
        }
        Ok(copy)
    }
}

/// Where a cursor stands among the rows that it has read.
#[derive(Default)]
pub struct Position {
    /// From 1; 0 before the first row, and one more than there are behind the last.
    row: usize,
    pub known: usize,
    pub has_all: bool,
}

impl Position {
    /// How many more rows must be known before [`Position::go`] can be called.
    pub fn rows_missing(&self, travel: Travel) -> usize {
        let target = match travel {
            _ if self.has_all => 0,
            Travel::Forward(None) => usize::MAX,
            Travel::Forward(Some(count)) => self.row.saturating_add(count as usize),
            Travel::Backward(_) => 0,
            Travel::Absolute(row) => usize::try_from(row).unwrap_or(usize::MAX),
            Travel::Relative(distance) => self.row.saturating_add_signed(distance as isize),
        };
        target.saturating_sub(self.known)
    }

    /// Goes there; gives the rows on the way, numbered from 0.
    pub fn go(&mut self, travel: Travel) -> Range<usize> {
        let (from, behind) = (self.row, self.known + 1);
        match travel {
            Travel::Forward(count) => {
                self.row = count.map_or(behind, |count| from.saturating_add(count as usize).min(behind));
                from.min(self.known)..self.row.min(self.known)
            }
            Travel::Backward(count) => {
                self.row = count.map_or(0, |count| from.saturating_sub(count as usize));
                self.row.saturating_sub(1)..from.saturating_sub(1)
            }
            Travel::Absolute(row) if row < 0 => self.stand(behind.saturating_sub(row.unsigned_abs() as usize)),
            Travel::Absolute(row) => self.stand(row as usize),
            Travel::Relative(distance) => self.stand(from.saturating_add_signed(distance as isize)),
        }
    }

    /// Goes to one row; gives it, if there is one.
    fn stand(&mut self, row: usize) -> Range<usize> {
        self.row = row.min(self.known + 1);
        self.row.saturating_sub(1)..self.row.min(self.known)
    }
}
