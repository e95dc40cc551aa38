//! The privileges that a statement needs on columns.
//!
//! A need on a relation is for all of it, unless its caller adds [`Privileges::BY_COLUMNS`]. If the relation then has grants on
//! columns, each column that the text reads or writes gets a need of its own.

use super::{
    Binder,
    scope::{Namespace, ScopeColumn, ScopeTable},
    target::Target,
};
use crate::{
    base::ids::{ColumnId, RoleId},
    catalog::{Object, Privileges},
    sql::{actor::Need, expr::Expr},
};

/// A table or view with grants on columns, through which a statement writes.
pub(super) struct WrittenColumns {
    owner: Option<RoleId>,
    relation: Object,
    /// Each with its place in the scan of the table at the bottom.
    columns: Vec<(ColumnId, usize)>,
}

fn column_id(column: &ScopeColumn) -> Option<(u32, ColumnId)> {
    column.origin.map(|(oid, number)| (oid, ColumnId(number.saturating_sub(1))))
}

/// The privileges to record for a relation. From now on its columns are followed, if they have grants.
pub(super) fn follow_columns(binder: &Binder<'_>, relation: Object, privileges: Privileges) -> Privileges {
    if !privileges.contains(Privileges::BY_COLUMNS) || binder.context.catalog.column_acls(relation).next().is_none() {
        return privileges - Privileges::BY_COLUMNS;
    }
    let mut followed = binder.lookup.by_columns.borrow_mut();
    if !followed.contains(&relation) {
        followed.push(relation);
    }
    privileges
}

/// The relation of an OID, if its columns are followed.
pub(super) fn followed_relation(binder: &Binder<'_>, oid: u32) -> Option<Object> {
    binder.lookup.by_columns.borrow().iter().copied().find(|relation| relation.oid() == oid)
}

/// Notes that a column is read.
pub(super) fn need_to_read(binder: &Binder<'_>, column: &ScopeColumn) {
    if let Some((oid, id)) = column_id(column) {
        need_on_column(binder, oid, id, Privileges::SELECT);
    }
}

/// Notes a privilege on a column of a relation.
pub(super) fn need_on_column(binder: &Binder<'_>, oid: u32, column: ColumnId, privilege: Privileges) {
    if let Some(relation) = followed_relation(binder, oid) {
        binder.context.state.need(Need::Column(binder.lookup.owner, relation, column, privilege));
    }
}

/// The columns of a relation that is written, if they are followed.
pub(super) fn written_columns<C: AsRef<[ScopeColumn]>>(
    binder: &Binder<'_>,
    oid: u32,
    columns: impl FnOnce() -> C,
) -> Option<WrittenColumns> {
    let relation = followed_relation(binder, oid)?;
    let placed = |column: &ScopeColumn| match column.expression {
        Expr::Column { position, .. } => Some((column_id(column)?.1, position)),
        _ => None,
    };
    let columns = columns().as_ref().iter().filter_map(placed).collect();
    Some(WrittenColumns { owner: binder.lookup.owner, relation, columns })
}

/// Notes a privilege on a stored position of the target, in each view on the way to it and in the table.
pub(super) fn need_on_position(binder: &Binder<'_>, target: &Target, position: usize, privilege: Privileges) {
    for WrittenColumns { owner, relation, columns } in &target.by_columns {
        let place = target.table.readable_columns().position(|(at, _)| at == position);
        for (column, _) in columns.iter().filter(|(_, at)| Some(*at) == place) {
            binder.context.state.need(Need::Column(*owner, *relation, *column, privilege));
        }
    }
}

/// Gives hidden columns an origin where columns are followed. `ctid` may stand for the primary key. The others are made from
/// the whole row, so they get a number that only a grant on the table covers.
pub(super) fn follow_hidden(binder: &Binder<'_>, oid: u32, namespace: &mut Namespace) {
    if followed_relation(binder, oid).is_none() || binder.lookup.follows_columns() {
        return;
    }
    let Some(ScopeTable { columns: listed, hidden, .. }) = namespace.tables.first_mut() else { return };
    for column in hidden.iter_mut().filter(|column| column.origin.is_none()) {
        let same = listed.iter().find(|it| it.expression.is_same(&column.expression));
        column.origin = same.and_then(|it| it.origin).or(Some((oid, u16::MAX)));
    }
}
