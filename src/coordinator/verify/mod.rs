//! The checks of `distdb verify`: indexes against tables, constraints, and replicas against each other.
//!
//! A run is a series of short steps. The node keeps nothing between two of them: the caller passes a cursor back. A step checks
//! pages, each a few hundred keys of one table or index on one tablet.
//!
//! Invariants:
//! - It takes no lock and changes no row, and holds one page of each replica at a time.
//! - A page and all that it is compared with are read at one snapshot, so concurrent writes cause no finding. Multi-leader
//!   replicas have no common snapshot; `source.rs` and `multi.rs` say what they use instead.
//! - A fault is reported only if a second check at a new snapshot finds it too, with the same definition of the table. That rules
//!   out schema changes, moves and failovers as its cause.
//!
//! Start at [`step`].

mod constraints;
mod cursor;
mod finding;
mod gaps;
mod indexes;
mod multi;
mod replicas;
mod rows;
mod source;

pub use finding::{Finding, FindingKind};

use super::{
    partitions::TableName,
    state::{cold_sort, shared::Core},
};
use crate::{
    base::{
        boxed::boxed,
        ids::{IndexId, TableId},
        sqlstate::SqlState,
    },
    catalog::{Catalog, Table},
    error::{Error, Result},
    sql::bind::outdated_indexes::reason,
};
use cursor::{Cursor, Unit};
use finding::{Checked, qualified_name};
use gaps::Gaps;
use rows::Checker;
use serde::Serialize;
use source::{Basis, Source};
use std::{rc::Rc, sync::Arc, time::Duration};

/// A step ends with the first page after this time, or with the page that brings it to so many findings.
const STEP_TIME: Duration = Duration::from_secs(1);
const STEP_FINDINGS: usize = 1000;
/// The pause before a page that has failed is tried again.
const RETRY_PAUSE: Duration = Duration::from_millis(500);

/// What to check. Without any name, that is every table of every database, and the catalog's replicas.
#[derive(Clone, Debug, Default)]
pub struct VerifyScope {
    pub database: Option<String>,
    /// `table` or `schema.table`.
    pub table: Option<String>,
}

/// The result of one step.
#[derive(Clone, Debug, Default, Serialize)]
pub struct VerifyStep {
    /// To be passed to the next step. `None` after the last.
    pub cursor: Option<String>,
    pub findings: Vec<Finding>,
    /// The rows and index entries that this step has checked.
    pub rows: u64,
    pub entries: u64,
    /// The number of tables in the scope, and the table that the next step begins with.
    pub tables: usize,
    pub table: Option<String>,
    /// The progress of the run, in partitions of tables and indexes.
    pub done: u64,
    pub total: u64,
}

/// Checks the next pages after a cursor, or the first ones. A call that fails may be repeated.
pub(super) async fn step(core: &Rc<Core>, scope: &VerifyScope, cursor: Option<&str>) -> Result<VerifyStep> {
    let is_first = cursor.is_none();
    let mut cursor = cursor.map_or_else(|| Ok(Cursor::default()), Cursor::decode)?;
    let mut basis = Basis::take(&core.shard, &cursor.gaps).await?;
    let selection = cursor.select(|| Selection::resolve(scope, &basis.catalog))?;
    let (env, mut step) = (core.shard.env(), VerifyStep::default());
    let (until, mut tables) = (env.now() + STEP_TIME, selection.tables(&basis.catalog));
    if is_first {
        step.findings.extend(tables.iter().flat_map(|table| outdated_indexes(&basis.catalog, table)));
    }
    let mut version = basis.catalog.version();
    loop {
        if version != basis.catalog.version() {
            (version, tables) = (basis.catalog.version(), selection.tables(&basis.catalog));
        }
        let Some(unit) = cursor.locate(&basis.catalog, &tables, &mut step.findings) else { break };
        if env.now() >= until || step.findings.len() >= STEP_FINDINGS {
            step.table = Some(unit.name(&basis.catalog));
            step.cursor = Some(cursor.encode()?);
            break;
        }
        let outcome = boxed(check_twice(core, &mut basis, &unit, &mut cursor.gaps)).await;
        step.findings.append(&mut cursor.gaps.notes);
        match outcome {
            Ok(Some(checked)) => {
                let name = unit.name(&basis.catalog);
                step.findings.extend(checked.faults.into_iter().map(|fault| fault.finding(&basis.catalog, &name)));
                match &unit.part {
                    Some(part) if part.index == IndexId::PRIMARY => step.rows += checked.keys,
                    Some(_) => step.entries += checked.keys,
                    None => {}
                }
                cursor.advance(checked.next);
            }
            Ok(None) => {}
            Err(error) if cursor.gaps.may_retry(basis.silent_tablet()) => {
                tracing::debug!(%error, "a page could not be verified, and is tried again");
                env.sleep(RETRY_PAUSE).await;
                basis = Basis::take(&core.shard, &cursor.gaps).await?;
            }
            Err(error) => {
                let message = format!("tablet {} was not checked completely: {}", unit.tablet, error.message());
                step.findings.push(Finding::note(FindingKind::Unchecked, unit.name(&basis.catalog), message));
                cursor.advance(None);
                basis = Basis::take(&core.shard, &cursor.gaps).await?;
            }
        }
        env.yield_if_needed().await;
    }
    (step.done, step.total) = cursor.progress(&basis.catalog, &tables);
    step.tables = tables.iter().filter(|table| !table.is_companion()).count();
    Ok(step)
}

/// Checks a page, and again at a new snapshot if it has faults. `None` if its table has changed, so that it must be located anew.
async fn check_twice(core: &Rc<Core>, basis: &mut Basis, unit: &Unit, gaps: &mut Gaps) -> Result<Option<Checked>> {
    let first = check_page(core, basis, unit, gaps).await?;
    if first.faults.is_empty() {
        return Ok(Some(first));
    }
    *basis = Basis::take(&core.shard, gaps).await?;
    if unit.part.as_ref().is_some_and(|part| !part.is_current(&basis.catalog)) {
        return Ok(None);
    }
    let mut second = check_page(core, basis, unit, gaps).await?;
    second.faults.retain(|fault| first.faults.contains(fault));
    second.end_at(first.next);
    Ok(Some(second))
}

async fn check_page(core: &Rc<Core>, basis: &Basis, unit: &Unit, gaps: &mut Gaps) -> Result<Checked> {
    let mut checked = match &unit.part {
        Some(part) if part.table.is_multi() => boxed(multi::check_page(core, basis, unit, part, gaps)).await?,
        part => {
            let source = Source::Leaders(basis);
            let page = source.page(unit, unit.keys.clone()).await?;
            let mut checked = Checked::of(&page);
            boxed(replicas::compare(basis, unit, &page, gaps, &mut checked)).await?;
            if let Some(part) = part {
                boxed(Checker::check(core, source, part, &page, &mut checked)).await?;
            }
            checked
        }
    };
    checked.drop_later_faults();
    Ok(checked)
}

/// A scope with its names resolved, so that a rename or a drop does not end the run.
#[derive(Clone, Copy, Debug, PartialEq, Eq, Serialize, serde::Deserialize)]
enum Selection {
    All,
    Database(crate::base::ids::DatabaseId),
    Table(TableId),
}

impl Selection {
    fn resolve(scope: &VerifyScope, catalog: &Catalog) -> Result<Selection> {
        let database = scope.database.as_ref().map(|name| {
            catalog.database(name).ok_or_else(|| {
                Error::new(SqlState::INVALID_CATALOG_NAME, format!("database \"{name}\" does not exist"))
                    .with_hint("`SELECT datname FROM pg_database` lists the databases.")
            })
        });
        Ok(match (database.transpose()?, scope.table.clone()) {
            (_, Some(name)) => {
                Selection::Table(TableName::Table { database: scope.database.clone(), name }.resolve(catalog)?.id)
            }
            (Some(database), None) => Selection::Database(database.id),
            (None, None) => Selection::All,
        })
    }

    /// In ascending order, with the hidden tables that hold their salted keys.
    fn tables(self, catalog: &Catalog) -> Vec<Arc<Table>> {
        let is_selected = |table: &&Arc<Table>| match self {
            Selection::All => true,
            Selection::Database(id) => catalog.schema(table.schema).is_some_and(|schema| schema.database == id),
            Selection::Table(id) => table.id == id,
        };
        let mut tables = Vec::new();
        for table in catalog.tables_to_back_up().filter(is_selected) {
            tables.push(table.clone());
            tables.extend(table.salting().and_then(|salting| catalog.table(salting.companion)).cloned());
        }
        cold_sort::by_key(&mut tables, |table| table.id);
        tables
    }
}

/// A fault for each index of a table with keys of other time zone rules, and a note for each that only may have other keys.
fn outdated_indexes(catalog: &Catalog, table: &Table) -> Vec<Finding> {
    let findings = table.indexes.iter().filter(|index| index.copy_of.is_none()).filter_map(|index| {
        let reason = reason(catalog, table, index)?;
        let (table, message) = (qualified_name(catalog, table), reason.describe(index));
        Some(match reason {
            crate::catalog::index::Outdated::Corrected => Finding::note(FindingKind::Skipped, table, message),
            _ => Finding { kind: FindingKind::WrongEntry, table, key: Some("any row".into()), message },
        })
    });
    findings.collect()
}

/// The notes about the parts of a table that promise nothing, and so are not checked.
fn skipped(catalog: &Catalog, table: &Table) -> Vec<Finding> {
    let indexes = table.indexes.iter().filter(|index| index.copy_of.is_none());
    let indexes = indexes.filter(|index| index.method.has_entries() && !index.is_complete());
    let indexes = indexes.map(|index| match index.state == crate::catalog::IndexState::Stale {
        true => format!("index \"{}\" is stale, because a function that it calls has changed", index.name),
        false => format!("index \"{}\" is invalid or being built", index.name),
    });
    let checks = table.checks.iter().filter(|check| !check.validated).map(|check| &check.name);
    let keys = table.foreign_keys.iter().filter(|key| !key.validated).map(|key| &key.name);
    let constraints = checks.chain(keys).map(|name| format!("constraint \"{name}\" is NOT VALID"));
    let domains = constraints::has_unvalidated_domain(catalog, table)
        .then(|| "its domains, because a constraint of one is NOT VALID".to_owned());
    let note = |message| Finding::note(FindingKind::Skipped, qualified_name(catalog, table), message);
    indexes.chain(constraints).chain(domains).map(note).collect()
}
