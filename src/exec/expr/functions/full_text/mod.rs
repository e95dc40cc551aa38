//! The functions and operators of full-text search. The algorithms are in [`base::search`](crate::base::search).

pub(crate) mod documents;
mod json;
pub mod trigger;
pub(crate) mod values;

use super::{bytea, text_search::without_accents};
use crate::{
    base::{
        search::{
            Configuration, Query, Vector,
            configuration::{Filter, Mapping},
        },
        sqlstate::SqlState,
        types::{DataType, TypeKind},
        value::Value,
    },
    catalog::text_search::{self, SearchDefinition},
    error::{Error, Result},
    sql::expr::{
        Context,
        registry::{self, Entry, ScalarKernel},
        resolve::Slot,
    },
};

/// The setting with the configuration of the functions that are given none.
const DEFAULT_CONFIGURATION: &str = "default_text_search_config";

const VECTOR: Slot = Slot::Exact(DataType::of(TypeKind::Tsvector));
const QUERY: Slot = Slot::Exact(DataType::of(TypeKind::Tsquery));

const fn function(name: &'static str, arguments: &'static [Slot], result: Slot, run: ScalarKernel) -> Entry {
    registry::scalar(name, arguments, result, run).overridable()
}

const fn operator(name: &'static str, arguments: &'static [Slot], result: Slot, run: ScalarKernel) -> Entry {
    registry::operator(name, arguments, result, run)
}

fn vector(arguments: &[Value], position: usize) -> Result<Vector<'_>> {
    bytea(arguments, position).map(Vector::new)
}

fn query(arguments: &[Value], position: usize) -> Result<Query<'_>> {
    Query::decode(bytea(arguments, position)?)
}

fn query_value(query: Query<'_>) -> Value {
    Value::bytea(query.encode())
}

fn undefined(kind: &str, oid: u32) -> Error {
    Error::new(SqlState::UNDEFINED_OBJECT, format!("text search {kind} with OID {oid} does not exist"))
}

fn default_configuration(context: &Context) -> Result<u32> {
    let name = context.setting(DEFAULT_CONFIGURATION);
    context.object_oid(name.as_deref().unwrap_or("pg_catalog.english"), TypeKind::Regconfig)
}

fn configuration(context: &Context, oid: u32) -> Result<Configuration> {
    if let Some(built_in) = Configuration::built_in(oid) {
        return Ok(built_in);
    }
    let catalog = &context.session.catalog;
    let Some(SearchDefinition::Configuration(mappings)) = catalog.search_object(oid).map(|it| &it.definition) else {
        return Err(undefined("configuration", oid));
    };
    // Every dictionary but `unaccent` knows every word, so no later one is asked.
    Ok(Configuration(mappings.each_ref().map(|dictionaries| {
        let is_filtered = dictionaries.first().is_some_and(|first| text_search::unaccent(catalog, *first).is_some());
        let dictionary = dictionaries.iter().find_map(|oid| text_search::dictionary(catalog, *oid));
        Mapping { filter: is_filtered.then_some(without_accents as Filter), dictionary }
    })))
}
