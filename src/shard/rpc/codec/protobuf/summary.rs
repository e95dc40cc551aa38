//! The summary of a fragment. Its start-up times travel in a field of their own, which older nodes skip.

#[cfg(test)]
use super::schema::{Described, Schema, Type};
use super::{Field, members, message};
use crate::{
    base::{ids::TabletId, protobuf::Wire, time::Timestamp, write::Write},
    error::Result,
    rpc::{
        self,
        codec::{Reader, Writer},
    },
    sql::{execute::Measurements, expr::SettingChange},
};

struct Summary {
    rows: u64,
    wrote: bool,
    remote: Vec<Write>,
    writers: Vec<TabletId>,
    locked: bool,
    moved: Option<Timestamp>,
    measured: Measurements,
    setting_changes: Vec<SettingChange>,
    /// Of the operators of `measured` and then of its sources; empty if none had a row.
    first_row_nanos: Vec<u64>,
    skipped: Vec<Vec<u8>>,
}

message!(Summary { 1 rows, 2 wrote, 3 remote, 4 writers, 5 locked, 6 moved, 7 measured, 8 setting_changes, 9 first_row_nanos, 10 skipped });

impl Summary {
    fn joined(self) -> rpc::Summary {
        let Summary {
            rows,
            wrote,
            remote,
            writers,
            locked,
            moved,
            mut measured,
            setting_changes,
            first_row_nanos,
            skipped,
        } = self;
        set_times(&mut measured, &mut first_row_nanos.iter());
        rpc::Summary { rows, wrote, remote, writers, locked, moved, measured, setting_changes, skipped }
    }
}

fn list_times(measured: &Measurements, times: &mut Vec<u64>) {
    times.extend(measured.operators.iter().map(|operator| operator.first_row_nanos));
    measured.sources.iter().for_each(|source| list_times(source, times));
}

fn set_times(measured: &mut Measurements, times: &mut std::slice::Iter<'_, u64>) {
    measured.operators.iter_mut().zip(times.by_ref()).for_each(|(operator, time)| operator.first_row_nanos = *time);
    measured.sources.iter_mut().for_each(|source| set_times(source, times));
}

impl Field for rpc::Summary {
    // Every change of rows sends one, so its writes are encoded without a copy.
    fn put(&self, number: u32, to: &mut Writer<'_>) {
        let rpc::Summary { rows, wrote, remote, writers, locked, moved, measured, setting_changes, skipped } = self;
        let mut times = Vec::new();
        list_times(measured, &mut times);
        if times.iter().all(|time| *time == 0) {
            times.clear();
        }
        let first_row_nanos = &times;
        members!(put to, number;
            1 => rows, 2 => wrote, 3 => remote, 4 => writers, 5 => locked, 6 => moved, 7 => measured,
            8 => setting_changes, 9 => first_row_nanos, 10 => skipped
        );
    }

    fn take<'a>(value: Wire<'a>, from: &mut Reader<'a>) -> Result<Self> {
        <Summary as Field>::take(value, from).map(Summary::joined)
    }
}

#[cfg(test)]
impl Described for rpc::Summary {
    fn describe(schema: &mut Schema) -> Type {
        Summary::describe(schema)
    }

    fn sample(random: &mut crate::base::generate::Generator) -> Option<Self> {
        Summary::sample(random).map(Summary::joined)
    }
}
