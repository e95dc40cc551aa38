//! The text search configurations and dictionaries that users create.

use super::{Catalog, Dependency, Extension, FIRST_USER_OID};
use crate::base::{
    ids::SchemaId,
    search::{
        configuration::{built_in, built_in_mapping},
        language::{Dictionary, Language},
        tokens::KINDS,
    },
};
use serde::{Deserialize, Serialize};
use std::sync::Arc;

/// The extension that brings a dictionary of its name. The dictionary has the extension's oid.
pub const UNACCENT: &str = "unaccent";

/// A configuration or a dictionary.
#[derive(Clone, Debug, PartialEq, Serialize, Deserialize)]
pub struct SearchObject {
    pub oid: u32,
    pub schema: SchemaId,
    pub name: String,
    pub definition: SearchDefinition,
}

/// For each type of token, in the order of their numbers, the oids of its dictionaries.
pub type Mappings = [Vec<u32>; KINDS.len()];

/// The names of the variants are stored.
#[derive(Clone, Debug, PartialEq, Serialize, Deserialize)]
pub enum SearchDefinition {
    Configuration(Box<Mappings>),
    /// With the names of languages.
    Dictionary {
        stemmer: Option<String>,
        stop_words: Option<String>,
    },
}

impl SearchObject {
    pub fn is_configuration(&self) -> bool {
        matches!(self.definition, SearchDefinition::Configuration(_))
    }

    /// What messages call it.
    pub fn kind_name(&self) -> &'static str {
        if self.is_configuration() { "text search configuration" } else { "text search dictionary" }
    }

    /// The dictionaries of a configuration that are not built in.
    pub fn dependencies(&self) -> Vec<Dependency> {
        let SearchDefinition::Configuration(mappings) = &self.definition else { return Vec::new() };
        mappings.iter().flatten().copied().filter(|oid| *oid >= FIRST_USER_OID).map(Dependency::normal).collect()
    }
}

/// The mappings of a configuration, which may be built in.
pub fn mappings(catalog: &Catalog, oid: u32) -> Option<Mappings> {
    if let Some(SearchDefinition::Configuration(mappings)) = catalog.search_object(oid).map(|it| &it.definition) {
        return Some(Mappings::clone(mappings));
    }
    let (_, _, language) = built_in().find(|(known, ..)| *known == oid)?;
    Some(KINDS.map(|(kind, ..)| built_in_mapping(language, kind).into_iter().collect()))
}

/// A dictionary other than `unaccent`, which may be built in.
pub fn dictionary(catalog: &Catalog, oid: u32) -> Option<Dictionary> {
    Dictionary::built_in(oid).or_else(|| {
        let SearchDefinition::Dictionary { stemmer, stop_words } = &catalog.search_object(oid)?.definition else {
            return None;
        };
        let [stemmer, stop_words] = [stemmer, stop_words].map(|name| name.as_deref().and_then(Language::named));
        Some(Dictionary { stemmer, stop_words })
    })
}

/// The extension, if the oid is that of the dictionary `unaccent`.
pub fn unaccent(catalog: &Catalog, oid: u32) -> Option<&Arc<Extension>> {
    catalog.extension(oid).filter(|extension| extension.name == UNACCENT)
}

/// The oid of the configuration, or else the dictionary, with a name in a schema.
pub fn named(catalog: &Catalog, schema: SchemaId, name: &str, is_configuration: bool) -> Option<u32> {
    catalog.entries_named(schema, name).find(|oid| match catalog.search_object(*oid) {
        Some(found) => found.is_configuration() == is_configuration,
        None => !is_configuration && unaccent(catalog, *oid).is_some(),
    })
}

/// Whether two configurations or dictionaries, each with its catalog, are known to make the same lexemes.
pub fn is_alike(one: (&Catalog, u32), other: (&Catalog, u32)) -> bool {
    let first = one.0.search_object(one.1).map(|it| &it.definition);
    let second = other.0.search_object(other.1).map(|it| &it.definition);
    match (first, second) {
        (Some(SearchDefinition::Configuration(first)), Some(SearchDefinition::Configuration(second))) => {
            first.iter().zip(second.iter()).all(|(left, right)| {
                left.len() == right.len()
                    && left.iter().zip(right).all(|(left, right)| is_alike((one.0, *left), (other.0, *right)))
            })
        }
        (None, None) if one.1 < FIRST_USER_OID => one.1 == other.1,
        (None, None) => unaccent(one.0, one.1).is_some() && unaccent(other.0, other.1).is_some(),
        _ => first == second,
    }
}
