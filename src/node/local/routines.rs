//! What the body of a user's function may do, judged from its text. In doubt, it may do anything.

use crate::{
    catalog::{Catalog, Table},
    sql::{
        parse::{body, called_names_in, names_in},
        syntax::program::{Action, Block, LoopKind, Step},
    },
};
use std::collections::BTreeSet;

/// Words of the statements and functions that use a table or another core whatever follows them.
const REACHING_WORDS: &str = "alter analyze call create delete drop execute grant insert lock merge \
    notify pg_notify refresh revoke setval table truncate update";
/// The slots of NEW and OLD in a trigger function are below this one.
const ROW_SLOTS: usize = 2;

/// Whether one of these functions, or one that they may call, may use a table.
pub fn may_use_tables(catalog: &Catalog, mut open: Vec<u32>) -> bool {
    let mut seen = BTreeSet::new();
    while let Some(oid) = open.pop() {
        let Some(routine) = catalog.routine(oid).filter(|_| seen.insert(oid)) else { continue };
        let (words, called) = (names_in(&routine.body), called_names_in(&routine.body));
        let has_query = words.contains("from") && (words.contains("select") || words.contains("perform"));
        let has_lock = called.iter().any(|name| name.contains("_advisory_"));
        if has_query || has_lock || REACHING_WORDS.split(' ').any(|word| words.contains(word)) {
            return true;
        }
        open.extend(catalog.routines().filter(|callee| called.contains(&callee.name)).map(|callee| callee.oid));
        open.extend_from_slice(&routine.uses);
    }
    false
}

/// The stored positions of the columns that a trigger function may change in its row.
pub fn assigned_columns(catalog: &Catalog, table: &Table, function: u32) -> Vec<usize> {
    let (program, mut names) = (catalog.routine(function).and_then(|it| body::program(it).ok()), BTreeSet::new());
    let is_known = program.is_some_and(|program| of_block(&program.block, &mut names));
    table.live_columns().filter(|(_, it)| !is_known || names.contains(&it.name)).map(|(position, _)| position).collect()
}

/// Adds the names of the assigned fields. False if the block may change others too.
fn of_block(block: &Block, names: &mut BTreeSet<String>) -> bool {
    of_steps(&block.body, names) && block.handlers.iter().all(|handler| of_steps(&handler.body, names))
}

fn of_steps(steps: &[Step], names: &mut BTreeSet<String>) -> bool {
    steps.iter().all(|step| match &step.action {
        Action::Assign { target, .. } if target.slot < ROW_SLOTS => {
            names.extend(target.fields.first().cloned());
            !target.fields.is_empty()
        }
        Action::Block(block) => of_block(block, names),
        Action::Choose { branches, otherwise, .. } => {
            branches.iter().map(|(_, steps)| steps).chain(otherwise).all(|steps| of_steps(steps, names))
        }
        Action::Loop { kind, body, .. } => {
            matches!(**kind, LoopKind::Always | LoopKind::While(_) | LoopKind::Range { .. }) && of_steps(body, names)
        }
        Action::Return(Some(row)) => row.slots.iter().all(|slot| *slot < ROW_SLOTS) && !row.text.contains('('),
        Action::Run { into, .. } => into.iter().all(|target| target.slot >= ROW_SLOTS),
        Action::Assign { .. } | Action::Leave { .. } | Action::Assert { .. } | Action::Perform(_) => true,
        Action::Raise(_) | Action::RaiseAgain | Action::Return(None) | Action::Null => true,
        _ => false,
    })
}
