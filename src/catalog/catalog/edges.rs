//! The dependency graph. Its edges are derived from the descriptors; an index of who refers to whom keeps the cost of a change
//! independent of the size of the catalog.

use super::{
    Address, Catalog, Dependency, DependencyKind, Relation, StoredSql, Table, Trigger, TypeDefinition, UserType, View,
    objects::Entry, publication::Publication, salting::NO_SCHEMA,
};
use crate::base::{
    ids::{ColumnId, IndexId, SchemaId, TableId},
    types::{TypeCatalog, user_array_oid},
};
use std::{collections::BTreeSet, sync::Arc};

/// Something that can be dropped.
#[derive(Clone, Copy, Debug, PartialEq, Eq, PartialOrd, Ord)]
pub enum Node {
    /// Anything that has an OID, also an index, constraint or trigger.
    Object(u32),
    /// Of a table or a composite type.
    Column(u32, ColumnId),
    /// Of a column of a table or view.
    Default(TableId, ColumnId),
}

/// `from` depends on `on`.
#[derive(Clone, Copy, Debug, PartialEq, Eq, PartialOrd, Ord)]
pub struct Edge {
    pub from: Node,
    pub on: Address,
    pub kind: DependencyKind,
}

/// Something with an OID that is stored in the descriptor of a table, view or domain.
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub struct Part<'c> {
    pub oid: u32,
    pub kind: PartKind,
    pub name: &'c str,
}

/// The kinds of parts.
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub enum PartKind {
    Index,
    /// A primary key or unique constraint. The OID is that of its index.
    Key,
    /// A CHECK constraint or a foreign key.
    Constraint,
    Statistics,
    Trigger,
    Policy,
    /// A table or schema in a publication. It has no name.
    Published,
}

/// The OID of a primary key or unique constraint in `pg_constraint`, from that of its index.
pub fn key_constraint_oid(index: u32) -> u32 {
    index.wrapping_add(1 << 29)
}

impl Catalog {
    /// The indexes, constraints, triggers and policies of a table, view or domain.
    pub fn parts_of(&self, holder: u32) -> Vec<Part<'_>> {
        fn part(oid: u32, kind: PartKind, name: &str) -> Part<'_> {
            Part { oid, kind, name }
        }
        let mut parts = Vec::new();
        if let Some(table) = self.visible_table(holder) {
            parts.extend(table.primary_key.iter().map(|key| part(key.oid, PartKind::Key, &key.name)));
            for index in &table.indexes {
                parts.push(part(
                    index.oid,
                    if index.constraint { PartKind::Key } else { PartKind::Index },
                    &index.name,
                ));
            }
            parts.extend(table.checks.iter().map(|it| part(it.oid, PartKind::Constraint, &it.name)));
            parts.extend(table.foreign_keys.iter().map(|it| part(it.oid, PartKind::Constraint, &it.name)));
            parts.extend(table.recorded.constraints().map(|(name, oid)| part(oid, PartKind::Constraint, name)));
            parts.extend(table.recorded.statistics.iter().map(|it| part(it.oid, PartKind::Statistics, &it.name)));
            parts.extend(table.triggers.iter().map(|it| part(it.oid, PartKind::Trigger, &it.name)));
            parts.extend(table.row_security.policies.iter().map(|it| part(it.oid, PartKind::Policy, &it.name)));
        }
        if let Some(view) = self.view(holder) {
            parts.extend(view.triggers.iter().map(|it| part(it.oid, PartKind::Trigger, &it.name)));
        }
        if let Some(TypeDefinition::Domain(domain)) = self.user_type(holder).map(|it| &it.definition) {
            parts.extend(domain.checks.iter().map(|it| part(it.oid, PartKind::Constraint, &it.name)));
        }
        if let Some(Entry::Publication(publication)) = self.entry(holder) {
            parts.extend(publication.parts().map(|oid| part(oid, PartKind::Published, "")));
        }
        parts
    }

    /// The table, view or domain that a part belongs to.
    pub fn holder_of(&self, part: u32) -> Option<u32> {
        self.objects.holders.get(&part).copied()
    }

    /// The holders, in all databases, of the parts with a name. [`Catalog::relation`] finds indexes and keys.
    pub fn holders_of_name(&self, name: &str) -> impl Iterator<Item = u32> + use<'_> {
        self.objects.holders_by_name.get(&name.into())
    }

    /// The table of an index, constraint or trigger.
    pub fn table_of_part(&self, part: u32) -> Option<&Arc<Table>> {
        self.table(TableId(self.holder_of(part)?))
    }

    /// The tables and other objects that depend on an object or its columns. It may be among them itself.
    pub fn users_of(&self, oid: u32) -> impl Iterator<Item = u32> + '_ {
        let stand_in = self.collation(oid).map(|collation| collation.number.oid());
        let by_type = stand_in.into_iter().flat_map(|stand_in| self.objects.users.get(&stand_in));
        self.objects.users.get(&oid).chain(by_type)
    }

    /// The sequences that belong to columns of a table.
    pub fn owned_sequences(&self, table: TableId) -> Vec<u32> {
        self.users_of(table.0).filter(|oid| self.sequence(*oid).is_some()).collect()
    }

    /// The edges that lead to a column, or to an object and all its columns.
    pub fn dependents(&self, on: Address) -> Vec<Edge> {
        let edges = self.users_of(on.oid).flat_map(|user| self.edges_of(user));
        let mut edges: Vec<Edge> =
            edges.filter(|edge| edge.on.oid == on.oid && (on.column.is_none() || edge.on == on)).collect();
        if let Some(Relation::Index(parent, index)) = self.relation_by_oid(on.oid) {
            // A foreign key names its index by number, so that its edges do not change with the descriptor of the parent.
            let children = self.users_of(parent.0).filter_map(|user| self.table(TableId(user)));
            let keys = children.flat_map(|child| child.foreign_keys.iter().chain(&child.recorded.foreign_keys));
            let keys = keys.filter(|key| key.parent == parent && key.parent_index == index.unwrap_or(IndexId::PRIMARY));
            edges.extend(keys.map(|key| Edge { from: Node::Object(key.oid), on, kind: DependencyKind::Normal }));
        }
        edges
    }

    /// The edges that begin at an object, its columns and its parts. Those to its schema, and from a part to its holder, are implied.
    pub fn edges_of(&self, holder: u32) -> Vec<Edge> {
        let mut edges = self.stored_edges(holder);
        for edge in &mut edges {
            if let Some(collation) = crate::base::types::Collation::of_stand_in(edge.on.oid) {
                edge.on.oid = super::collation::oid(self, collation);
            }
        }
        edges.sort_unstable();
        edges.dedup();
        edges
    }

    /// The same in any order, as the object's descriptor alone tells them. The catalog may not have read its collations yet.
    fn stored_edges(&self, holder: u32) -> Vec<Edge> {
        let mut edges = Edges(Vec::new());
        if let Some(table) = self.visible_table(holder) {
            edges.columns(table);
            edges.indexes(table);
            edges.constraints(table);
            edges.triggers(holder, &table.triggers);
            for policy in &table.row_security.policies {
                edges.add(Node::Object(policy.oid), policy.conditions().flat_map(StoredSql::dependencies));
            }
        }
        match self.entry(holder) {
            Some(Entry::Sequence(it)) => edges.add(Node::Object(holder), it.dependencies()),
            Some(Entry::Routine(it)) => edges.add(Node::Object(holder), it.dependencies()),
            Some(Entry::Type(it)) => edges.user_type(it),
            Some(Entry::View(it)) => edges.view(it),
            Some(Entry::Publication(it)) => edges.publication(it),
            Some(Entry::TextSearch(it)) => edges.add(Node::Object(holder), it.dependencies()),
            Some(Entry::Extension(_) | Entry::Collation(_)) | None => {}
        }
        edges.0
    }

    /// The types that tables and other objects have come to depend on since `base`, from which this catalog was made.
    pub fn types_used_since(&self, base: &Catalog) -> BTreeSet<u32> {
        let [_, entries] = base.objects.entries.unshared(&self.objects.entries);
        let holders =
            self.tables_changed_since(base).into_iter().map(|table| table.0).chain(entries.into_keys().copied());
        let new_edges = holders.flat_map(|holder| {
            let old = base.edges_of(holder);
            self.edges_of(holder).into_iter().filter(move |edge| old.binary_search(edge).is_err())
        });
        new_edges.map(|edge| edge.on.oid).filter(|oid| self.user_type(*oid).is_some()).collect()
    }

    /// The row types and enums of `base` whose fields or labels are different in this catalog, which was made from it.
    pub fn types_changed_since(&self, base: &Catalog) -> Vec<u32> {
        let [entries, _] = base.objects.entries.unshared(&self.objects.entries);
        let oids = self.tables_changed_since(base).into_iter().map(|table| table.0).chain(entries.into_keys().copied());
        let differs = |oid: &u32| {
            base.composite_fields(*oid).zip(self.composite_fields(*oid)).is_some_and(|(old, new)| old != new)
                || base.labels(*oid).zip(self.labels(*oid)).is_some_and(|(old, new)| old != new)
        };
        oids.filter(differs).collect()
    }

    /// The stored expressions of a table, view or domain.
    pub fn expressions_of(&self, holder: u32) -> Vec<&StoredSql> {
        let mut found = Vec::new();
        if let Some(table) = self.visible_table(holder) {
            found.extend(table.live_columns().flat_map(|(_, column)| column.default.iter().chain(&column.generated)));
            found.extend(table.indexes.iter().flat_map(|index| index.stored_sql()));
            found.extend(table.checks.iter().chain(&table.recorded.checks).map(|check| &check.expression));
            found.extend(table.recorded.statistics.iter().flat_map(|it| &it.expressions));
            found.extend(table.triggers.iter().flat_map(|trigger| &trigger.condition));
        }
        if let Some(view) = self.view(holder) {
            found.extend(view.columns.iter().flat_map(|column| &column.default));
            found.extend(view.triggers.iter().flat_map(|trigger| &trigger.condition));
        }
        if let Some(domain) = self.user_type(holder).and_then(|it| it.domain()) {
            found.extend(domain.default.iter().chain(domain.checks.iter().map(|check| &check.expression)));
        }
        found
    }

    /// A table that is being restored has copies of the OIDs of other tables' parts, so it stays out of the graph.
    fn visible_table(&self, oid: u32) -> Option<&Table> {
        self.table(TableId(oid)).map(Arc::as_ref).filter(|table| table.schema != NO_SCHEMA)
    }

    /// Changes the descriptor of one holder, and then the derived indexes.
    pub(super) fn relinked(&mut self, holder: u32, change: impl FnOnce(&mut Catalog)) {
        let links = |catalog: &Catalog| -> [BTreeSet<u32>; 2] {
            let parts = catalog.parts_of(holder).iter().map(|part| part.oid).collect();
            [parts, catalog.stored_edges(holder).iter().map(|edge| edge.on.oid).collect()]
        };
        let names = |catalog: &Catalog| -> BTreeSet<Arc<str>> {
            let parts = catalog.parts_of(holder).into_iter();
            parts
                .filter(|it| !matches!(it.kind, PartKind::Index | PartKind::Key | PartKind::Published))
                .map(|it| it.name.into())
                .collect()
        };
        let ([old_parts, old_used], old_names) = (links(self), names(self));
        change(self);
        self.objects.note_table(TableId(holder), self.tables.get(&TableId(holder)).map(Arc::as_ref));
        let ([parts, used], new_names) = (links(self), names(self));
        for name in new_names.symmetric_difference(&old_names) {
            self.objects.holders_by_name.set(name.clone(), holder, new_names.contains(name));
        }
        for gone in old_parts.difference(&parts) {
            self.objects.holders.remove(gone);
            self.objects.comments.remove(gone);
            self.objects.comments.remove(&key_constraint_oid(*gone));
        }
        parts.difference(&old_parts).for_each(|part| self.objects.holders.insert(*part, holder));
        for oid in used.symmetric_difference(&old_used) {
            self.objects.users.set(*oid, holder, used.contains(oid));
        }
    }

    /// The oid of a statistics object. The tables that have one in a schema depend on that schema.
    pub fn statistics_object(&self, schema: SchemaId, name: &str) -> Option<u32> {
        let tables = self.users_of(schema.0).filter_map(|oid| self.table(TableId(oid)));
        tables
            .flat_map(|table| &table.recorded.statistics)
            .find(|it| it.schema == schema && it.name == name)
            .map(|it| it.oid)
    }
}

struct Edges(Vec<Edge>);

impl Edges {
    fn add(&mut self, from: Node, dependencies: impl IntoIterator<Item = Dependency>) {
        self.0.extend(dependencies.into_iter().map(|Dependency { on, kind }| Edge { from, on, kind }));
    }

    fn on_columns(
        &mut self,
        from: Node,
        table: u32,
        kind: DependencyKind,
        columns: impl IntoIterator<Item = ColumnId>,
    ) {
        self.add(from, columns.into_iter().map(|column| Dependency { on: Address::column(table, column), kind }));
    }

    /// `kind` is that of the edges to the columns of its own row.
    fn on_expression(&mut self, from: Node, table: u32, kind: DependencyKind, sql: &StoredSql) {
        self.on_columns(from, table, kind, sql.row_columns());
        self.add(from, sql.dependencies());
    }

    fn on_domain(&mut self, from: Node, domain: Option<u32>) {
        self.add(from, domain.map(|oid| Dependency::normal(oid.checked_sub(user_array_oid(0)).unwrap_or(oid))));
    }

    fn columns(&mut self, table: &Table) {
        for (_, column) in table.live_columns() {
            let node = Node::Column(table.id.0, column.id);
            self.on_domain(node, column.domain);
            self.add(node, Dependency::on_collation(column.data_type));
            self.add(node, Dependency::on_type(column.data_type).filter(|_| column.domain.is_none()));
            if let Some(generated) = &column.generated {
                self.on_expression(node, table.id.0, DependencyKind::Normal, generated);
            }
            if let Some(default) = column.default.as_ref().filter(|_| column.identity.is_none()) {
                self.add(Node::Default(table.id, column.id), default.dependencies());
            }
        }
    }

    fn indexes(&mut self, table: &Table) {
        if let Some(key) = &table.primary_key {
            let columns = key.columns.iter().chain(&key.include).copied();
            self.on_columns(Node::Object(key.oid), table.id.0, DependencyKind::Auto, columns);
        }
        for index in &table.indexes {
            let keys = index.columns.iter().filter(|key| key.expression().is_none()).map(|key| key.column);
            let node = Node::Object(index.oid);
            self.on_columns(node, table.id.0, DependencyKind::Auto, keys.chain(index.include.iter().copied()));
            let collations = index.key_options.iter().filter_map(|options| options.collation);
            self.add(node, collations.filter(|oid| *oid >= super::FIRST_USER_OID).map(Dependency::normal));
            index.stored_sql().for_each(|sql| self.on_expression(node, table.id.0, DependencyKind::Auto, sql));
        }
    }

    fn constraints(&mut self, table: &Table) {
        for it in &table.recorded.statistics {
            let node = Node::Object(it.oid);
            self.add(node, Some(Dependency::normal(it.schema.0)));
            self.on_columns(node, table.id.0, DependencyKind::Auto, it.columns.iter().copied());
            it.expressions.iter().for_each(|sql| self.on_expression(node, table.id.0, DependencyKind::Auto, sql));
        }
        for check in table.checks.iter().chain(&table.recorded.checks) {
            self.on_expression(Node::Object(check.oid), table.id.0, DependencyKind::Auto, &check.expression);
        }
        for key in table.foreign_keys.iter().chain(&table.recorded.foreign_keys) {
            let node = Node::Object(key.oid);
            self.on_columns(node, table.id.0, DependencyKind::Auto, key.columns.iter().copied());
            self.on_columns(node, key.parent.0, DependencyKind::Normal, key.parent_columns.iter().copied());
        }
    }

    fn triggers(&mut self, holder: u32, triggers: &[Trigger]) {
        for trigger in triggers {
            let node = Node::Object(trigger.oid);
            self.add(node, Some(Dependency::normal(trigger.function)).filter(|it| it.on.oid >= super::FIRST_USER_OID));
            self.on_columns(node, holder, DependencyKind::Normal, trigger.columns.iter().copied());
            trigger.condition.iter().for_each(|sql| self.on_expression(node, holder, DependencyKind::Normal, sql));
        }
    }

    fn publication(&mut self, publication: &Publication) {
        for it in &publication.listed {
            let (node, table) = (Node::Object(it.oid), it.table.0);
            self.add(node, Some(Dependency::auto(Address::of(table))));
            self.on_columns(node, table, DependencyKind::Normal, it.columns.iter().copied());
            it.filter.iter().for_each(|sql| self.on_expression(node, table, DependencyKind::Normal, sql));
        }
        for it in &publication.schemas {
            self.add(Node::Object(it.oid), Some(Dependency::auto(Address::of(it.schema.0))));
        }
    }

    fn view(&mut self, view: &View) {
        self.add(Node::Object(view.oid), view.dependencies());
        self.triggers(view.oid, &view.triggers);
        for (id, column) in (0..).map(ColumnId).zip(&view.columns) {
            self.add(Node::Default(TableId(view.oid), id), column.default.iter().flat_map(StoredSql::dependencies));
        }
    }

    fn user_type(&mut self, user_type: &UserType) {
        let node = Node::Object(user_type.oid);
        match &user_type.definition {
            TypeDefinition::Enum(_) => {}
            TypeDefinition::Composite(fields) => {
                for (id, field) in (0..).map(ColumnId).zip(fields.iter()).filter(|(_, field)| !field.dropped) {
                    let node = Node::Column(user_type.oid, id);
                    self.on_domain(node, field.domain);
                    self.add(node, Dependency::on_collation(field.data_type));
                    self.add(node, Dependency::on_type(field.data_type).filter(|_| field.domain.is_none()));
                }
            }
            TypeDefinition::Domain(domain) => {
                self.add(node, domain.base.dependency().map(Dependency::normal));
                self.add(node, Dependency::on_collation(domain.base.data_type));
                self.add(node, domain.default.iter().flat_map(StoredSql::dependencies));
                domain.checks.iter().for_each(|it| self.add(Node::Object(it.oid), it.expression.dependencies()));
            }
        }
    }
}
