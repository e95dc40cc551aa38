//! Constraints of all kinds in one form, and `pg_constraint` and `pg_trigger`.

use super::{
    Provider, Viewer,
    class::{self, Class},
    definitions::StoredAt,
    row::{Row, non_empty, row},
};
use crate::{
    base::{
        ids::{ColumnId, SchemaId},
        value::Value,
    },
    catalog::{
        CheckConstraint, Deferral, Domain, DomainCheck, ForeignKey, Index, IndexColumn, Table, Trigger, TriggerEvent,
        TriggerFiring, TriggerTiming, TypeDefinition, UserType, key_constraint_oid,
    },
};
use std::borrow::Cow;

pub(super) const ROWS: &[Provider] = &[("pg_constraint", constraint_rows), ("pg_trigger", trigger_rows)];

/// A row of `pg_constraint`.
pub struct Constraint<'a> {
    pub oid: u32,
    pub schema: SchemaId,
    pub name: &'a str,
    pub kind: Kind<'a>,
}

/// The descriptor behind a [`Constraint`].
pub enum Kind<'a> {
    /// PRIMARY KEY or UNIQUE.
    Key(&'a Table, Cow<'a, Index>),
    Check(&'a Table, &'a CheckConstraint),
    Foreign(&'a Table, &'a ForeignKey),
    Trigger(&'a Table, &'a Trigger),
    Domain(&'a UserType, &'a Domain, &'a DomainCheck),
}

/// The constraints of a table: keys, checks, foreign keys and constraint triggers.
pub fn of_table(table: &Table) -> Vec<Constraint<'_>> {
    let new = |oid, name, kind| Constraint { oid, schema: table.schema, name, kind };
    let keys = class::indexes(table).filter(|(_, index)| index.constraint);
    let mut all: Vec<_> = keys.map(|(name, it)| new(key_constraint_oid(it.oid), name, Kind::Key(table, it))).collect();
    let (checks, keys) = (table.checks.iter().chain(&table.recorded.checks), &table.recorded.foreign_keys);
    all.extend(checks.map(|check| new(check.oid, &check.name, Kind::Check(table, check))));
    all.extend(table.foreign_keys.iter().chain(keys).map(|key| new(key.oid, &key.name, Kind::Foreign(table, key))));
    let triggers = table.triggers.iter().filter(|trigger| trigger.is_constraint);
    all.extend(triggers.map(|it| new(key_constraint_oid(it.oid), &it.name, Kind::Trigger(table, it))));
    all
}

fn of_type(found: &UserType) -> Vec<Constraint<'_>> {
    let TypeDefinition::Domain(domain) = &found.definition else { return Vec::new() };
    Vec::from_iter(domain.checks.iter().map(|check| Constraint {
        oid: check.oid,
        schema: found.schema,
        name: &check.name,
        kind: Kind::Domain(found, domain, check),
    }))
}

/// Those of the session's database.
pub fn all<'a>(viewer: &Viewer<'a>) -> Vec<Constraint<'a>> {
    viewer.tables().flat_map(of_table).chain(viewer.user_types().flat_map(of_type)).collect()
}

pub fn find<'a>(viewer: &Viewer<'a>, oid: u32) -> Option<Constraint<'a>> {
    let parts = [oid, oid.wrapping_sub(key_constraint_oid(0))];
    let table = parts.into_iter().find_map(|part| viewer.catalog.table_of_part(part));
    match table.filter(|table| viewer.has_schema(table.schema)) {
        Some(table) => of_table(table).into_iter().find(|constraint| constraint.oid == oid),
        None => {
            let domain =
                viewer.catalog.user_type(viewer.catalog.holder_of(oid)?).filter(|it| viewer.has_schema(it.schema))?;
            of_type(domain).into_iter().find(|constraint| constraint.oid == oid)
        }
    }
}

/// A trigger with its table or view.
pub fn find_trigger<'a>(viewer: &Viewer<'a>, oid: u32) -> Option<(Class<'a>, &'a Trigger)> {
    let class = class::find(viewer, viewer.catalog.holder_of(oid)?)?;
    let trigger = class.triggers().iter().find(|trigger| trigger.oid == oid)?;
    Some((class, trigger))
}

impl<'a> Constraint<'a> {
    /// `None` for that of a domain.
    pub fn table(&self) -> Option<&'a Table> {
        match self.kind {
            Kind::Key(table, _) | Kind::Check(table, _) | Kind::Foreign(table, _) | Kind::Trigger(table, _) => {
                Some(table)
            }
            Kind::Domain(..) => None,
        }
    }

    /// The columns of its table that it constrains.
    pub fn columns(&self) -> Vec<ColumnId> {
        match &self.kind {
            Kind::Key(_, index) => index.columns.iter().map(|part| part.column).collect(),
            Kind::Check(_, check) => check.columns.clone(),
            Kind::Foreign(_, key) => key.columns.clone(),
            Kind::Trigger(..) | Kind::Domain(..) => Vec::new(),
        }
    }

    pub fn deferral(&self) -> Deferral {
        match &self.kind {
            Kind::Key(_, index) => index.deferral,
            Kind::Foreign(_, key) => key.deferral,
            Kind::Trigger(_, trigger) => trigger.deferral,
            Kind::Check(..) | Kind::Domain(..) => Deferral::NotDeferrable,
        }
    }

    pub fn is_enforced(&self) -> bool {
        let is_recorded =
            self.table().is_some_and(|table| table.recorded.constraints().any(|(_, oid)| oid == self.oid));
        !is_recorded || self.is_validated()
    }

    /// Whether `information_schema` lists it. It has the not-null constraints from the columns.
    pub fn is_standard(&self) -> bool {
        match &self.kind {
            Kind::Key(_, index) => index.exclusion.is_none(),
            Kind::Check(_, check) => !check.is_not_null,
            _ => true,
        }
    }

    pub fn is_validated(&self) -> bool {
        match self.kind {
            Kind::Check(_, check) => check.validated,
            Kind::Foreign(_, key) => key.validated,
            Kind::Domain(_, _, check) => check.validated,
            Kind::Key(..) | Kind::Trigger(..) => true,
        }
    }
}

/// The table that a foreign key refers to, and the name and descriptor of the index there.
pub fn referenced<'a>(viewer: &Viewer<'a>, key: &ForeignKey) -> Option<(&'a Table, &'a str, Cow<'a, Index>)> {
    let parent = viewer.catalog.table(key.parent)?;
    let (name, index) = class::indexes(parent).find(|(_, index)| index.id == key.parent_index)?;
    Some((parent, name, index))
}

/// As `attnum` counts.
pub(super) fn number(column: ColumnId) -> usize {
    usize::from(column.0) + 1
}

fn numbers(columns: &[ColumnId]) -> Option<Vec<usize>> {
    non_empty(columns.iter().copied().map(number))
}

fn constraint_rows(viewer: &Viewer<'_>) -> Vec<Row> {
    all(viewer).iter().map(|constraint| constraint_row(viewer, constraint)).collect()
}

fn constraint_row(viewer: &Viewer<'_>, constraint: &Constraint<'_>) -> Row {
    let stored = || StoredAt::Check(constraint.oid).to_string();
    let common = row! {
            oid: constraint.oid,
            conname: constraint.name,
            connamespace: constraint.schema,
            condeferrable: constraint.deferral().is_deferrable(),
            condeferred: constraint.deferral() == Deferral::InitiallyDeferred,
            convalidated: constraint.is_validated(),
            conrelid: constraint.table().map_or(0, |table| table.id.0),
            confupdtype: ' ',
            confdeltype: ' ',
            confmatchtype: ' ',
            conislocal: true,
            connoinherit: !matches!(constraint.kind, Kind::Check(..) | Kind::Domain(..)),
            conkey: non_empty(constraint.columns().into_iter().map(|column| match IndexColumn::ascending(column).expression() { Some(_) => 0, None => number(column) })),
    conenforced: constraint.is_enforced(),
        };
    common.and(match &constraint.kind {
        Kind::Key(_, index) if index.exclusion.is_some() => row! { contype: 'x', conindid: index.oid },
        // One that is not valid counts as a check, or pg_dump would leave it out for a server of version 15.
        Kind::Check(_, check) if check.is_not_null && check.validated => row! { contype: 'n' },
        Kind::Key(_, index) => row! { contype: if index.primary { 'p' } else { 'u' }, conindid: index.oid },
        Kind::Check(..) => row! { contype: 'c', conbin: stored() },
        Kind::Domain(found, ..) => row! { contype: 'c', contypid: found.oid, conbin: stored() },
        Kind::Trigger(..) => row! { contype: 't' },
        Kind::Foreign(_, key) => row! {
            contype: 'f',
            conindid: referenced(viewer, key).map_or(0, |(_, _, index)| index.oid),
            confrelid: key.parent,
            confupdtype: key.on_update.code(),
            confdeltype: key.on_delete.code(),
            confmatchtype: if key.match_full { 'f' } else { 's' },
            confkey: numbers(&key.parent_columns),
            confdelsetcols: numbers(&key.delete_set_columns),
        },
    })
}

fn trigger_rows(viewer: &Viewer<'_>) -> Vec<Row> {
    let classes = class::of_users(viewer);
    classes.iter().flat_map(|class| class.triggers().iter().map(|trigger| trigger_row(class.oid, trigger))).collect()
}

fn trigger_row(relation: u32, trigger: &Trigger) -> Row {
    let timing = match trigger.timing {
        TriggerTiming::Before => 2,
        TriggerTiming::After => 0,
        TriggerTiming::InsteadOf => 64,
    };
    let events = trigger.events.iter().map(|event| match event {
        TriggerEvent::Insert => 4,
        TriggerEvent::Delete => 8,
        TriggerEvent::Update => 16,
        TriggerEvent::Truncate => 32,
    });
    row! {
        oid: trigger.oid,
        tgrelid: relation,
        tgname: &trigger.name,
        tgfoid: trigger.function,
        tgtype: events.fold(timing | i32::from(trigger.for_each_row), |bits, event| bits | event),
        tgenabled: match trigger.firing {
            TriggerFiring::Origin => 'O',
            TriggerFiring::Replica => 'R',
            TriggerFiring::Always => 'A',
            TriggerFiring::Disabled => 'D',
        },
        tgconstraint: if trigger.is_constraint { key_constraint_oid(trigger.oid) } else { 0 },
        tgdeferrable: trigger.deferral.is_deferrable(),
        tginitdeferred: trigger.deferral == Deferral::InitiallyDeferred,
        tgnargs: trigger.arguments.len(),
        tgattr: numbers(&trigger.columns).unwrap_or_default(),
        tgargs: Value::bytea(Vec::from_iter(trigger.arguments.iter().flat_map(|it| it.bytes().chain([0])))),
        tgqual: trigger.condition.as_ref().map(|_| StoredAt::Condition(trigger.oid).to_string()),
        tgoldtable: trigger.old_table.as_ref(),
        tgnewtable: trigger.new_table.as_ref(),
    }
}
