//! Makes only those rows of system relations that a query can use.
//!
//! `conditions.rs` reads from a physical plan which values the columns of each scan must have: constants, or those of a column
//! of another scan. `keys.rs` finds the objects that can have rows with such values. The scan with the fewest objects is made
//! first, and its rows restrict the scans that are joined with it. Scans that are left read their whole relations.
//!
//! Invariant: the plan runs unchanged, with all its conditions. A scan may get too many rows, but in the order of its relation.

mod conditions;
mod keys;
mod values;

use super::{Relation, Viewer, projected};
use crate::{
    base::{batch::Batch, fiber},
    error::Result,
    sql::{expr::Context, plan::Node},
};
use std::{
    collections::{BTreeMap, BTreeSet},
    rc::Rc,
};
use values::{Key, Keys, Term};

/// A query with more scans reads whole relations: the search for the next scan is quadratic.
const SCANS_MAX: usize = 64;
/// So many objects are always looked up.
const FEW_OBJECTS: usize = 32;
/// More are looked up if the catalog has so many tables for each. Making a row costs as much as reading many cached ones.
const TABLES_PER_OBJECT: usize = 16;

/// The scans of system relations in one plan, in the order of its executor's sources.
pub struct Lookups(Vec<Scan>);

struct Scan {
    relation: Option<&'static Relation>,
    columns: Vec<usize>,
    /// A row matters only if each of these columns of the relation has a value of one of its terms.
    restrictions: Vec<(usize, Rc<[Term]>)>,
}

/// The values that some columns of a relation must have.
type Allowed = BTreeMap<usize, Keys>;

impl Lookups {
    /// Evaluates nothing yet.
    pub fn of(plan: &Node, context: &Context) -> Lookups {
        Lookups(conditions::scans(plan, context))
    }

    /// The batches of each scan. A scan without an entry needs its whole relation.
    pub fn run(&self, context: &Context) -> Result<BTreeMap<usize, Vec<Batch>>> {
        let mut made = BTreeMap::new();
        if self.0.len() > SCANS_MAX {
            return Ok(made);
        }
        let viewer = Viewer::of(context);
        let mut pending = BTreeMap::from_iter(
            self.0.iter().enumerate().filter_map(|(number, scan)| Some((number, Pending::of(scan)?))),
        );
        loop {
            // The plan itself decides whether it needs a constant that fails.
            if pending.values_mut().try_for_each(|scan| scan.restrict(&made, &viewer)).is_err() {
                return Ok(BTreeMap::new());
            }
            let sizes = pending.iter().filter_map(|(number, scan)| Some((scan.objects.as_ref()?.len(), *number)));
            let next = sizes.min().filter(|(size, _)| {
                *size <= FEW_OBJECTS || viewer.catalog.tables().nth(size * TABLES_PER_OBJECT).is_some()
            });
            let Some((number, scan)) = next.and_then(|(_, number)| pending.remove_entry(&number)) else { break };
            made.insert(number, scan.batches(context)?);
        }
        Ok(made.into_iter().map(|(number, rows)| (number, projected(&rows, &self.0[number].columns))).collect())
    }
}

/// A scan whose rows are not made yet.
struct Pending {
    relation: &'static Relation,
    /// The restrictions that are not part of `allowed` yet.
    waiting: Vec<(usize, Rc<[Term]>)>,
    allowed: Allowed,
    /// The objects that can have its rows, if they are known.
    objects: Option<BTreeSet<u32>>,
}

impl Pending {
    fn of(scan: &Scan) -> Option<Pending> {
        let relation = scan.relation?;
        let objects = keys::is_always_empty(relation).then(BTreeSet::new);
        (objects.is_some() || keys::has_keys(relation, &scan.columns)).then(|| Pending {
            relation,
            waiting: scan.restrictions.clone(),
            allowed: Allowed::new(),
            objects,
        })
    }

    /// Applies the restrictions whose values have become known.
    fn restrict(&mut self, made: &BTreeMap<usize, Vec<Batch>>, viewer: &Viewer<'_>) -> Result<()> {
        fiber::charge(50 * self.waiting.len());
        let mut has_changed = false;
        for (column, terms) in self.waiting.extract_if(.., |(_, terms)| terms.iter().all(|it| it.is_known(made))) {
            let Some(mut keys) = values::keys_of(&terms, made, viewer.context)? else { continue };
            keys.retain(|key| self.allowed.get(&column).is_none_or(|before| before.contains(key)));
            self.allowed.insert(column, keys);
            has_changed = true;
        }
        if has_changed && let Some(objects) = keys::objects(viewer, self.relation, &self.allowed) {
            self.objects = Some(objects);
        }
        Ok(())
    }

    /// The rows of its objects that have allowed values.
    fn batches(&self, context: &Context) -> Result<Vec<Batch>> {
        let viewer = Viewer { only: self.objects.as_ref(), ..Viewer::of(context) };
        let is_allowed = |batch: &Batch, row: usize| {
            self.allowed.iter().all(|(column, keys)| {
                let value = batch.columns[*column].value(row);
                Key::of(&value).map_or(!value.is_null(), |key| keys.contains(&key))
            })
        };
        let all = self.relation.batches(self.relation.rows_for(&viewer))?;
        let kept =
            all.iter().map(|batch| batch.filter(&Vec::from_iter((0..batch.rows).map(|row| is_allowed(batch, row)))));
        Ok(kept.filter(|batch| batch.rows > 0).collect())
    }
}
