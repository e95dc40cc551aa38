//! Asks a node what it is, by an export that is not stored.

use super::{
    Post,
    changes::Anchor,
    invalid_response, retry,
    serve::{Begun, Page},
};
use crate::{
    base::time::Timestamp,
    catalog::Catalog,
    coordinator::decode_catalog,
    error::Result,
    node::backup::{origin::admit, store::Store},
};

/// What can be compared with a backup that records no source.
pub(in crate::node::backup) struct Probe {
    pub catalog: Catalog,
    /// See [`Begun::created`].
    pub created: Option<Timestamp>,
    /// No table has a row.
    pub is_empty: bool,
}

impl Probe {
    pub fn take(post: Post<'_>) -> Result<Probe> {
        let read = |begun: Begun| {
            let mut number = 0_u64;
            let is_empty = loop {
                let answer = post(&format!("/backup/read?backup={}&page={number}", begun.backup), &[])?;
                let page: Page = serde_json::from_value(answer).map_err(invalid_response)?;
                if page.part.is_none() || !page.rows.unpack()?.is_empty() {
                    break page.part.is_none();
                }
                number += 1;
            };
            Ok(Probe { catalog: decode_catalog(&begun.catalog.unpack()?)?, created: begun.created, is_empty })
        };
        retry(|| with_export(post, read))
    }
}

/// Fails as a backup into this store would, if that has the backups of another source.
pub(super) fn check_admitted(store: &Store, starts_over: bool, post: Post<'_>) -> Result<()> {
    let (claim, slots) = with_export(post, |begun| Ok((begun.source, Anchor::slots(begun.anchor.as_ref()))))?;
    admit(store, claim, slots, starts_over, post).map(drop)
}

fn with_export<T>(post: Post<'_>, read: impl FnOnce(Begun) -> Result<T>) -> Result<T> {
    let answer = post("/backup/begin?skip_unavailable=true", &[])?;
    let begun: Begun = serde_json::from_value(answer).map_err(invalid_response)?;
    let end = format!("/backup/end?backup={}&stored=false", begun.backup);
    let found = read(begun);
    // If this is lost, the node releases the snapshot by itself.
    let _ = post(&end, &[]);
    found
}
