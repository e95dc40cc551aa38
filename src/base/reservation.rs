//! Charges the working memory of pure functions to the statement memory of their core.
//!
//! A limit for each call does not bound a core, because any number of calls can be suspended in their [fibers](super::fiber).
//! Work outside a fiber, such as a replica's check of a row, runs alone until it ends, and is neither charged nor refused.

use super::fiber;
use crate::error::Result;
use std::{
    cell::RefCell,
    rc::{Rc, Weak},
};

/// A reservation up to this size is not charged, so that ordinary calls succeed whatever other statements hold.
const UNCHARGED_BYTES: usize = 256 << 10;

/// The statement memory of a core.
pub trait Account {
    /// Counts the bytes, and then fails with 53200 if the core is over its limit.
    fn charge(&self, bytes: usize) -> Result<()>;
    fn release(&self, bytes: usize);
}

thread_local! {
    static ACCOUNT: RefCell<Option<Weak<dyn Account>>> = const { RefCell::new(None) };
}

/// Sets the account of this thread. Simulated cores share a thread, and so the account of the core that started last.
pub fn install(account: Weak<dyn Account>) {
    ACCOUNT.set(Some(account));
}

/// The memory that one call holds. Dropping it releases the charge, also when a cancelled fiber unwinds.
#[derive(Default)]
pub struct Reservation {
    bytes: usize,
    /// Once present, it is charged with all of `bytes`.
    account: Option<Rc<dyn Account>>,
}

impl Reservation {
    pub fn of(bytes: usize) -> Result<Reservation> {
        let mut reservation = Reservation::default();
        reservation.grow(bytes)?;
        Ok(reservation)
    }

    /// Fails with 53200 if the core has no room for so many more bytes.
    pub fn grow(&mut self, mut bytes: usize) -> Result<()> {
        self.bytes += bytes;
        if self.account.is_none() && self.bytes > UNCHARGED_BYTES && fiber::is_running() {
            self.account = ACCOUNT.with_borrow(|account| account.as_ref().and_then(Weak::upgrade));
            bytes = self.bytes;
        }
        self.account.as_ref().map_or(Ok(()), |account| account.charge(bytes))
    }

    pub fn shrink(&mut self, bytes: usize) {
        let bytes = bytes.min(self.bytes);
        self.bytes -= bytes;
        if let Some(account) = &self.account {
            account.release(bytes);
        }
    }

    /// Appends an item to a list, and reserves the list's growth before it is allocated.
    pub fn push<T>(&mut self, list: &mut Vec<T>, item: T) -> Result<()> {
        if list.len() == list.capacity() {
            let more = list.len().max(4);
            self.grow(more * size_of::<T>())?;
            list.reserve_exact(more);
        }
        list.push(item);
        Ok(())
    }
}

impl Drop for Reservation {
    fn drop(&mut self) {
        self.shrink(self.bytes);
    }
}
