//! The form of what EXPLAIN ANALYZE measures. It is nested like the plan.

use super::{
    form::{Form, record},
    reader::Reader,
    writer::Writer,
};
use crate::{
    error::Result,
    sql::execute::{Measured, Measurements, Sent, TabletMeasured, spill::Usage},
};

record!(Measured { rows, busy_nanos, runs, usage });
record!(Usage { memory_bytes, disk_bytes, parts });
record!(Sent { node, shard, fragments, rows, bytes, busy_nanos });
record!(TabletMeasured { tablet, sent, operators });

impl Form for Measurements {
    const BYTES_MIN: usize = 3;

    fn write(&self, to: &mut Writer<'_>) {
        to.nested(|to| {
            self.operators.write(to);
            self.sources.write(to);
            self.tablets.write(to);
        });
    }

    fn read(from: &mut Reader<'_>) -> Result<Measurements> {
        from.nested(|from| {
            Ok(Measurements { operators: Form::read(from)?, sources: Form::read(from)?, tablets: Form::read(from)? })
        })
    }
}
