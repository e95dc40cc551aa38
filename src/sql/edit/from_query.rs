//! Tables whose rows come from a query: CREATE TABLE AS, SELECT INTO and materialized views. They are checked here, and the
//! coordinator creates and fills them (`coordinator/ddl/from_query.rs`).

use super::{
    CatalogEdit, Editor,
    view::{named_columns, uses_temporary},
};
use crate::{
    base::{
        ids::{SchemaId, TableId},
        sqlstate::SqlState,
    },
    catalog::{Catalog, Index, StoredSql, View},
    error::{Error, Result},
    sql::{
        bind::{self, stored::store_query},
        names::quote,
        parse::{CreateFromQuery, Parsed},
        plan::Field,
        syntax::{
            target::{Kind, Target},
            view::Refresh,
        },
    },
};

/// What the coordinator has to do.
#[derive(Debug)]
pub enum Fill {
    Create {
        schema: SchemaId,
        name: String,
        /// The CREATE TABLE statement.
        definition: String,
        /// The query of CREATE TABLE AS, unless it is WITH NO DATA.
        query: Option<Parsed>,
        /// The descriptor of a materialized view, but for its OID.
        view: Option<Box<View>>,
    },
    /// Replaces the rows of a materialized view, or only removes them if its descriptor says that it is not populated.
    Refresh { table: TableId, concurrently: bool },
}

impl Fill {
    /// Whether it creates a temporary table.
    pub fn is_temporary(&self, catalog: &Catalog) -> bool {
        matches!(self, Fill::Create { schema, .. } if catalog.is_temporary(*schema))
    }
}

impl CatalogEdit for CreateFromQuery {
    fn tag(&self) -> &'static str {
        if self.is_materialized_view { "CREATE MATERIALIZED VIEW" } else { "CREATE TABLE AS" }
    }

    fn apply(&self, edit: &mut Editor<'_>) -> Result<()> {
        let (stored, fields) = match self.is_materialized_view {
            true => store_query(&self.query.text, &edit.bind()).map(|(stored, fields)| (Some(stored), fields))?,
            false => {
                let context = edit.bind();
                let query = context.state.with_domains(|| bind::statement(&self.query, &context, &edit.parameters));
                (None, query.map_err(Error::without_position)?.bound.take_fields())
            }
        };
        let (schema, name) = (edit.creation_schema(&self.name, self.is_temporary)?, &self.name.name);
        if let Err(error) = edit.require_free_relation(schema, name) {
            return edit.skip_if(self.if_not_exists && error.state() == SqlState::DUPLICATE_TABLE, error);
        }
        let is_temporary = edit.effects.needs_temporary_schema || edit.catalog.is_temporary(schema);
        if stored.as_ref().is_some_and(|query: &StoredSql| is_temporary || uses_temporary(edit, query)) {
            return Err(Error::new(
                SqlState::FEATURE_NOT_SUPPORTED,
                "materialized views must not use temporary tables or views",
            ));
        }
        let columns = named_columns(&fields, &self.columns, "too many column names were specified")?;
        let names = edit.names();
        let column_type = |field: &Field| {
            let (own, domain) = (field.data_type, field.domain.filter(|_| !self.is_materialized_view));
            let declared = domain.and_then(|oid| edit.catalog.type_of_oid(oid));
            match declared.filter(|it| (it.data_type.kind, it.data_type.array) == (own.kind, own.array)) {
                Some(declared) => {
                    let collation = own.collation().filter(|it| Some(*it) != declared.data_type.collation());
                    names.declared_type(declared) + &names.collate_clause(collation)
                }
                None => names.column_type(own),
            }
        };
        let listed =
            columns.iter().zip(&fields).map(|(it, field)| format!("{} {}", quote(&it.name), column_type(field)));
        let listed = Vec::from_iter(listed);
        let (persistence, qualified) =
            (if self.is_unlogged { "UNLOGGED " } else { "" }, names.qualified(schema, name, false));
        let definition = format!("CREATE {persistence}TABLE {qualified} ({}) {}", listed.join(", "), self.options);
        let view = stored.map(|query| {
            Box::new(View {
                is_materialized: true,
                is_populated: self.with_data,
                ..View::new(0, schema, name, columns, query)
            })
        });
        let query = (view.is_none() && self.with_data).then(|| self.query.clone());
        edit.effects.fill = Some(Fill::Create { schema, name: name.clone(), definition, query, view });
        Ok(())
    }
}

impl CatalogEdit for Refresh {
    fn tag(&self) -> &'static str {
        "REFRESH MATERIALIZED VIEW"
    }

    fn apply(&self, edit: &mut Editor<'_>) -> Result<()> {
        let id = TableId(edit.finder().find(&Target::named(Kind::MaterializedView, self.name.clone()))?.oid);
        edit.catalog.require_maintainer(edit.role(), id)?;
        let found = edit.catalog.table(id).cloned().zip(edit.catalog.materialized_view(id).cloned());
        let (table, view) = found.ok_or_else(|| Error::internal("a materialized view has no table"))?;
        if self.concurrently && !view.is_populated {
            let message = "CONCURRENTLY cannot be used when the materialized view is not populated";
            return Err(Error::new(SqlState::FEATURE_NOT_SUPPORTED, message));
        }
        if self.concurrently && !self.with_data {
            return Err(Error::new(
                SqlState::SYNTAX_ERROR,
                "CONCURRENTLY and WITH NO DATA options cannot be used together",
            ));
        }
        if self.concurrently && !table.indexes.iter().any(|index: &Index| index.unique && index.is_plain()) {
            let message = format!(
                "cannot refresh materialized view \"{}\" concurrently",
                edit.names().qualified(view.schema, &view.name, false)
            );
            return Err(Error::new(SqlState::OBJECT_NOT_IN_PREREQUISITE_STATE, message).with_hint(
                "Create a unique index with no WHERE clause on one or more columns of the materialized view.",
            ));
        }
        edit.catalog.put_view(View { is_populated: self.with_data, ..(*view).clone() });
        edit.lock(id);
        edit.effects.fill = Some(Fill::Refresh { table: id, concurrently: self.concurrently });
        Ok(())
    }
}
