//! The values that a session has drawn from sequences, for `currval` and `lastval`.

use crate::catalog::Catalog;
use std::{cell::RefCell, collections::BTreeMap, rc::Rc, sync::Arc};

/// After so many more sequences, the values of dropped ones are removed.
const PRUNE_INTERVAL: usize = 1024;

/// The values at one time.
#[derive(Clone, Default)]
pub struct DrawnValues {
    /// `currval` by oid.
    pub current: BTreeMap<u32, i64>,
    /// The sequence of the last `nextval`.
    pub last: Option<u32>,
}

/// What one session has drawn.
#[derive(Default)]
pub struct SessionSequences(RefCell<Rc<DrawnValues>>);

impl SessionSequences {
    /// The values as they are now.
    pub fn values(&self) -> Rc<DrawnValues> {
        self.0.borrow().clone()
    }

    /// The sequence of the last `nextval`, and its `currval`.
    pub fn last(&self) -> Option<(u32, i64)> {
        let values = self.0.borrow();
        values.last.and_then(|oid| Some((oid, *values.current.get(&oid)?)))
    }

    /// Replaces all values.
    pub fn restore(&self, values: Rc<DrawnValues>) {
        self.0.replace(values);
    }

    /// Records the value of `setval`, or with `is_next` that of `nextval`.
    pub fn remember(&self, (oid, value): (u32, i64), is_next: bool, catalog: impl FnOnce() -> Arc<Catalog>) {
        let mut shared = self.0.borrow_mut();
        let DrawnValues { current, last } = Rc::make_mut(&mut shared);
        if is_next {
            *last = Some(oid);
        }
        if current.insert(oid, value).is_none() && current.len().is_multiple_of(PRUNE_INTERVAL) {
            let catalog = catalog();
            current.retain(|oid, _| catalog.sequence(*oid).is_some());
        }
    }
}
