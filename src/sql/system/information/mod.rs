//! `information_schema`: the SQL standard's view of the catalog. It shows only what the session's role may use.

/// The three columns that name an object: `table_catalog`, `table_schema` and `table_name` for the prefix `table`.
macro_rules! place {
    ($prefix:literal, $viewer:expr, $schema:expr, $name:expr) => {
        $crate::sql::system::information::place_in(
            [concat!($prefix, "_catalog"), concat!($prefix, "_schema"), concat!($prefix, "_name")],
            $viewer,
            $schema,
            $name,
        )
    };
}

pub(super) mod constraints;
pub(super) mod grants;
pub(super) mod routines;
pub(super) mod tables;
pub(crate) mod types;
pub(super) mod usage;

use super::{
    Viewer,
    class::{self, Class, Source},
    row::Row,
};
use crate::base::{ids::SchemaId, value::Value};

fn place_in(columns: [&'static str; 3], viewer: &Viewer<'_>, schema: SchemaId, name: &str) -> Row {
    let values = [viewer.database_name(), viewer.schema_name(schema), name].map(Value::text);
    Row::new(columns.into_iter().zip(values).collect())
}

/// The tables and views that the session's role has some privilege on. Materialized views are not in the standard.
fn accessible<'a>(viewer: &Viewer<'a>) -> Vec<Class<'a>> {
    let is_accessible = |class: &Class<'_>| match class.source {
        Source::System(relation) => !relation.is_for_superusers() || viewer.catalog.roles().is_superuser(viewer.role()),
        _ => class.object().is_some_and(|it| viewer.is_accessible(it)),
    };
    class::all(viewer).into_iter().filter(|class| matches!(class.kind(), 'r' | 'v') && is_accessible(class)).collect()
}

/// Those of them that users have created.
fn accessible_of_users<'a>(viewer: &Viewer<'a>) -> impl Iterator<Item = Class<'a>> + use<'a> {
    accessible(viewer).into_iter().filter(|class| class.object().is_some())
}
