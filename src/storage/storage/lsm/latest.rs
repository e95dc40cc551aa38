//! The newest version of every key of a range, tombstones among them.
//!
//! For those who copy what has changed after some time: tables in which nothing did are not read. Rows come whole, and long
//! keys are left out.

use super::{
    cursor::merge_of,
    deleted::Deleted,
    long::Joiner,
    merge::{Merge, Source},
    retention::{Retention, View},
    run::{Reading, Walk},
    spare::Spare,
    version::{Snapshot, Version},
};
use crate::{
    base::{
        boxed::boxed,
        row::long::{self, Unread},
        time::Timestamp,
    },
    error::Result,
};
use std::{
    ops::{Bound, RangeBounds},
    rc::Rc,
};

/// See the module.
pub struct Latest {
    merge: Merge,
    retention: Rc<Retention>,
    view: View,
    /// Of the version it stands on.
    timestamp: Timestamp,
    /// It was deleted with a range since.
    is_deleted: bool,
    last_key: Option<Vec<u8>>,
    deleted: Deleted,
    /// Whether a damaged block was passed over; `None` if that is an error.
    has_skipped: Option<bool>,
    joiner: Joiner,
    since: Timestamp,
    end: Bound<Vec<u8>>,
}

impl Latest {
    /// Begins at `from`. Of keys that were not written after `since` some are left out.
    pub(super) fn new(
        snapshot: Rc<Snapshot>,
        retention: Rc<Retention>,
        (from, end): (Vec<u8>, Bound<Vec<u8>>),
        since: Timestamp,
        reading: Reading,
        joiner: Joiner,
    ) -> Latest {
        // What a range deletes may be as old as can be.
        let any_deleted = snapshot.deleted.iter().any(|range| range.at > since);
        let levels = snapshot.version.levels.iter().map(|tables| {
            let may_be_later = tables.iter().filter(|table| {
                let properties = &table.meta.properties;
                any_deleted || properties.newest > since || !properties.provisionals.is_empty()
            });
            may_be_later.filter(|table| long::column_of(table.meta.smallest()).is_none()).cloned().collect()
        });
        let version = Rc::new(Version::new(levels.collect(), Vec::new()));
        let narrowed = Snapshot::new(snapshot.active.clone(), snapshot.sealed.clone(), version);
        let merge = merge_of(&narrowed, &(Bound::Included(from), end.clone()), true, reading, &Spare::default());
        let view = View::at(Timestamp::MAX);
        let (timestamp, deleted) = (Timestamp::MIN, snapshot.deleted.clone());
        Latest {
            merge,
            retention,
            view,
            timestamp,
            is_deleted: false,
            last_key: None,
            deleted,
            has_skipped: None,
            joiner,
            since,
            end,
        }
    }

    /// Makes it pass over damaged blocks. Their keys are then missing, or have older versions.
    pub fn skip_damage(&mut self) {
        self.has_skipped.get_or_insert(false);
    }

    /// Whether it has passed over a damaged block.
    pub fn has_skipped(&self) -> bool {
        self.has_skipped == Some(true)
    }

    /// Goes to the next key; false at the end.
    pub async fn next(&mut self) -> Result<bool> {
        loop {
            match self.merge.step()? {
                Walk::Entry => {}
                Walk::Load => {
                    match &mut self.has_skipped {
                        Some(has_skipped) => *has_skipped |= self.merge.load_or_skip().await?,
                        None => self.merge.load().await?,
                    }
                    continue;
                }
                Walk::End => return Ok(false),
            }
            let Some(source) = self.merge.current() else { return Ok(false) };
            if self.last_key.as_deref() == Some(source.key()) || long::column_of(source.key()).is_some() {
                continue;
            }
            let Some(at) = self.view.sees(source.timestamp(), &self.retention.provisional.borrow()) else { continue };
            self.is_deleted = self.deleted.hides(source.key(), at);
            let deleted = if self.is_deleted { self.deleted.last_over(source.key(), Timestamp::MAX) } else { None };
            self.timestamp = deleted.unwrap_or(at);
            self.last_key = Some(source.key().to_vec());
            // Outside of what was asked for, a newer version may be in a table that is not read, and the values of this one gone.
            let keys = (Bound::<&[u8]>::Unbounded, self.end.as_ref().map(Vec::as_slice));
            let is_wanted = at > self.since && RangeBounds::<[u8]>::contains(&keys, source.key());
            let row = source.value().filter(|_| is_wanted && !self.is_deleted).unwrap_or_default();
            while !self.joiner.try_join((source.key(), row), at, Unread::default())? {
                boxed(self.joiner.load()).await?;
            }
            return Ok(true);
        }
    }

    /// The user key.
    pub fn key(&self) -> &[u8] {
        self.merge.current().map_or(&[], Source::key)
    }

    /// Its newest value; `None` if it was deleted. A row that was not written after `since` may lack its long values.
    pub fn value(&self) -> Option<&[u8]> {
        self.joiner.row().or_else(|| self.merge.current().filter(|_| !self.is_deleted).and_then(Source::value))
    }

    /// When it was written.
    pub fn timestamp(&self) -> Timestamp {
        self.timestamp
    }
}
