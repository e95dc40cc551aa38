//! `distdb restore --database`: sends one database of a backup to a cluster or node that is in use.

use super::{
    Loaded, Post, Source,
    restore::{discard_after, send_rows},
    table::Steps,
};
use crate::{
    coordinator::{DatabaseRestore, OidTranslation, RestoreStep, TableChoice, decode_catalog},
    error::Result,
    node::Watch,
};
use std::collections::BTreeSet;

/// Restores the database that `choice` names. It appears whole or not at all.
pub fn restore_database(
    source: &dyn Source,
    choice: &TableChoice,
    post: Post<'_>,
    watch: Watch,
) -> Result<(DatabaseRestore, Loaded)> {
    let (steps, catalog) = (Steps::new(post, source, "database", choice), source.catalog()?);
    let (backup, target) = (decode_catalog(&catalog)?, |step: RestoreStep, rows: &[u8]| steps.send(step, rows));
    let DatabaseRestore { restore, id, tables, oids, notes, .. } =
        steps.take(RestoreStep::Begin { timestamp: source.timestamp() }, &catalog)?;
    let (tables, values) = (BTreeSet::from_iter(tables), OidTranslation::new(&backup, oids.into_iter().collect()));
    let fill_and_publish = || -> Result<(DatabaseRestore, Loaded)> {
        let loaded = send_rows(source, &tables, Some(&values), restore, &target, watch)?;
        let catalog = source.corrected_catalog(&tables)?.unwrap_or(catalog);
        Ok((steps.with("id", id.0).take(RestoreStep::Finish { restore }, &catalog)?, loaded))
    };
    let (mut done, loaded) = fill_and_publish().map_err(|error| discard_after(error, restore, &target))?;
    done.notes = done.notes.or(notes);
    Ok((done, loaded))
}
