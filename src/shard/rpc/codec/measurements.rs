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

record!(Usage { memory_bytes, disk_bytes, parts });
record!(Sent { node, shard, fragments, rows, bytes, busy_nanos });
record!(TabletMeasured { tablet, sent, operators });

/// Older nodes read this form, so it cannot grow. `protobuf/summary.rs` sends `first_row_nanos` beside it.
impl Form for Measured {
    fn write(&self, to: &mut Writer<'_>) {
        let Measured { rows, busy_nanos, runs, usage, first_row_nanos: _ } = self;
        rows.write(to);
        busy_nanos.write(to);
        runs.write(to);
        usage.write(to);
    }

    fn read(from: &mut Reader<'_>) -> Result<Measured> {
        Ok(Measured {
            rows: Form::read(from)?,
            busy_nanos: Form::read(from)?,
            runs: Form::read(from)?,
            usage: Form::read(from)?,
            first_row_nanos: 0,
        })
    }
}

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
