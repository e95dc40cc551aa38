//! Corrects the sequences of a backup of release 0.3 or earlier, which read them before the rows of multi-leader tables.

use super::{Saved, Source};
use crate::{
    base::{ids::TableId, limits::CLOCK_OFFSET_MAX, merge},
    catalog::{Sequence, SequenceValue},
    coordinator::{backup_rows, decode_catalog, encode_catalog},
    error::Result,
    node::serial_values::SerialValues,
};
use std::collections::BTreeSet;

/// The rows of a catalog whose sequences are beyond their values in some tables; `None` if those of the backup are.
pub(super) fn corrected_catalog(saved: &Saved, tables: &BTreeSet<TableId>) -> Result<Option<Vec<u8>>> {
    let manifest = &saved.manifest;
    if manifest.has_final_sequences {
        return Ok(None);
    }
    let catalog = decode_catalog(&saved.catalog()?)?;
    let mut values = SerialValues::new(&catalog);
    // In an older row, a value beyond its sequence was chosen by the application, and may be the last of the range.
    let since_seconds = manifest.taken_at.saturating_sub(2 * CLOCK_OFFSET_MAX.as_secs());
    for stored in manifest.parts.iter().filter(|stored| tables.contains(&stored.part.table)) {
        let Some(table) = catalog.table(stored.part.table).filter(|it| it.is_multi() && values.reads(it)) else {
            continue;
        };
        for rows in saved.read(&stored.chunks) {
            for row in backup_rows(&rows?) {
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
    corrected.as_ref().map(encode_catalog).transpose()
}
