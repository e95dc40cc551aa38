//! CREATE SCHEMA with the statements that fill it.

use super::{CatalogEdit, Editor};
use crate::{error::Result, sql::syntax::objects::SchemaScript};

impl CatalogEdit for SchemaScript {
    fn tag(&self) -> &'static str {
        "CREATE SCHEMA"
    }

    fn apply(&self, edit: &mut Editor<'_>) -> Result<()> {
        edit.effects.script = Some(self.clone());
        Ok(())
    }
}
