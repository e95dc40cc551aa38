//! Dropping objects along the dependency graph.

use super::{Editor, describe};
use crate::{
    base::{
        fiber,
        ids::{ColumnId, SchemaId, TableId},
        sqlstate::SqlState,
        types::TypeKind,
    },
    catalog::{Acl, Address, Catalog, DependencyKind, Edge, Node, Object, Table, TypeDefinition, publication},
    error::{Error, Result},
    sql::deparse::Names,
};
use std::collections::BTreeMap;

/// Objects that a message names.
const LISTED_MAX: usize = 100;
/// The work of visiting or removing one object, in the units of [`fiber::charge`].
const NODE_UNITS: usize = 5_000;

/// All that goes with some objects.
struct Closure<'c> {
    catalog: &'c Catalog,
    /// In the order in which they were found.
    nodes: Vec<Node>,
    /// What each depends on; `None` if it goes without CASCADE.
    causes: BTreeMap<Node, Option<Node>>,
}

impl Editor<'_> {
    /// Removes objects with all that depends on them. Without `cascade` it fails with 2BP01 if that is more than their parts.
    pub fn drop_objects(&mut self, targets: &[Node], cascade: bool) -> Result<()> {
        let notice = drop_nodes(&mut self.catalog, self.session.scope(), targets, cascade)?;
        self.effects.notices.extend(notice);
        super::dependent_indexes::follow_drop(self);
        Ok(())
    }
}

/// Does the work of [`Editor::drop_objects`], and gives the notice about what else was dropped.
pub fn drop_nodes(
    catalog: &mut Catalog,
    scope: crate::sql::access::Scope<'_>,
    targets: &[Node],
    cascade: bool,
) -> Result<Option<Error>> {
    let before = catalog.clone();
    let names = Names::of(&before, scope);
    let closure = Closure::of(&before, targets);
    targets.iter().try_for_each(|target| closure.check_not_internal(names, *target))?;
    let dependents = closure.dependents();
    if !cascade && !dependents.is_empty() {
        let message = match targets {
            [only] => format!("cannot drop {} because other objects depend on it", describe::node(names, *only)),
            _ => "cannot drop desired object(s) because other objects depend on them".to_owned(),
        };
        let line =
            |(node, on)| format!("{} depends on {}", describe::node(names, node), describe::referenced(names, on));
        return Err(Error::new(SqlState::DEPENDENT_OBJECTS_STILL_EXIST, message)
            .with_detail(listed(&dependents, line))
            .with_hint("Use DROP ... CASCADE to drop the dependent objects too."));
    }
    // Parts first: a foreign key is also recorded in its parent.
    let (parts, wholes): (Vec<Node>, _) = closure.nodes.iter().partition(|node| holder(&before, **node).is_some());
    for node in parts.into_iter().filter(|node| !closure.has_holder_of(*node)).chain(wholes) {
        fiber::charge(NODE_UNITS);
        remove(catalog, node);
    }
    let lines = listed(&dependents, |(node, _)| format!("drop cascades to {}", describe::node(names, node)));
    let notice = |message: String| Error::new(SqlState::SUCCESSFUL_COMPLETION, message);
    Ok(match dependents.len() {
        0 => None,
        1 => Some(notice(lines)),
        count => Some(notice(format!("drop cascades to {count} other objects")).with_detail(lines)),
    })
}

impl<'c> Closure<'c> {
    fn of(catalog: &'c Catalog, targets: &[Node]) -> Closure<'c> {
        let mut closure = Closure { catalog, nodes: Vec::new(), causes: BTreeMap::new() };
        let mut pending: Vec<(Node, Option<Node>)> = targets.iter().rev().map(|target| (*target, None)).collect();
        while let Some((node, cause)) = pending.pop() {
            if let Some(known) = closure.causes.get_mut(&node) {
                *known = known.and_then(|first| cause.map(|_| first));
                continue;
            }
            fiber::charge(NODE_UNITS);
            closure.causes.insert(node, cause);
            closure.nodes.push(node);
            let caused = |edge: Edge| (edge.from, (edge.kind == DependencyKind::Normal).then_some(node));
            pending.extend(edges_to(catalog, node).into_iter().rev().map(caused));
        }
        closure
    }

    /// Whether the table, view or type that a node is a part of goes too.
    fn has_holder_of(&self, node: Node) -> bool {
        let has = |node| self.causes.contains_key(&node);
        matches!(node, Node::Default(table, column) if has(Node::Column(table.0, column)))
            || holder(self.catalog, node).is_some_and(|oid| has(Node::Object(oid)))
    }

    /// Those that need CASCADE, each with what it depends on.
    fn dependents(&self) -> Vec<(Node, Node)> {
        let nodes = self.nodes.iter().filter(|node| !self.has_holder_of(**node));
        nodes.filter_map(|node| Some((*node, (*self.causes.get(node)?)?))).collect()
    }

    fn check_not_internal(&self, names: Names<'_>, target: Node) -> Result<()> {
        let Node::Object(oid) = target else { return Ok(()) };
        let internal = self.catalog.edges_of(oid).into_iter().find(|edge| edge.kind == DependencyKind::Internal);
        let owner = internal.map(|edge| describe::node_at(edge.on));
        let Some(owner) = owner.filter(|it| !self.causes.contains_key(it) && !self.has_holder_of(*it)) else {
            return Ok(());
        };
        let (target, owner) = (describe::node(names, target), describe::node(names, owner));
        Err(Error::new(
            SqlState::DEPENDENT_OBJECTS_STILL_EXIST,
            format!("cannot drop {target} because {owner} requires it"),
        )
        .with_hint(format!("You can drop {owner} instead.")))
    }
}

fn edges_to(catalog: &Catalog, node: Node) -> Vec<Edge> {
    match node {
        Node::Object(oid) if catalog.schema(SchemaId(oid)).is_some() => {
            // A sequence that belongs to a table goes with it, and is not reported.
            let is_owned = |member: &u32| catalog.sequence(*member).is_some_and(|it| it.owned_by.is_some());
            let members = catalog.members_of(SchemaId(oid)).into_iter().filter(|member| !is_owned(member));
            members
                .map(|it| Edge { from: Node::Object(it), on: Address::of(oid), kind: DependencyKind::Normal })
                .chain(catalog.dependents(Address::of(oid)))
                .collect()
        }
        Node::Object(oid) if catalog.extension(oid).is_some_and(|it| it.name == TypeKind::Citext.name()) => {
            // Its type has the same OID in every database.
            let database = |oid: u32| catalog.schema(catalog.schema_and_name(oid)?.0).map(|schema| schema.database);
            let mut edges = catalog.dependents(Address::of(TypeKind::Citext.oid()));
            edges.retain(|edge| match (holder(catalog, edge.from), edge.from) {
                (Some(user), _) | (None, Node::Object(user)) => database(user) == database(oid),
                (None, _) => false,
            });
            edges.extend(catalog.dependents(Address::of(oid)));
            edges
        }
        Node::Object(oid) => {
            // Foreign keys are found through the columns, but a `regclass` constant names an index alone.
            let parts = catalog.parts_of(oid).into_iter().filter(|part| catalog.users_of(part.oid).next().is_some());
            [oid]
                .into_iter()
                .chain(parts.map(|part| part.oid))
                .flat_map(|oid| catalog.dependents(Address::of(oid)))
                .collect()
        }
        Node::Column(oid, column) => catalog.dependents(Address::column(oid, column)),
        Node::Default(..) => Vec::new(),
    }
}

fn holder(catalog: &Catalog, node: Node) -> Option<u32> {
    match node {
        Node::Object(oid) => catalog.holder_of(oid),
        Node::Column(oid, _) | Node::Default(TableId(oid), _) => Some(oid),
    }
}

fn listed(dependents: &[(Node, Node)], line: impl Fn((Node, Node)) -> String) -> String {
    let mut lines: Vec<String> = dependents.iter().copied().take(LISTED_MAX).map(line).collect();
    if dependents.len() > LISTED_MAX {
        lines.push(format!("and {} other objects", dependents.len() - LISTED_MAX));
    }
    lines.join("\n")
}

fn remove(catalog: &mut Catalog, node: Node) {
    if let Node::Column(oid, column) = node {
        catalog.set_comment(Address::column(oid, column), None);
        if let Some(object) = catalog.object(oid).filter(|object| catalog.column_acl(*object, column).is_some()) {
            catalog.set_column_acls(object, [(column, Acl::default())]);
        }
    }
    match (holder(catalog, node), node) {
        (Some(holder), _) if catalog.table(TableId(holder)).is_some() => {
            edit_table(catalog, TableId(holder), |table| remove_from_table(table, node));
        }
        (Some(holder), Node::Object(part)) if publication::by_oid(catalog, holder).is_some() => {
            publication::remove_part(catalog, part);
        }
        (Some(holder), _) => {
            remove_from_view(catalog, holder, node);
            remove_from_type(catalog, holder, node);
        }
        (None, Node::Object(oid)) => match catalog.object(oid) {
            Some(Object::Schema(id)) => catalog.remove_schema(id),
            Some(Object::Table(id)) => {
                edit_table(catalog, id, |table| table.foreign_keys.clear());
                catalog.remove_table(id);
            }
            _ => catalog.remove_object(oid),
        },
        (None, _) => {}
    }
}

/// Changes a table, and tells the parents that it no longer refers to.
fn edit_table(catalog: &mut Catalog, id: TableId, edit: impl FnOnce(&mut Table)) {
    let Some(old) = catalog.table(id).cloned() else { return };
    let mut new = Table::clone(&old);
    edit(&mut new);
    let parents = old.foreign_keys.iter().map(|key| key.parent);
    let former: Vec<TableId> = parents.filter(|it| new.foreign_keys.iter().all(|key| key.parent != *it)).collect();
    catalog.put_table(new);
    for parent in former {
        if let Some(mut parent) = catalog.table(parent).map(|parent| Table::clone(parent)) {
            parent.referenced_by.retain(|child| *child != id);
            catalog.put_table(parent);
        }
    }
}

fn remove_from_table(table: &mut Table, node: Node) {
    match node {
        Node::Object(oid) if table.primary_key.as_ref().is_some_and(|key| key.oid == oid) => table.primary_key = None,
        Node::Object(oid) => {
            // No user sees the copy of an automatic rebuild, but it would refuse duplicates and keep its functions in use.
            table.indexes.retain(|it| it.oid != oid && it.copy_of != Some(oid));
            table.checks.retain(|it| it.oid != oid);
            table.recorded.remove(oid);
            table.foreign_keys.retain(|it| it.oid != oid);
            table.triggers.retain(|it| it.oid != oid);
            table.row_security.policies.retain(|it| it.oid != oid);
        }
        Node::Default(_, ColumnId(id)) => {
            table.columns.get_mut(usize::from(id)).into_iter().for_each(|it| it.default = None)
        }
        Node::Column(_, ColumnId(id)) => {
            let Some(column) = table.columns.get_mut(usize::from(id)) else { return };
            table.expiry.take_if(|expiry| expiry.column == column.id);
            column.name = dropped_name(id);
            (column.dropped, column.not_null) = (true, false);
            (column.default, column.generated, column.identity, column.domain) = (None, None, None, None);
        }
    }
}

fn remove_from_view(catalog: &mut Catalog, oid: u32, node: Node) {
    let Some(mut view) = catalog.view(oid).map(|view| (**view).clone()) else { return };
    match node {
        Node::Object(trigger) => view.triggers.retain(|it| it.oid != trigger),
        Node::Default(_, id) => view.columns.get_mut(usize::from(id.0)).into_iter().for_each(|it| it.default = None),
        Node::Column(..) => {}
    }
    catalog.put_view(view);
}

fn remove_from_type(catalog: &mut Catalog, oid: u32, node: Node) {
    let Some(mut user_type) = catalog.user_type(oid).map(|found| (**found).clone()) else { return };
    match (&mut user_type.definition, node) {
        (TypeDefinition::Domain(domain), Node::Object(check)) => domain.checks.retain(|it| it.oid != check),
        (TypeDefinition::Composite(fields), Node::Column(_, ColumnId(id))) => {
            if let Some(field) = fields.get_mut(usize::from(id)) {
                (field.name, field.dropped, field.domain) = (dropped_name(id), true, None);
            }
        }
        _ => {}
    }
    catalog.put_type(user_type);
}

fn dropped_name(id: u16) -> String {
    format!("........pg.dropped.{}........", u32::from(id) + 1)
}
