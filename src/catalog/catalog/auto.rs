//! Tables with `partitioning = 'auto'`, whose bounds the cluster chooses.
//!
//! Such a table has a range keyspace of its own while [`has_range_key`] holds, and otherwise lies in a shared hash keyspace. So a change
//! of its primary key gives it another keyspace, together with the new storage.

use super::{Catalog, Keyspace, Partitioner, Partitioning, Relation, SQL_KEYSPACE, Table, rebase};
use crate::base::ids::{DatabaseId, KeyspaceId, SchemaId, TabletId};

/// The relations that [`unsplit_tablets`] looks at, so that creating a table costs the same however many there are.
const RELATIONS_MAX: usize = 256;

/// Whether a table has a partition key that ranges can take.
pub fn has_range_key(table: &Table) -> bool {
    table.primary_key.is_some()
        && table.partition_positions().all(|position| table.columns[position].data_type.kind.user_oid().is_none())
}

/// Whether the new tables of a schema are `auto` unless they declare otherwise.
pub fn is_default_in(catalog: &Catalog, schema: SchemaId) -> bool {
    let database = catalog.schema(schema).and_then(|schema| catalog.database_by_id(schema.database));
    database.is_some_and(|database| database.is_scalable) && !catalog.is_temporary(schema)
}

/// The value of a table's option `partitioning`.
pub fn partitioning_name(table: &Table, keyspace: &Keyspace) -> &'static str {
    if table.is_auto { Keyspace::AUTO } else { keyspace.partitioner().name() }
}

/// Whether a table is partitioned as `wanted` declares, apart from splits by size and load.
pub fn has_partitioning(catalog: &Catalog, table: &Table, wanted: &Partitioning) -> bool {
    let Some(keyspace) = catalog.keyspace(table.keyspace) else { return false };
    let declared = keyspace.partitions().iter().skip(1);
    let declared = declared.filter(|it| !it.is_automatic && !it.is_split_by_load && !it.is_merging);
    match (wanted, keyspace.partitioner()) {
        _ if table.is_auto => *wanted == Partitioning::Auto,
        (Partitioning::Hash { partitions }, Partitioner::Hash { .. }) => partitions.is_none_or(|count| {
            keyspace.id != SQL_KEYSPACE
                && keyspace.name != Keyspace::FOLLOWS_CORES
                && [keyspace.partitions().len(), declared.count() + 1].contains(&usize::from(count))
        }),
        (Partitioning::Ring { partitions_per_node }, Partitioner::Ring { tokens_per_node, .. }) => {
            partitions_per_node == tokens_per_node
        }
        (Partitioning::Range { bounds }, Partitioner::Range) => declared.map(|it| &it.start).eq(bounds),
        _ => false,
    }
}

/// The tablets of some of a database's `auto` tables that have one partition, one for each table.
pub fn unsplit_tablets(catalog: &Catalog, database: DatabaseId) -> impl Iterator<Item = TabletId> + '_ {
    let schemas = catalog.schema_names.get(&database).into_iter().flat_map(|names| names.values()).take(RELATIONS_MAX);
    let relations = schemas.filter_map(move |schema| catalog.relations.get(schema)).flat_map(|names| names.values());
    relations.take(RELATIONS_MAX).filter_map(move |relation| {
        let Relation::Table(id) = relation else { return None };
        let keyspace = catalog.keyspace(catalog.table(*id)?.keyspace)?;
        keyspace.is_unsplit_auto().then(|| keyspace.partitions()[0].destination())
    })
}

/// Removes a keyspace that a table has left, unless it is built in or has other tables.
pub fn release(catalog: &mut Catalog, keyspace: KeyspaceId) {
    rebase::remove_if_unused(catalog, vec![keyspace]);
}

/// Whether builds without the feature `auto_partitioning` refuse a catalog.
pub fn is_marked(catalog: &Catalog) -> bool {
    catalog.has_auto_partitioning
}

/// Adds the row that makes such builds refuse it.
pub fn mark(catalog: &mut Catalog) {
    catalog.has_auto_partitioning = true;
}
