//! A core's bound CHECK constraints and generated columns of multi-leader tables.

use crate::{
    base::{ids::TableId, merge},
    catalog::{Catalog, RowRules, Table},
    error::Result,
};
use std::{
    borrow::Cow,
    cell::{Cell, RefCell},
    collections::BTreeMap,
    sync::Arc,
};

/// Binds the rules of a table. It is a part of SQL.
pub type BindRules = fn(&Catalog, &Table) -> Result<Arc<dyn RowRules>>;

/// The rules of the tables of one version of the catalog.
pub(super) struct RuleCache {
    bind: BindRules,
    catalog: Cell<u64>,
    tables: RefCell<BTreeMap<TableId, Arc<dyn RowRules>>>,
}

impl RuleCache {
    pub fn new(bind: BindRules) -> RuleCache {
        RuleCache { bind, catalog: Cell::new(0), tables: RefCell::default() }
    }

    /// `None` if the table has none. `catalog` is a committed one, which may have another version of the table.
    pub fn get(&self, catalog: &Catalog, table: &Table) -> Result<Option<Arc<dyn RowRules>>> {
        if !table.has_row_rules() {
            return Ok(None);
        }
        let Some(own) = catalog.table(table.id).filter(|own| own.version == table.version) else {
            return (self.bind)(catalog, table).map(Some);
        };
        let cached = self.tables.borrow().get(&table.id).filter(|_| self.catalog.get() == catalog.version()).cloned();
        if cached.is_some() {
            return Ok(cached);
        }
        // Binding may suspend a fiber, so the version is compared again.
        let rules = (self.bind)(catalog, own)?;
        if self.catalog.replace(catalog.version()) != catalog.version() {
            self.tables.borrow_mut().clear();
        }
        self.tables.borrow_mut().insert(table.id, rules.clone());
        Ok(Some(rules))
    }

    /// See [`RowRules::complete`].
    pub fn complete<'r>(
        &self,
        catalog: &Catalog,
        table: &Table,
        row: &'r [u8],
        are_used: bool,
    ) -> Result<Cow<'r, [u8]>> {
        let rules = if table.has_computed_columns() { self.get(catalog, table)? } else { None };
        rules.map_or(Ok(Cow::Borrowed(row)), |rules| rules.complete(row, &|_| are_used).map(Cow::Owned))
    }

    /// Whether all siblings of a record satisfy NOT NULL and the validated CHECK constraints.
    pub fn allows(&self, catalog: &Catalog, table: &Table, record: &[u8]) -> Result<bool> {
        // The types of a table that is being restored are not in the catalog yet.
        let rules = if table.is_companion() { None } else { self.get(catalog, table)? };
        for version in merge::versions(record)? {
            if table.forbidden_null(version.row)?.is_some()
                || rules.as_ref().is_some_and(|rules| rules.check_stored(version.row).is_err())
            {
                return Ok(false);
            }
        }
        Ok(true)
    }
}
