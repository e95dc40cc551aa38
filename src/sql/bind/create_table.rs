//! CREATE TABLE.

use super::{Binder, constraint::Key};
use crate::{
    base::{fiber, limits::TABLE_COLUMNS_MAX, sqlstate::SqlState},
    catalog::{Engine, Placement},
    error::Result,
    sql::define::{CreateTable, Define},
};
use sqlparser::ast::{self, Spanned};

/// The parts of the statement that have a meaning here.
struct Parts<'a> {
    name: &'a ast::ObjectName,
    if_not_exists: bool,
    columns: &'a [ast::ColumnDef],
    constraints: &'a [ast::TableConstraint],
    options: &'a ast::CreateTableOptions,
    like: Option<&'a ast::CreateTableLikeKind>,
    partition_by: Option<&'a ast::Expr>,
}

impl Binder<'_> {
    pub(super) fn create_table(&mut self, create: &ast::CreateTable) -> Result<Define> {
        let Parts { name, if_not_exists, columns, constraints, options, like, partition_by } =
            self.create_table_parts(create)?;
        let name = self.name(name)?;
        let span = name.span;
        self.reject_clauses("CREATE TABLE", &[(like.is_some(), "LIKE outside the parentheses")], span)?;
        let options = self.table_options(options, span)?;
        let schema = self.schema_for(&name)?;
        let mut table = CreateTable {
            schema,
            name: name.name,
            if_not_exists,
            columns: Vec::new(),
            primary_key: None,
            unique: Vec::new(),
            placement: Placement::default(),
            partition_columns: None,
            engine: Engine::default(),
            multi: None,
        };
        if columns.len() > TABLE_COLUMNS_MAX {
            let message = format!("tables can have at most {TABLE_COLUMNS_MAX} columns");
            return Err(self.error(SqlState::TOO_MANY_COLUMNS, message, span));
        }
        let mut keys = Vec::new();
        for tree in columns {
            if self.like_clause(tree, &mut table)? {
                continue;
            }
            let (column, span) = self.column_definition(tree, &mut keys)?;
            if table.columns.iter().any(|other| other.name == column.name) {
                let message = format!("column \"{}\" specified more than once", column.name);
                return Err(self.error(SqlState::DUPLICATE_COLUMN, message, span));
            }
            table.columns.push(column);
        }
        for constraint in constraints {
            keys.push(self.table_constraint(constraint)?);
        }
        self.add_keys(keys, &mut table)?;
        self.place_table(partition_by, &options, &mut table).map_err(|error| self.at(error, span))?;
        Ok(Define::CreateTable(table))
    }

    /// Refuses all other clauses. UNLOGGED only permits the loss of rows in a crash, so a logged table satisfies it.
    fn create_table_parts<'t>(&self, create: &'t ast::CreateTable) -> Result<Parts<'t>> {
        #[rustfmt::skip]
        let ast::CreateTable {
            or_replace, temporary, unlogged: _, external, dynamic, global, if_not_exists, transient, volatile, iceberg,
            snapshot, name, columns, constraints, hive_distribution, hive_formats, table_options, file_format, location,
            query, without_rowid, like, clone, version, comment, on_commit, on_cluster, primary_key, order_by,
            partition_by, cluster_by, clustered_by, inherits, partition_of, for_values, strict, copy_grants,
            enable_schema_evolution, change_tracking, data_retention_time_in_days, max_data_extension_time_in_days,
            default_ddl_collation, with_aggregation_policy, with_row_access_policy, with_storage_lifecycle_policy,
            with_tags, external_volume, with_connection, base_location, catalog, catalog_sync,
            storage_serialization_policy, target_lag, warehouse, refresh_mode, initialize, require_user, diststyle,
            distkey, sortkey, backup, multiset, fallback, with_data,
        } = create;
        let span = name.span();
        let has_format = hive_formats.as_ref().is_some_and(|format| *format != ast::HiveFormat::default());
        let foreign = [
            (*or_replace, "OR REPLACE"),
            (*external || *dynamic || *transient || *volatile || *iceberg || *snapshot, "this kind of table"),
            (global.is_some() && !temporary, "GLOBAL or LOCAL without TEMPORARY"),
            (*hive_distribution != ast::HiveDistributionStyle::NONE, "PARTITIONED BY"),
            (has_format || file_format.is_some() || location.is_some(), "a file format or location"),
            (*without_rowid, "WITHOUT ROWID"),
            (clone.is_some() || version.is_some(), "CLONE"),
            (comment.is_some(), "COMMENT"),
            (on_cluster.is_some(), "ON CLUSTER"),
            (primary_key.is_some(), "PRIMARY KEY after the column list"),
            (order_by.is_some(), "ORDER BY"),
            (cluster_by.is_some() || clustered_by.is_some(), "CLUSTER BY"),
            (*strict, "STRICT"),
            (*copy_grants || *require_user, "options on grants"),
            (enable_schema_evolution.is_some() || change_tracking.is_some(), "options on changes"),
            (data_retention_time_in_days.is_some() || max_data_extension_time_in_days.is_some(), "a retention time"),
            (default_ddl_collation.is_some(), "DEFAULT_DDL_COLLATION"),
            (with_aggregation_policy.is_some() || with_row_access_policy.is_some(), "a policy"),
            (with_storage_lifecycle_policy.is_some() || storage_serialization_policy.is_some(), "a policy"),
            (with_tags.is_some(), "TAG"),
            (external_volume.is_some() || with_connection.is_some() || base_location.is_some(), "external storage"),
            (catalog.is_some() || catalog_sync.is_some(), "CATALOG"),
            (target_lag.is_some() || warehouse.is_some(), "options of a dynamic table"),
            (refresh_mode.is_some() || initialize.is_some(), "options of a dynamic table"),
            (diststyle.is_some() || distkey.is_some() || sortkey.is_some(), "DISTSTYLE, DISTKEY or SORTKEY"),
            (backup.is_some(), "BACKUP"),
            (multiset.is_some() || fallback.is_some(), "SET, MULTISET or FALLBACK"),
        ];
        self.reject_clauses("CREATE TABLE", &foreign, span)?;
        let ordinary = "Create an ordinary table and drop it.";
        for (used, feature, hint) in [
            (*temporary, "a temporary table", ordinary),
            (query.is_some() || with_data.is_some(), "CREATE TABLE AS", "Use CREATE TABLE, then INSERT … SELECT."),
            (inherits.is_some(), "INHERITS", "List the parent's columns in the table."),
            (
                partition_of.is_some() || for_values.is_some(),
                "PARTITION OF",
                "Partitions are not tables: declare them with WITH (bounds = …).",
            ),
            (on_commit.is_some(), "ON COMMIT", ordinary),
        ] {
            self.reject_feature(used, feature, hint, span)?;
        }
        let (if_not_exists, like) = (*if_not_exists, like.as_ref());
        Ok(Parts {
            name,
            if_not_exists,
            columns,
            constraints,
            options: table_options,
            like,
            partition_by: partition_by.as_deref(),
        })
    }

    /// As in PostgreSQL, keys over the same columns become one, which has the first name given to any of them.
    fn add_keys(&self, mut keys: Vec<Key>, table: &mut CreateTable) -> Result<()> {
        keys.sort_by_key(|key| !key.is_primary);
        for key in keys {
            fiber::charge(10 * (table.columns.len() + table.unique.len()));
            let find = |name: &str| {
                let mut columns = table.columns.iter().enumerate();
                columns.find(|(_, column)| column.name == name).map(|(position, column)| (position, column.data_type))
            };
            let columns = self.key_positions(&key, find)?;
            if key.is_primary {
                if table.primary_key.is_some() {
                    return Err(self.second_primary_key(&table.name, &key));
                }
                columns.iter().for_each(|&position| table.columns[position].not_null = true);
                table.primary_key = Some((key.name, columns));
                continue;
            }
            let mut earlier = table.primary_key.iter_mut().chain(&mut table.unique);
            match earlier.find(|(_, other)| *other == columns) {
                Some((name, _)) => *name = name.take().or(key.name),
                None => table.unique.push((key.name, columns)),
            }
        }
        Ok(())
    }
}
