//! A session's temporary objects: an overlay on the shared catalog that no other session or tablet sees.
//!
//! The session works with a copy of the shared catalog that also has [`TEMPORARY_SCHEMA`] and its members. Their oids come from a
//! range of their own, so they are unique only within the session. When the shared catalog changes, the overlay is put on the new
//! version. `temporary_rows.rs` says where the rows of its tables lie.
//!
//! Invariants: the shared catalog has no temporary object, and none of its objects depends on one.

use super::{
    Catalog, Edge, Node, Schema, Sequence, SequenceValue, Table, differences, key_constraint_oid, map::Map,
    sequence_blocks::CounterId,
};
use crate::{
    base::{
        ids::{DatabaseId, SchemaId, TEMPORARY_OIDS, TableId},
        sqlstate::SqlState,
        types::{DataType, TypeCatalog},
    },
    error::{Error, Result},
};
use std::{
    collections::{BTreeMap, BTreeSet},
    sync::{Arc, Mutex, MutexGuard, PoisonError},
};

/// What the name of a temporary schema begins with.
pub const TEMPORARY_PREFIX: &str = "pg_temp_";
/// The temporary schema of every session.
pub const TEMPORARY_SCHEMA: SchemaId = SchemaId(TEMPORARY_OIDS.start);

/// The state of a session's temporary objects that a rollback does not undo. Clones share it.
#[derive(Clone, Debug, Default)]
pub struct TemporaryCounters(Arc<Mutex<Counters>>);

#[derive(Debug, Default)]
struct Counters {
    oids_drawn: u32,
    sequences: BTreeMap<CounterId, SequenceValue>,
}

impl TemporaryCounters {
    fn lock(&self) -> MutexGuard<'_, Counters> {
        self.0.lock().unwrap_or_else(PoisonError::into_inner)
    }

    /// Where a temporary sequence stands.
    pub fn value(&self, sequence: &Sequence) -> SequenceValue {
        self.lock().sequences.get(&sequence.counter()).copied().unwrap_or(sequence.initial)
    }

    /// Moves it.
    pub fn set_value(&self, sequence: &Sequence, value: SequenceValue) {
        self.lock().sequences.insert(sequence.counter(), value);
    }

    /// Forgets the values of the sequences that a catalog does not have.
    pub fn retain_sequences_of(&self, catalog: &Catalog) {
        self.lock().sequences.retain(|id, _| catalog.sequence(id.0).is_some_and(|it| it.counter() == *id));
    }
}

/// What a session's catalog has beside the descriptors of its temporary objects.
#[derive(Clone, Debug, Default)]
pub(super) struct Overlay {
    counters: Option<TemporaryCounters>,
    /// The objects that can only be dropped, each with the reason.
    unusable: Map<u32, Arc<str>>,
    /// The slot that the session's transaction draws permanent ids from.
    pub id_slot: super::IdSlot,
}

impl PartialEq for Overlay {
    fn eq(&self, other: &Overlay) -> bool {
        self.unusable == other.unusable
    }
}

impl Catalog {
    /// Whether this is the catalog of a session that has a temporary schema.
    #[inline]
    pub fn has_temporary_schema(&self) -> bool {
        self.overlay.counters.is_some() && self.schema(TEMPORARY_SCHEMA).is_some()
    }

    /// Whether a schema holds the session's temporary objects.
    pub fn is_temporary(&self, schema: SchemaId) -> bool {
        schema == TEMPORARY_SCHEMA
    }

    /// Adds the temporary schema of a session.
    pub fn add_temporary_schema(&mut self, database: DatabaseId, process_id: i32, counters: TemporaryCounters) {
        self.put_schema(Schema { id: TEMPORARY_SCHEMA, database, name: format!("{TEMPORARY_PREFIX}{process_id}") });
        self.overlay.counters = Some(counters);
    }

    /// What holds the values of a schema's sequences, if they are temporary.
    pub fn temporary_counters(&self, schema: SchemaId) -> Option<&TemporaryCounters> {
        self.overlay.counters.as_ref().filter(|_| schema == TEMPORARY_SCHEMA)
    }

    /// A new oid for an object in a schema, or for a part of such an object.
    pub fn next_oid_in(&mut self, schema: SchemaId) -> u32 {
        let Some(counters) = self.temporary_counters(schema).cloned() else { return self.next_oid() };
        let mut counters = counters.lock();
        loop {
            counters.oids_drawn = (counters.oids_drawn + 1) % (TEMPORARY_OIDS.end - TEMPORARY_OIDS.start);
            let oid = TEMPORARY_OIDS.start + counters.oids_drawn;
            if !self.has_oid(oid) {
                return oid;
            }
        }
    }

    /// The shared part of a session's catalog.
    pub fn without_overlay(&self) -> Catalog {
        let mut shared = Catalog { overlay: Overlay::default(), ..self.clone() };
        if shared.schema(TEMPORARY_SCHEMA).is_some() {
            shared.remove_schema(TEMPORARY_SCHEMA);
        }
        shared
    }

    /// This catalog, which has no temporary objects, with those of a session's.
    pub fn with_overlay_of(&self, session: &Catalog) -> Catalog {
        let mut merged = self.clone();
        let Some(schema) = session.schema(TEMPORARY_SCHEMA) else { return merged };
        merged.put_schema(Schema::clone(schema));
        merged.overlay.counters.clone_from(&session.overlay.counters);
        for oid in session.members_of(TEMPORARY_SCHEMA).into_iter().chain([TEMPORARY_SCHEMA.0]) {
            if let Some(table) = session.table(TableId(oid)) {
                merged.put_table(Table::clone(table));
            }
            if let Some(entry) = session.entry(oid) {
                merged.put_entry(entry.clone());
            }
            copy(&session.statistics, &mut merged.statistics, TableId(oid));
            copy(&session.security, &mut merged.security, oid);
            copy(&session.overlay.unusable, &mut merged.overlay.unusable, oid);
            let parts = session.parts_of(oid).into_iter().flat_map(|part| [part.oid, key_constraint_oid(part.oid)]);
            for commented in parts.chain([oid]) {
                copy(&session.objects.comments, &mut merged.objects.comments, commented);
            }
        }
        merged
    }

    /// Whether all that has changed since `base`, from which this catalog was made, is temporary; `None` if nothing has.
    pub fn has_only_temporary_changes(&self, base: &Catalog) -> Result<Option<bool>> {
        // The key of a row ends with the oid of its object.
        let is_temporary = |key: &[u8]| {
            let oid = key.last_chunk().map_or(0, |oid| u32::from_be_bytes(*oid));
            [oid, oid.wrapping_sub(key_constraint_oid(0))].iter().any(|oid| TEMPORARY_OIDS.contains(oid))
        };
        let rows = differences(Some(base), self)?;
        Ok((!rows.is_empty()).then(|| rows.iter().all(|(key, _)| is_temporary(key))))
    }

    /// Fails with 0A000 if a permanent object depends on a temporary one, which other sessions could not find.
    pub fn check_no_permanent_users(&self) -> Result<()> {
        for member in self.members_of(TEMPORARY_SCHEMA) {
            let used = self.parts_of(member).into_iter().map(|part| part.oid).chain([member]);
            if let Some(user) = used.flat_map(|oid| self.users_of(oid)).find(|user| !TEMPORARY_OIDS.contains(user)) {
                let detail = format!("{} would depend on {}.", self.described(user), self.described(member));
                return Err(Error::unsupported("a permanent object that depends on a temporary one")
                    .with_detail(detail)
                    .with_hint("Make both temporary, or neither."));
            }
        }
        Ok(())
    }

    /// Marks the temporary objects that need something which other sessions have dropped or altered since `earlier`.
    /// Those sessions could not see the dependency.
    pub fn mark_broken_since(&mut self, earlier: &Catalog) {
        for member in self.members_of(TEMPORARY_SCHEMA) {
            let mut shared = self.edges_of(member).into_iter().filter(|edge| !TEMPORARY_OIDS.contains(&edge.on.oid));
            if let Some(edge) = shared.find(|edge| self.has_broken(edge, earlier)) {
                let used = earlier.described(edge.on.oid);
                self.mark_unusable(
                    member,
                    &format!("It depends on {used}, which another session has dropped or altered."),
                );
            }
        }
    }

    /// Makes every use of a temporary object fail, except DROP.
    pub fn mark_unusable(&mut self, oid: u32, reason: &str) {
        if let Some(table) = self.table(TableId(oid)).cloned() {
            // So that a statement that was planned a moment ago is planned again.
            self.put_table(Table { version: table.version + 1, ..Table::clone(&table) });
        }
        self.overlay.unusable.insert(oid, reason.into());
    }

    /// Fails with 55000 if a temporary table or view is unusable, or needs one that is. A table also needs those that refer to it.
    pub fn check_usable(&self, oid: u32) -> Result<()> {
        if self.overlay.unusable.iter().next().is_none() {
            return Ok(());
        }
        let (mut seen, mut open) = (BTreeSet::new(), vec![oid]);
        while let Some(next) = open.pop() {
            if let Some(reason) = self.overlay.unusable.get(&next) {
                let message = format!("temporary {} can no longer be used", self.described(next));
                return Err(Error::new(SqlState::OBJECT_NOT_IN_PREREQUISITE_STATE, message)
                    .with_detail(reason.to_string())
                    .with_hint("Drop it and create it again."));
            }
            let children = self.table(TableId(next)).into_iter().flat_map(|table| &table.referenced_by).map(|id| id.0);
            let needed = self.edges_of(next).into_iter().map(|edge| edge.on.oid).chain(children);
            open.extend(needed.filter(|oid| TEMPORARY_OIDS.contains(oid) && seen.insert(*oid)));
        }
        Ok(())
    }

    fn has_broken(&self, edge: &Edge, earlier: &Catalog) -> bool {
        let oid = edge.on.oid;
        if earlier.has_oid(oid) && !self.has_oid(oid) {
            return true;
        }
        if let Some(column) = edge.on.column {
            let type_in = |catalog: &Catalog| catalog.field_types(oid).get(usize::from(column.0)).copied().flatten();
            return type_in(earlier).is_some_and(|old| type_in(self) != Some(old));
        }
        let is_stored = match edge.from {
            Node::Column(..) => true,
            Node::Object(from) => self.user_type(self.holder_of(from).unwrap_or(from)).is_some(),
            Node::Default(..) => false,
        };
        let declared = earlier.type_of_oid(oid).filter(|_| is_stored || earlier.user_type(oid).is_some());
        let mut within = declared.into_iter().flat_map(|it| earlier.types_within(it)).filter(|it| earlier.has_oid(*it));
        within.any(|oid| self.is_retyped(oid, earlier) || is_stored && self.is_stricter(oid, earlier))
    }

    /// Stored values of a row type outlast new and dropped fields, but not a field of another type.
    fn is_retyped(&self, oid: u32, earlier: &Catalog) -> bool {
        let mut pairs = earlier.field_types(oid).into_iter().zip(self.field_types(oid));
        !self.has_oid(oid) || pairs.any(|(old, new)| old.zip(new).is_some_and(|(old, new)| old != new))
    }

    /// Whether a domain has got a constraint that the rows of temporary tables were not checked against.
    fn is_stricter(&self, oid: u32, earlier: &Catalog) -> bool {
        let [old, new] = [earlier, self].map(|catalog| catalog.user_type(oid).and_then(|it| it.domain()));
        old.zip(new).is_some_and(|(old, new)| {
            let was_validated = |oid: u32| old.checks.iter().any(|check| check.oid == oid && check.validated);
            new.not_null && !old.not_null || new.checks.iter().any(|it| it.validated && !was_validated(it.oid))
        })
    }

    /// The types of the columns of a table, view or composite type; `None` for dropped ones. Indexing a column changes none.
    fn field_types(&self, oid: u32) -> Vec<Option<DataType>> {
        let fields = self.composite_fields(oid).unwrap_or_default();
        fields.iter().map(|field| (!field.dropped).then(|| field.data_type.with_value_keys())).collect()
    }

    fn has_oid(&self, oid: u32) -> bool {
        self.object(oid).is_some() || self.holder_of(oid).is_some()
    }

    fn described(&self, oid: u32) -> String {
        match self.object(self.holder_of(oid).unwrap_or(oid)) {
            Some(object) => format!("{} \"{}\"", self.kind_name(object), self.name_of(object).unwrap_or_default()),
            None => format!("object {oid}"),
        }
    }
}

fn copy<K: Ord + Clone, V: Clone>(from: &Map<K, V>, to: &mut Map<K, V>, key: K) {
    if let Some(value) = from.get(&key) {
        to.insert(key, value.clone());
    }
}

/// The schema that a qualifier means: `pg_temp` is the session's temporary schema, which is in its search path.
pub fn temporary_alias<'n>(schema: &'n str, search_path: &'n [String]) -> &'n str {
    let own = || search_path.iter().find(|name| name.starts_with(TEMPORARY_PREFIX));
    if schema == "pg_temp" { own().map_or(schema, String::as_str) } else { schema }
}
