//! Corrects the sequences of a backup of release 0.3 or earlier, which read them before the rows of multi-leader tables.

use super::manifest::Manifest;
use crate::{
    base::{limits::CLOCK_OFFSET_MAX, merge},
    catalog::{Sequence, SequenceValue},
    coordinator::{backup_rows, decode_catalog, encode_catalog},
    error::Result,
    node::serial_values::SerialValues,
};
use std::path::Path;

/// The rows of the catalog to publish, whose sequences are beyond their values in the manifest's parts.
pub(super) fn final_catalog(folder: &Path, manifest: &Manifest) -> Result<Vec<u8>> {
    let rows = manifest.catalog.read(folder)?;
    if manifest.has_final_sequences {
        return Ok(rows);
    }
    let catalog = decode_catalog(&rows)?;
    let mut values = SerialValues::new(&catalog);
    // In an older row, a value beyond its sequence was chosen by the application, and may be the last of the range.
    let since_seconds = manifest.taken_at.saturating_sub(2 * CLOCK_OFFSET_MAX.as_secs());
    for stored in &manifest.parts {
        let Some(table) = catalog.table(stored.part.table).filter(|it| it.is_multi() && values.reads(it)) else {
            continue;
        };
        for chunk in &stored.chunks {
            for row in backup_rows(&chunk.read(folder)?) {
                let versions = merge::versions(row?.value)?;
                let recent = versions.iter().filter(|version| version.stamp.millis() / 1000 >= since_seconds);
                recent.for_each(|version| values.note(table, version.row));
            }
        }
    }
    let mut corrected = None;
    for sequence in catalog.sequences() {
        let used = values.of(sequence).map(|last_value| SequenceValue { last_value, is_called: true });
        let initial = used.fold(sequence.initial, |one, other| sequence.options.further(one, other));
        if initial != sequence.initial {
            corrected
                .get_or_insert_with(|| catalog.clone())
                .put_sequence(Sequence { initial, ..Sequence::clone(sequence) });
        }
    }
    corrected.as_ref().map_or(Ok(rows), encode_catalog)
}
