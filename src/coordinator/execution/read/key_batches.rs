//! Combines the reads by key of several statements that one task runs at the same time, into one call to each core.

use crate::{
    base::ids::TabletId,
    env::signal::Signal,
    error::{Error, Result},
    kv::{
        Kv,
        reads::{self, Fetched},
    },
    tablet::reads::BatchView,
};
use std::cell::RefCell;

/// The keys that were asked for at one snapshot. Each statement waits for one at a time, which bounds a batch.
pub(crate) struct KeyBatches {
    kv: Kv,
    view: BatchView,
    keys: RefCell<Vec<(TabletId, Vec<u8>)>>,
    /// Of the first keys, until their readers take them.
    values: RefCell<Vec<Option<Fetched>>>,
    changed: Signal,
}

impl KeyBatches {
    pub fn new(kv: Kv, view: BatchView) -> KeyBatches {
        KeyBatches { kv, view, keys: RefCell::default(), values: RefCell::default(), changed: Signal::new() }
    }

    /// The value of a row. Fails if it has to be read by itself.
    pub async fn read(&self, key: (TabletId, Vec<u8>)) -> Result<Option<Vec<u8>>> {
        let place = self.keys.borrow().len();
        self.keys.borrow_mut().push(key);
        self.changed.set();
        loop {
            let answered = self.values.borrow_mut().get_mut(place).map(Option::take);
            if let Some(fetched) = answered {
                return fetched.map(|it| it.value).ok_or_else(|| Error::internal("a batch has left out a key"));
            }
            self.changed.wait().await;
        }
    }

    /// Answers the readers, and never ends. Poll it after them, so that it finds the keys of all.
    pub async fn serve<T>(&self) -> T {
        loop {
            let answered = self.values.borrow().len();
            let keys = self.keys.borrow()[answered..].to_vec();
            if keys.is_empty() {
                self.changed.wait().await;
                continue;
            }
            let fetched = reads::fetch(&self.kv, self.view, &keys).await;
            self.values.borrow_mut().extend(fetched);
            self.changed.set();
        }
    }
}
