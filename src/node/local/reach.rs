//! Decides before a write whether it may need rows outside its partition, and whether this core leads those too.
//!
//! The answer follows from the definitions and from which columns are written. It does not depend on where a value happens to hash.

use super::{
    refusal,
    routines::{assigned_columns, may_use_tables},
    shape::Shape,
};
use crate::{
    base::ids::{ColumnId, IndexId, TableId, TabletId},
    catalog::{Catalog, ForeignKey, ReferentialAction, StoredSql, Table, TriggerEvent, TriggerTiming},
    error::Result,
};
use std::{
    cell::RefCell,
    collections::{BTreeMap, BTreeSet},
};

/// Kinds of writes whose needs a handle remembers.
const CHANGES_MAX: usize = 64;

/// A kind of write.
#[derive(Clone, PartialEq, Eq, PartialOrd, Ord)]
pub struct Change {
    pub event: TriggerEvent,
    /// The stored positions that get values, each with whether that is certainly NULL.
    pub columns: BTreeMap<usize, bool>,
}

impl Change {
    fn assigns(&self, column: &ColumnId) -> bool {
        self.columns.contains_key(&usize::from(column.0))
    }
}

/// Tablets that a write may use, and what makes it do so.
struct Need {
    cause: String,
    tablets: Vec<TabletId>,
}

/// The needs of the writes of one table, in one version of the catalog.
#[derive(Default)]
pub struct Reach(RefCell<BTreeMap<Change, Vec<Need>>>);

impl Reach {
    /// Refuses a write that may use a tablet which this core does not lead.
    pub fn check(&self, shape: &Shape, change: Change) -> Result<()> {
        let mut known = self.0.borrow_mut();
        if known.len() >= CHANGES_MAX {
            known.clear();
        }
        let needs = known.entry(change).or_insert_with_key(|change| needs_of(shape, change.clone()));
        match needs.iter().find(|need| !need.tablets.iter().all(|tablet| shape.leads(*tablet))) {
            Some(need) => Err(refusal(format!("the write may need another core for {}", need.cause))),
            None => Ok(()),
        }
    }
}

fn needs_of(shape: &Shape, change: Change) -> Vec<Need> {
    let mut search = Search { catalog: &shape.catalog, open: vec![(shape.table.id, change)], needs: Vec::new() };
    let mut seen = BTreeSet::new();
    while let Some((id, mut change)) = search.open.pop() {
        let Some(table) = shape.catalog.table(id).filter(|_| seen.insert((id, change.clone()))) else { continue };
        search.expressions(table, &change);
        search.triggers(table, &mut change);
        add_generated(table, &mut change);
        search.indexes(table, &change);
        if !table.foreign_keys_disabled {
            search.parents(table, &change);
            search.children(table, &change);
        }
    }
    search.needs
}

/// Follows a write through the actions of foreign keys.
struct Search<'c> {
    catalog: &'c Catalog,
    open: Vec<(TableId, Change)>,
    needs: Vec<Need>,
}

impl Search<'_> {
    /// Notes that any partition of a table may be used.
    fn need_table(&mut self, table: &Table, cause: String) {
        let tablets = crate::catalog::index_keyspace::tablets_of(self.catalog, table).collect();
        self.needs.push(Need { cause, tablets });
    }

    fn need_all(&mut self, cause: String) {
        self.needs.push(Need { cause, tablets: self.catalog.tablets().into_iter().collect() });
    }

    fn functions_in(&mut self, table: &Table, sql: &StoredSql) {
        for function in &sql.meanings().routines {
            if may_use_tables(self.catalog, vec![function.oid]) {
                self.need_all(format!("function \"{}\", which table \"{}\" calls", function.name, table.name));
            }
        }
    }

    fn expressions(&mut self, table: &Table, change: &Change) {
        let (catalog, mut stored) = (self.catalog, Vec::from_iter(table.index_expressions()));
        if change.event != TriggerEvent::Delete {
            stored.extend(table.checks.iter().map(|check| &check.expression));
            for (position, column) in table.live_columns() {
                let is_given = change.assigns(&column.id) || table.key_positions().any(|key| key == position);
                let has_default = change.event == TriggerEvent::Insert && !is_given;
                stored.extend(column.generated.iter().chain(column.default.iter().filter(|_| has_default)));
                let mut next = column.domain;
                while let Some(domain) = next.and_then(|oid| catalog.user_type(oid)?.domain()) {
                    stored.extend(domain.checks.iter().map(|check| &check.expression));
                    stored.extend(domain.default.iter().filter(|_| has_default));
                    next = domain.base.domain;
                }
            }
        }
        stored.into_iter().for_each(|sql| self.functions_in(table, sql));
    }

    /// Also adds the columns that the triggers may assign to the change.
    fn triggers(&mut self, table: &Table, change: &mut Change) {
        for trigger in table.triggers.iter().filter(|trigger| trigger.is_enabled(false)) {
            let is_listed = change.event != TriggerEvent::Update
                || trigger.columns.is_empty()
                || trigger
                    .columns
                    .iter()
                    .any(|it| change.assigns(it) || table.columns[usize::from(it.0)].generated.is_some());
            if !is_listed || !trigger.events.contains(&change.event) {
                continue;
            }
            let cause = format!("trigger \"{}\" of table \"{}\"", trigger.name, table.name);
            trigger.condition.iter().for_each(|sql| self.functions_in(table, sql));
            if may_use_tables(self.catalog, vec![trigger.function]) {
                self.need_all(format!("{cause}, which runs SQL statements"));
            }
            if trigger.timing == TriggerTiming::Before && trigger.for_each_row && change.event != TriggerEvent::Delete {
                let assigned = assigned_columns(self.catalog, table, trigger.function);
                if table.partition_positions().any(|position| assigned.contains(&position)) {
                    self.need_table(table, format!("{cause}, which may change the partition key"));
                }
                change.columns.extend(assigned.into_iter().map(|position| (position, false)));
            }
        }
    }

    fn indexes(&mut self, table: &Table, change: &Change) {
        for index in table.indexes.iter().filter(|index| index.is_maintained() && (index.is_global() || table.is_auto))
        {
            let computed = index.stored_sql().flat_map(|sql| &sql.meanings().row).map(|(column, _)| column);
            let key = table.primary_key.iter().flat_map(|key| &key.columns);
            let mut read =
                index.columns.iter().map(|part| &part.column).chain(&index.include).chain(computed).chain(key);
            if change.event != TriggerEvent::Update || read.any(|column| change.assigns(column)) {
                if table.is_auto {
                    // The cluster may move the index to any tablet, which must not turn working writes into refused ones.
                    self.need_all(format!("the index \"{}\" of a table with partitioning = 'auto'", index.name));
                }
                self.need_table(table, format!("the global index \"{}\"", index.name));
            }
        }
    }

    fn parents(&mut self, table: &Table, change: &Change) {
        let is_null = |id: &ColumnId| {
            let column = &table.columns[usize::from(id.0)];
            let has_value = column.not_null || column.default.is_some() || column.domain.is_some();
            change
                .columns
                .get(&usize::from(id.0))
                .copied()
                .unwrap_or(change.event == TriggerEvent::Insert && !has_value)
        };
        for key in &table.foreign_keys {
            let is_written = change.event == TriggerEvent::Insert || key.columns.iter().any(|it| change.assigns(it));
            let Some(parent) = self.catalog.table(key.parent) else { continue };
            if is_written && !key.columns.iter().any(is_null) && !is_colocated(table, key, parent) {
                self.need_table(parent, cause_of(table, key));
            }
        }
    }

    fn children(&mut self, table: &Table, change: &Change) {
        let catalog = self.catalog;
        for child in table.referenced_by.iter().filter_map(|child| catalog.table(*child)) {
            for key in child.foreign_keys.iter().filter(|key| key.parent == table.id) {
                let action = match change.event {
                    TriggerEvent::Delete => key.on_delete,
                    TriggerEvent::Update if key.parent_columns.iter().any(|it| change.assigns(it)) => key.on_update,
                    _ => continue,
                };
                // A default can move the child to another partition.
                // The search for children may read an index that lies elsewhere.
                if !is_colocated(child, key, table)
                    || child.has_index_keyspaces()
                    || action == ReferentialAction::SetDefault
                {
                    self.need_table(child, cause_of(child, key));
                }
                let columns = key.columns.iter().map(|it| (usize::from(it.0), action == ReferentialAction::SetNull));
                let caused = match action {
                    ReferentialAction::NoAction | ReferentialAction::Restrict => continue,
                    ReferentialAction::Cascade if change.event == TriggerEvent::Delete => change.clone(),
                    _ => Change { event: TriggerEvent::Update, columns: columns.collect() },
                };
                self.open.push((child.id, caused));
            }
        }
    }
}

fn cause_of(child: &Table, key: &ForeignKey) -> String {
    format!("the foreign key \"{}\" of table \"{}\"", key.name, child.name)
}

/// Adds the generated columns that a change computes anew.
fn add_generated(table: &Table, change: &mut Change) {
    for (position, column) in table.live_columns() {
        let Some(sql) = &column.generated else { continue };
        if change.event == TriggerEvent::Insert || sql.meanings().row.iter().any(|(read, _)| change.assigns(read)) {
            change.columns.insert(position, false);
        }
    }
}

/// Whether every child lies in the partition of its parent.
fn is_colocated(child: &Table, key: &ForeignKey, parent: &Table) -> bool {
    let refers = |(own, other): (usize, usize)| {
        let mut pairs = key.columns.iter().zip(&key.parent_columns);
        child.columns[own].data_type.kind == parent.columns[other].data_type.kind
            && pairs.any(|(from, to)| (usize::from(from.0), usize::from(to.0)) == (own, other))
    };
    child.keyspace == parent.keyspace
        && key.parent_index == IndexId::PRIMARY
        && child.partition_positions().count() == parent.partition_positions().count()
        && child.partition_positions().zip(parent.partition_positions()).all(refers)
}
