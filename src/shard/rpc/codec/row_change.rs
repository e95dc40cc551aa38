//! The encoding of write programs.

use super::{
    form::{Form, choice, record},
    reader::{Reader, unknown_tag},
    writer::Writer,
};
use crate::{
    error::Result,
    rpc::row_change::ChangeRef,
    sql::program::change::{Action, Code, CompiledChange, Results},
};
use std::sync::Arc;

const ID: u8 = 1;
const WHOLE: u8 = 2;

record!(Code { inserts, filter, action, results, looks_first });
record!(Results { checks, returning });

choice!(Action, "action of a row program":
    1 Update { positions, values },
    2 Delete,
    3 Keep,
    4 Lock,
);

/// The id of a program. Only committed tables have programs, so a version stands for one definition. The hash is a cryptographic one
/// because all roles share a core's programs.
fn id_of(change: &CompiledChange) -> &[u8; 16] {
    change.id.get_or_init(|| {
        let mut bytes = Vec::new();
        let to = &mut Writer::new(&mut bytes, None);
        (change.table.id, (change.table.version, change.table.storage)).write(to);
        change.code.write(to);
        let hash = ring::digest::digest(&ring::digest::SHA256, &bytes);
        std::array::from_fn(|at| hash.as_ref()[at])
    })
}

impl Form for ChangeRef {
    fn write(&self, to: &mut Writer<'_>) {
        let (tag, id) = match self {
            ChangeRef::Shared(change) => (ID, id_of(change)),
            ChangeRef::Id(id) => (ID, id),
            ChangeRef::Whole(change) => (WHOLE, id_of(change)),
        };
        to.byte(tag);
        id.write(to);
        if let ChangeRef::Whole(change) = self {
            change.table.write(to);
            change.code.write(to);
        }
    }

    fn read(from: &mut Reader<'_>) -> Result<ChangeRef> {
        match (from.byte()?, <[u8; 16]>::read(from)?) {
            (ID, id) => Ok(ChangeRef::Id(id)),
            (WHOLE, id) => {
                let mut change = CompiledChange::new(Form::read(from)?, Form::read(from)?);
                change.id = id.into();
                Ok(ChangeRef::Whole(Arc::new(change)))
            }
            (tag, _) => Err(unknown_tag("row program", tag)),
        }
    }
}
