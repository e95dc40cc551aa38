//! How a message names tables: by id and version, if the sender's own catalog has the very same; the receiver takes it from
//! its own. A table that no catalog has (a transaction has made or changed it, and is still open) travels with all it has.

use super::{
    context::CatalogForm,
    form::Form,
    reader::{Reader, broken, unknown_tag},
    writer::Writer,
};
use crate::{
    base::{ids::TableId, sqlstate::SqlState},
    catalog::{IndexColumn, Table},
    error::{Error, Result},
};
use std::sync::Arc;

const VERSION: u8 = 0;
const WHOLE: u8 = 1;

/// The end of the message with which a receiver refuses a version. Senders recognize it, so it is part of the protocol.
const OTHER_VERSION: &str = "\" has another version on another node";

/// Whether a request was refused unread because a change of one of its tables has reached only one of the two nodes.
pub(crate) fn lacks_table_version(error: &Error) -> bool {
    error.is_stale_catalog() && error.message().ends_with(OTHER_VERSION)
}

impl Form for Arc<Table> {
    const BYTES_MIN: usize = 2;

    fn write(&self, to: &mut Writer<'_>) {
        let known = to
            .catalog()
            .filter(|_| to.catalog_form != CatalogForm::WholeWithTables)
            .and_then(|catalog| catalog.table(self.id));
        if known.is_some_and(|known| Arc::ptr_eq(known, self) || known == self) {
            to.byte(VERSION);
            self.id.write(to);
            return self.version.write(to);
        }
        to.byte(WHOLE);
        to.shared_with(self, |to| to.named(&**self));
    }

    fn read(from: &mut Reader<'_>) -> Result<Arc<Table>> {
        match from.byte()? {
            VERSION => {
                let (id, version) = (TableId::read(from)?, u32::read(from)?);
                match from.catalog()?.table(id) {
                    Some(table) if table.version == version => Ok(table.clone()),
                    Some(table) => {
                        let message = format!("table \"{}{OTHER_VERSION}", table.name);
                        Err(other_version(&message, u64::from(version), u64::from(table.version)))
                    }
                    None => {
                        Err(other_version(&format!("table {id} is unknown on another node"), u64::from(version), 0))
                    }
                }
            }
            WHOLE => from.shared_with(|from| {
                let table: Table = from.named("table")?;
                if is_sound(&table) { Ok(Arc::new(table)) } else { Err(broken("a table has an index on no column")) }
            }),
            tag => Err(unknown_tag("table", tag)),
        }
    }
}

/// Whether all columns that keys and indexes name are there.
fn is_sound(table: &Table) -> bool {
    let keys = table.primary_key.iter().flat_map(|key| key.columns.iter().copied());
    let indexes = table.indexes.iter().flat_map(|index| {
        let is_computed = |part: &&IndexColumn| part.expression().is_some_and(|place| place < index.expressions.len());
        let parts = index.columns.iter().filter(move |part| !is_computed(part));
        parts.map(|part| part.column).chain(index.include.iter().copied())
    });
    keys.chain(indexes).all(|column| usize::from(column.0) < table.columns.len())
}

/// Sender and receiver do not have the same yet: soon they will.
pub(super) fn other_version(message: &str, sent: u64, here: u64) -> Error {
    let error = Error::new(SqlState::SERIALIZATION_FAILURE, message.to_owned())
        .with_detail(format!("The plan was made for version {sent}; here it is version {here} (0: it does not exist)."))
        .with_hint("The definition is being changed. Run the transaction again.")
        .with_stale_catalog();
    if sent < here { error.with_outdated_sender() } else { error }
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn only_a_receiver_with_a_later_version_blames_the_sender() {
        let errors = [(3, 4), (4, 3), (4, 0)].map(|(sent, here)| other_version("differs", sent, here));
        assert!(errors.iter().all(Error::is_stale_catalog));
        assert_eq!(errors.map(|error| error.has_outdated_sender()), [true, false, false]);
    }
}
