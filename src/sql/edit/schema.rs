//! CREATE SCHEMA with the statements that fill it.

use super::{CatalogEdit, Editor};
use crate::error::Result;

/// The coordinator runs these statements one by one.
#[derive(Clone, Debug)]
pub struct SchemaScript {
    /// CREATE SCHEMA without its elements.
    pub head: String,
    /// In an order in which they may refer to each other.
    pub elements: Vec<String>,
}

impl CatalogEdit for SchemaScript {
    fn tag(&self) -> &'static str {
        "CREATE SCHEMA"
    }

    fn apply(&self, edit: &mut Editor<'_>) -> Result<()> {
        edit.effects.script = Some(self.clone());
        Ok(())
    }
}
