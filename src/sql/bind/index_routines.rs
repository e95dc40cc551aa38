//! Finds the routines that an index may call, directly or through others.

use crate::{
    base::ids::SchemaId,
    catalog::{Catalog, Index, Routine},
    sql::parse::{called_names_in, names_in},
};
use std::collections::{BTreeMap, BTreeSet};

/// What each routine calls directly, by its oid and the search path.
pub type Callees = BTreeMap<(u32, Vec<String>), Vec<u32>>;

/// Their oids, for an index that was built under the search path `path`.
pub fn routines_of(catalog: &Catalog, index: &Index, path: &[String], callees: &mut Callees) -> BTreeSet<u32> {
    let first = index.stored_sql().flat_map(|sql| &sql.meanings().routines).map(|it| it.oid).collect();
    let mut found = reachable(first, |oid, open| {
        if let Some(routine) = catalog.routine(oid) {
            let known = callees.entry((oid, path.to_vec()));
            open.extend_from_slice(known.or_insert_with(|| used_by(catalog, routine, path)));
        }
    });
    found.retain(|oid| catalog.routine(*oid).is_some());
    found
}

/// The oids in `open`, and all that `follow` adds to it. It is called once for each.
pub fn reachable(mut open: Vec<u32>, mut follow: impl FnMut(u32, &mut Vec<u32>)) -> BTreeSet<u32> {
    let mut seen = BTreeSet::new();
    while let Some(oid) = open.pop() {
        if seen.insert(oid) {
            follow(oid, &mut open);
        }
    }
    seen
}

/// The objects that a routine depends on, and the routines that it may find by name.
pub fn used_by(catalog: &Catalog, routine: &Routine, path: &[String]) -> Vec<u32> {
    [named_callees(catalog, routine, path), routine.uses.clone()].concat()
}

/// The routines that a body may find by name when it runs.
pub fn named_callees(catalog: &Catalog, caller: &Routine, path: &[String]) -> Vec<u32> {
    if caller.meanings.is_some() {
        return Vec::new();
    }
    let (called, is_in_reach) = (called_names_in(&caller.body), reach_of(catalog, caller, path));
    let named = catalog.routines().filter(|callee| called.contains(&callee.name) && is_in_reach(callee.schema));
    named.map(|callee| callee.oid).collect()
}

/// Whether a body may find names in a schema. Those that it has nothing to do with do not count: their owners must not be able to
/// make others' indexes stale.
pub fn reach_of<'a>(catalog: &'a Catalog, caller: &'a Routine, path: &'a [String]) -> impl Fn(SchemaId) -> bool + 'a {
    let mut names = names_in(&caller.body);
    names.extend(caller.settings.iter().flat_map(|(_, value)| names_in(value)));
    move |schema| {
        catalog.schema(caller.schema).zip(catalog.schema(schema)).is_some_and(|(own, other)| {
            own.database == other.database
                && (own.id == other.id
                    || other.name == "public"
                    || names.contains(&other.name)
                    || path.contains(&other.name))
        })
    }
}
