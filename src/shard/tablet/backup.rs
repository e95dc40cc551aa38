//! Pins a core's files at one moment for a backup.

use super::TabletSet;
use crate::{
    env::queue::{Receiver, Sender},
    error::Result,
    storage::log::{LogPosition, Piece},
    txn,
};
use std::path::PathBuf;

/// The files of one core at the moment of a backup.
pub struct HeldFiles {
    /// The folder of the core's own LSM tree.
    pub tree: PathBuf,
    pub manifest: Vec<u8>,
    /// The part of the log that recovery needs.
    pub log: std::ops::Range<LogPosition>,
    pub pieces: Vec<Piece>,
}

/// The two reports of [`TabletSet::hold_files`], in order.
pub enum HoldReport {
    Halted,
    Held(Result<HeldFiles>),
}

impl TabletSet {
    /// Halts the log until an order arrives, lists the files, and keeps them until the sender of the orders is dropped.
    pub async fn hold_files(self, mut orders: Receiver<()>, reports: Sender<HoldReport>) {
        let (lsm, log) = (self.own().lsm(), self.log());
        let halt = log.halt().await;
        if reports.send(HoldReport::Halted).await.is_err() || !orders.recv_many(&mut Vec::new()).await {
            return;
        }
        let (tables, end) = (lsm.tables(), log.durable_end());
        let from = txn::needed_from(&lsm.attachment(), lsm.flushed());
        let pinned = from.map(|from| (from, log.keep(from), log.pieces(from, end)));
        drop(halt);
        let (files, _pin) = match pinned {
            Err(error) => (Err(error), None),
            Ok((from, pin, pieces)) => {
                let (tree, manifest) = (lsm.dir().to_owned(), tables.manifest().to_vec());
                (Ok(HeldFiles { tree, manifest, log: from..end, pieces }), Some(pin))
            }
        };
        if reports.send(HoldReport::Held(files)).await.is_ok() {
            orders.recv_many(&mut Vec::new()).await;
        }
    }
}
