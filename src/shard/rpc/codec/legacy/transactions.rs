//! The legacy encoding of writes, and of what a transaction tells of itself.

use crate::{
    base::write::{Write, WriteKind},
    error::Result,
    rpc::codec::{
        Form, Reader, Writer,
        form::{choice, record},
        reader::unknown_tag,
    },
    txn::{Decision, Expected, LoadStep, Outcome, ReadView, SchemaVersion, TableUse, TableUses, WaitsFor},
};

/// Whether there is a transaction, and what is expected of it, share a byte. Its first two values are those of an option.
impl Form for ReadView {
    fn write(&self, to: &mut Writer<'_>) {
        let ReadView { snapshot, transaction, statement, schema, expected, is_repeated: _ } = self;
        snapshot.write(to);
        to.byte(transaction.map_or(0, |_| 1 + u8::from(*expected == Expected::Open)));
        transaction.iter().for_each(|transaction| transaction.write(to));
        statement.write(to);
        schema.write(to);
    }

    fn read(from: &mut Reader<'_>) -> Result<ReadView> {
        let snapshot = Form::read(from)?;
        let (transaction, expected) = match from.byte()? {
            0 => (None, Expected::Nothing),
            1 => (Some(Form::read(from)?), Expected::Nothing),
            2 => (Some(Form::read(from)?), Expected::Open),
            other => return Err(unknown_tag("kind of reader", other)),
        };
        let (statement, schema) = (Form::read(from)?, Form::read(from)?);
        Ok(ReadView { transaction, statement, schema, expected, ..ReadView::at(snapshot) })
    }
}

/// Only as the last field of a call, where older builds have nothing.
impl Form for Expected {
    const BYTES_MIN: usize = 0;

    fn write(&self, to: &mut Writer<'_>) {
        if *self == Expected::Open {
            to.byte(1);
        }
    }

    fn read(from: &mut Reader<'_>) -> Result<Expected> {
        if from.is_at_end() {
            return Ok(Expected::Nothing);
        }
        match from.byte()? {
            1 => Ok(Expected::Open),
            other => Err(unknown_tag("expected state", other)),
        }
    }
}

/// No table has so many versions. The bit is set only with the feature `integrity_checks`.
const FOLLOWS_LOCKS: u32 = 1 << 31;

/// The flag is a bit of each version, so that without it the bytes are those of a plain list.
impl Form for TableUses {
    fn write(&self, to: &mut Writer<'_>) {
        let flag = if self.follows_locks { FOLLOWS_LOCKS } else { 0 };
        to.number(self.uses.len() as u64);
        for used in &self.uses {
            TableUse::new(used.table, used.version | flag).write(to);
        }
    }

    fn read(from: &mut Reader<'_>) -> Result<TableUses> {
        let mut uses: Vec<TableUse> = Form::read(from)?;
        let follows_locks = uses.iter().any(|used| used.version & FOLLOWS_LOCKS != 0);
        for used in &mut uses {
            used.version &= !FOLLOWS_LOCKS;
        }
        Ok(TableUses { uses, follows_locks, planned_with: 0 })
    }
}

record!(SchemaVersion { catalog, table });
record!(TableUse { table, version });
record!(WaitsFor { serial, waiter, holder });
record!(Write { key, kind });

choice!(WriteKind, "kind of write":
    1 Put(value),
    2 Insert(value),
    3 Delete,
    4 Lock,
);

choice!(LoadStep, "step of a load":
    1 More,
    2 Ready,
    3 Keep,
);

choice!(Decision, "decision":
    1 Commit(at),
    2 Abort,
);

choice!(Outcome, "outcome":
    1 Prepared(at),
    2 Committed(at),
    3 Unknown,
);
