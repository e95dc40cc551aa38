//! Tells from their bodies whether the functions of an index may use a text search configuration.

use crate::{
    base::{search::configuration::built_in_oid, types::TypeKind},
    catalog::{Catalog, Index, Routine, text_search::SearchObject},
    sql::{
        bind::{
            index_routines::{Callees, reach_of, routines_of},
            index_zones::search_default,
        },
        names::quote,
    },
};

/// How the names of the functions that take a configuration end.
const PARSERS: [&str; 4] = ["to_tsvector", "to_tsquery", "ts_headline", "ts_debug"];

/// A configuration in the catalog that has it under the name in question.
#[derive(Clone, Copy)]
pub struct Configuration<'a> {
    catalog: &'a Catalog,
    object: &'a SearchObject,
    /// It has just got that name, so no row has used the name yet.
    is_new: bool,
}

impl<'a> Configuration<'a> {
    /// `None` if the catalog has no such configuration.
    pub fn find(catalog: &'a Catalog, oid: u32, is_new: bool) -> Option<Configuration<'a>> {
        let object = catalog.search_object(oid).filter(|it| it.is_configuration())?;
        Some(Configuration { catalog, object, is_new })
    }

    /// Whether an index of `catalog` that was built under the search path `path` calls a function that may use it.
    pub fn is_used_through(self, catalog: &Catalog, index: &Index, path: &[String], callees: &mut Callees) -> bool {
        let called = routines_of(catalog, index, path, callees);
        let is_default =
            search_default(index).is_some_and(|it| it.rsplit('.').next() == Some(&*quote(&self.object.name)));
        let mut routines = called.into_iter().filter_map(|oid| catalog.routine(oid));
        // This operator parses a text with the default configuration.
        routines.any(|routine| self.is_used_by(routine, path) || is_default && routine.body.contains("@@"))
    }

    fn is_used_by(self, routine: &Routine, path: &[String]) -> bool {
        let Configuration { catalog, object, is_new } = self;
        let is_in_reach = reach_of(catalog, routine, path);
        let is_namesake = |it: &SearchObject| it.is_configuration() && it.name == object.name;
        let is_named = |written: &str| match written.split_once('.') {
            Some((schema, name)) => {
                name == object.name.to_ascii_lowercase()
                    && catalog.schema(object.schema).is_some_and(|it| it.name.eq_ignore_ascii_case(schema))
            }
            None => {
                written == object.name.to_ascii_lowercase()
                    && built_in_oid(TypeKind::Regconfig, &object.name).is_none()
                    && (is_in_reach(object.schema)
                        || !catalog.search_objects().any(|it| is_namesake(it) && is_in_reach(it.schema)))
            }
        };
        routine.uses.contains(&object.oid)
            || configurations_in(&routine.body).iter().any(|written| match written {
                Some(written) => is_named(written),
                None => !is_new || is_in_reach(object.schema),
            })
    }
}

/// Whether SQL calls a function that takes a configuration.
pub(super) fn parses_text(text: &str) -> bool {
    !configurations_in(text).is_empty()
}

/// The configuration of each such call, in lower case and without quotes; `None` if it is not a plain constant. Strings are
/// searched too, since they may be executed.
fn configurations_in(text: &str) -> Vec<Option<String>> {
    let text = text.to_ascii_lowercase();
    let ends = PARSERS.iter().flat_map(|name| text.match_indices(*name)).map(|(at, name)| at + name.len());
    ends.map(|end| constant_argument(&text[end..])).collect()
}

/// The name in a text such as `('english'::regconfig, …`.
fn constant_argument(call: &str) -> Option<String> {
    let (name, rest) = call.trim_start().strip_prefix('(')?.trim_start().strip_prefix('\'')?.split_once('\'')?;
    let rest = rest.trim_start();
    let rest = ["::regconfig", "::pg_catalog.regconfig"].iter().find_map(|it| rest.strip_prefix(*it)).unwrap_or(rest);
    let is_plain = name.chars().all(|it| it.is_ascii_alphanumeric() || "_.\"".contains(it))
        && !name.starts_with(|it: char| it.is_ascii_digit())
        && name.matches('.').count() < 2;
    (is_plain && rest.trim_start().starts_with(',')).then(|| name.replace('"', ""))
}

#[cfg(test)]
mod tests {
    use super::configurations_in;

    #[test]
    fn only_a_constant_first_argument_names_a_configuration() {
        for (text, expected) in [
            ("SELECT to_tsvector('english', $1)", Some("english")),
            ("RETURN pg_catalog.TO_TSVECTOR ( 'a.\"B\"' ::regconfig , x)", Some("a.b")),
            ("websearch_to_tsquery('simple', x)", Some("simple")),
            ("to_tsvector(language, x)", None),
            ("to_tsvector('words')", None),
            ("to_tsvector('a' || b, x)", None),
            ("to_tsvector('16400', x)", None),
            ("EXECUTE 'SELECT to_tsvector(' || c || ', $1)'", None),
            ("EXECUTE format($$SELECT to_tsvector('%s', $1)$$, c)", None),
        ] {
            assert_eq!(configurations_in(text), [expected.map(String::from)], "{text}");
        }
    }
}
