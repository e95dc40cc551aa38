//! Orders the items of a dump: by phase, as far as their dependencies allow.

use super::{Step, setting_list};
use crate::{
    base::{fiber, sqlstate::SqlState},
    catalog::Catalog,
    error::{Error, Result},
};
use std::collections::{BTreeMap, BTreeSet};

#[derive(Clone, Copy, PartialEq, Eq, PartialOrd, Ord)]
pub enum Phase {
    Start,
    Schemas,
    Sequences,
    /// Early, because a domain takes no new constraint once an array or a composite column uses it.
    Routines,
    Types,
    Relations,
    /// Before any routine runs, so that none runs as the restoring role in place of its owner.
    Owners,
    Privileges,
    Rows,
    Indexes,
    /// Those with a regclass column, which may name an index.
    RowsWithNames,
    /// After the rows: a multi-leader table may have rows that are newer than the snapshot.
    SequenceValues,
    Constraints,
    Triggers,
    Comments,
    /// Late, so that default privileges apply to no restored object.
    Database,
    /// Last, because a query can fail on today's rows.
    Refreshes,
}

/// What an item can wait for.
#[derive(Clone, Copy, PartialEq, Eq, PartialOrd, Ord)]
pub enum Key {
    Created(u32),
    /// The materialized views that a view or routine reads are filled, and so is the view itself.
    Refreshed(u32),
}

/// Steps that stay together.
pub struct Item {
    pub phase: Phase,
    pub provides: Option<Key>,
    /// Those that no item provides are built in.
    pub needs: BTreeSet<Key>,
    pub steps: Vec<Step>,
    pub search_path: Vec<String>,
    pub placeholder: Option<Placeholder>,
}

/// Stands in for an item to break a cycle. The item replaces it later.
pub struct Placeholder {
    pub needs: Vec<u32>,
    pub statement: Option<String>,
}

/// The steps of all items. Fails with 0A000 for a cycle that no placeholder breaks.
pub fn sorted(mut items: Vec<Item>, catalog: &Catalog) -> Result<Vec<Step>> {
    items.sort_by_key(|item| item.phase);
    let mut waiting: BTreeMap<Key, Vec<usize>> =
        items.iter().filter_map(|it| Some((it.provides?, Vec::new()))).collect();
    for (place, item) in items.iter_mut().enumerate() {
        item.needs.retain(|key| waiting.contains_key(key));
        item.needs.iter().for_each(|key| waiting.entry(*key).or_default().push(place));
    }
    let (mut ready, mut blocked): (BTreeSet<usize>, BTreeSet<usize>) =
        (0..items.len()).partition(|place| items[*place].needs.is_empty());
    let (mut steps, mut search_path) = (Vec::new(), None::<Vec<String>>);
    loop {
        fiber::charge(500);
        // Cycles are broken before the next phase begins, as that may call the routines in them.
        let next_phase = ready.first().map(|place| items[*place].phase);
        let is_overdue = |item: &Item| next_phase.is_none_or(|next| next > item.phase.max(Phase::Relations));
        let is_possible = |it: &Placeholder| it.needs.iter().all(|oid| !waiting.contains_key(&Key::Created(*oid)));
        let mut overdue = blocked.iter().copied().take_while(|place| is_overdue(&items[*place]));
        let breaker = overdue.find(|place| items[*place].placeholder.as_ref().is_some_and(is_possible));
        let Some(place) = breaker.or_else(|| ready.pop_first()) else { break };
        let item = &mut items[place];
        let own: Vec<Step> = match item.placeholder.take().filter(|_| breaker.is_some()) {
            Some(placeholder) => {
                item.steps
                    .iter_mut()
                    .for_each(|it| it.statement = it.statement.replacen("CREATE", "CREATE OR REPLACE", 1));
                placeholder.statement.into_iter().map(Step::print).collect()
            }
            None => std::mem::take(&mut item.steps),
        };
        if !own.is_empty() && search_path.as_ref() != Some(&item.search_path) {
            steps.push(Step::print(format!("SET search_path = {}", setting_list(&item.search_path))));
            search_path = Some(item.search_path.clone());
        }
        steps.extend(own);
        let Some(key) = item.provides else { continue };
        for place in waiting.remove(&key).unwrap_or_default() {
            items[place].needs.remove(&key);
            if items[place].needs.is_empty() {
                blocked.remove(&place);
                ready.insert(place);
            }
        }
    }
    if blocked.is_empty() {
        return Ok(steps);
    }
    let names =
        waiting.into_keys().filter_map(|(Key::Created(oid) | Key::Refreshed(oid))| catalog.schema_and_name(oid));
    let names: BTreeSet<&str> = names.map(|(_, name)| name).take(20).collect();
    Err(Error::new(SqlState::FEATURE_NOT_SUPPORTED, "cannot dump objects whose definitions depend on each other")
        .with_detail(format!("These are in the cycle or depend on it: {}.", Vec::from_iter(names).join(", ")))
        .with_hint("Use distdb backup."))
}
