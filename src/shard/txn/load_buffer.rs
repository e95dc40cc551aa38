//! The rows that a bulk load has received and not installed yet (`load.rs`), and the memory that they take.

use crate::{
    base::pack::Pack,
    cluster::proto::PendingLoad,
    storage::lsm::{Bulk, Look},
};
use bytes::Bytes;
use std::{cell::Cell, rc::Rc};

/// What a statement has loaded and not installed.
#[derive(Default)]
pub struct Load {
    pub(super) statement: u32,
    /// Few writes so far: perhaps not worth a table.
    pub(super) packs: Vec<Pack>,
    pub(super) bulk: Option<Bulk>,
    /// The tree as the bulk was compared with it, if it was.
    pub(super) look: Option<Look>,
    /// Bytes of packs and bulk.
    pub(super) bytes: usize,
    pub(super) charge: Option<Charge>,
}

/// A load's part of the memory that the loads on all tablets of the core take, until it is dropped.
pub(super) struct Charge {
    total: Rc<Cell<usize>>,
    bytes: usize,
}

impl Charge {
    pub(super) fn new(total: &Rc<Cell<usize>>, bytes: usize) -> Charge {
        total.update(|total| total + bytes);
        Charge { total: total.clone(), bytes }
    }
}

impl Drop for Charge {
    fn drop(&mut self) {
        self.total.update(|total| total - self.bytes);
    }
}

impl Load {
    /// Its writes, for the next leader.
    pub(super) fn export(&self) -> Option<PendingLoad> {
        let packs = self.bulk.iter().map(Bulk::to_pack).chain(self.packs.iter().cloned());
        let packs: Vec<Bytes> = packs.map(|pack| pack.into_bytes().into()).collect();
        (!packs.is_empty()).then_some(PendingLoad { statement: self.statement, packs })
    }

    /// The way back. `None` if a pack cannot be decoded.
    pub(super) fn import(exported: &PendingLoad) -> Option<Load> {
        let packs = exported.packs.iter().map(|bytes| Pack::from_bytes(bytes.to_vec())).collect::<Option<Vec<_>>>()?;
        let bytes = packs.iter().map(Pack::bytes).sum();
        Some(Load { statement: exported.statement, packs, bytes, ..Load::default() })
    }

    /// Memory in use.
    pub fn bytes(&self) -> usize {
        self.bytes
    }
}
