//! Where the batches of a scan end.

use crate::base::batch::Batch;

/// A scan that has read so many rows decodes late. Its batches then end with the step that brings them to as many.
pub(super) const LATE_ROWS_MIN: usize = 256;

/// Tells when a batch is full without measuring it after each row.
pub(super) struct Gauge {
    pub rows_max: usize,
    pub bytes_max: usize,
    /// What the batch was last measured to hold, and the stored bytes of the rows since.
    pub estimate: usize,
    /// Stored rows that were read for the batch, and how many may be if they are filtered.
    pub read: usize,
    pub read_max: usize,
}

impl Gauge {
    pub fn is_full(&mut self, batch: &Batch) -> bool {
        if batch.rows >= self.rows_max {
            return true;
        }
        if self.estimate < self.bytes_max {
            return false;
        }
        // Less than is stored if only some columns are read.
        self.estimate = batch.bytes();
        self.estimate >= self.bytes_max / 4 * 3
    }

    /// The same after many rows were filtered at once.
    pub fn has_enough(&mut self, batch: &Batch) -> bool {
        self.estimate = batch.bytes();
        batch.rows >= LATE_ROWS_MIN || self.read >= self.read_max || self.is_full(batch)
    }
}
