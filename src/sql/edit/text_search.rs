//! CREATE TEXT SEARCH CONFIGURATION and DICTIONARY, and the changes of mappings.

use super::{CatalogEdit, Editor, MISSING_TEMPORARY_SCHEMA, dependent_indexes};
use crate::{
    base::{
        ids::SchemaId,
        search::{language::Language, tokens::KINDS},
        sqlstate::SqlState,
        types::TypeKind,
    },
    catalog::{
        Object,
        text_search::{self, Mappings, SearchDefinition, SearchObject},
    },
    error::{Error, Result},
    sql::{
        resolve::text_search::{find_changeable, find_named},
        syntax::{
            name::QualifiedName,
            text_search::{AlterMapping, CreateSearchObject, MappingChange},
        },
    },
};

/// Dictionaries for one type of token.
const DICTIONARIES_MAX: usize = 100;

impl CatalogEdit for CreateSearchObject {
    fn tag(&self) -> &'static str {
        if self.is_configuration { "CREATE TEXT SEARCH CONFIGURATION" } else { "CREATE TEXT SEARCH DICTIONARY" }
    }

    fn apply(&self, edit: &mut Editor<'_>) -> Result<()> {
        let schema = edit.creation_schema(&self.name, false)?;
        if schema == MISSING_TEMPORARY_SCHEMA || edit.catalog.is_temporary(schema) {
            return Err(Error::unsupported("a temporary text search object").with_hint("Name another schema."));
        }
        let definition =
            if self.is_configuration { configuration(edit, &self.options)? } else { dictionary(&self.options)? };
        // PostgreSQL finds it out in a unique index, and scripts catch that error.
        require_free(edit, schema, &self.name.name, self.is_configuration)
            .map_err(|error| Error::new(SqlState::UNIQUE_VIOLATION, error.message()))?;
        let oid = edit.catalog.next_oid();
        edit.catalog.put_search_object(SearchObject { oid, schema, name: self.name.name.clone(), definition });
        edit.adopt(Object::TextSearch(oid));
        dependent_indexes::follow_name(edit, oid);
        Ok(())
    }
}

/// Fails unless a configuration, or else a dictionary, can have this name.
pub(super) fn require_free(edit: &Editor<'_>, schema: SchemaId, name: &str, is_configuration: bool) -> Result<()> {
    let kind = if is_configuration { "configuration" } else { "dictionary" };
    match text_search::named(&edit.catalog, schema, name, is_configuration) {
        Some(_) => Err(Error::new(SqlState::DUPLICATE_OBJECT, format!("text search {kind} \"{name}\" already exists"))),
        None => Ok(()),
    }
}

fn built_in_name(name: &QualifiedName) -> Option<&str> {
    name.schema.as_deref().is_none_or(|schema| schema == "pg_catalog").then_some(name.name.as_str())
}

fn mappings_of(edit: &Editor<'_>, oid: u32) -> Result<Box<Mappings>> {
    text_search::mappings(&edit.catalog, oid)
        .map(Box::new)
        .ok_or_else(|| Error::internal("a configuration has no mappings"))
}

fn configuration(edit: &Editor<'_>, options: &[(String, QualifiedName)]) -> Result<SearchDefinition> {
    Ok(SearchDefinition::Configuration(match options {
        [(option, source)] if option == "copy" => {
            mappings_of(edit, find_named(edit.finder(), TypeKind::Regconfig, source)?)?
        }
        [(option, parser)] if option == "parser" && built_in_name(parser) == Some("default") => Box::default(),
        [(option, parser)] if option == "parser" => {
            let message = format!("text search parser \"{parser}\" does not exist");
            return Err(Error::new(SqlState::UNDEFINED_OBJECT, message).with_hint("The only parser is \"default\"."));
        }
        _ => {
            return Err(Error::new(SqlState::SYNTAX_ERROR, "a text search configuration takes either PARSER or COPY")
                .with_hint("Write, for example, (COPY = english)."));
        }
    }))
}

fn dictionary(options: &[(String, QualifiedName)]) -> Result<SearchDefinition> {
    let invalid = |message: String| {
        Error::new(SqlState::INVALID_PARAMETER_VALUE, message)
            .with_hint("The template simple takes StopWords, and snowball also Language, each once.")
    };
    let Some((_, template)) = options.iter().rfind(|(option, _)| option == "template") else {
        return Err(Error::new(SqlState::INVALID_OBJECT_DEFINITION, "text search template is required")
            .with_hint("Add TEMPLATE = simple or TEMPLATE = snowball."));
    };
    let Some(template @ ("simple" | "snowball")) = built_in_name(template) else {
        return Err(Error::unsupported(format_args!("the text search template {template}"))
            .with_hint("Use simple or snowball. Dictionaries cannot read files."));
    };
    let (mut stemmer, mut stop_words) = (None, None);
    for (option, value) in options.iter().filter(|(option, _)| option != "template") {
        let value = value.to_string().to_ascii_lowercase();
        let language = Language::named(&value);
        let (slot, language) = match option.to_ascii_lowercase().as_str() {
            "language" if template == "snowball" => (&mut stemmer, language),
            "stopwords" => (&mut stop_words, language.filter(|it| !it.stop_words().is_empty())),
            "accept" if template == "simple" => {
                return Err(Error::unsupported("the option Accept").with_hint("Leave it out."));
            }
            _ => return Err(invalid(format!("unrecognized dictionary parameter: \"{option}\""))),
        };
        if language.is_none() {
            return Err(Error::unsupported(format_args!("{option} = {value}"))
                .with_hint("The options of the dictionaries in pg_ts_dict show what is built in."));
        }
        if slot.replace(value).is_some() {
            return Err(invalid(format!("multiple {option} parameters")));
        }
    }
    if template == "snowball" && stemmer.is_none() {
        return Err(invalid("missing Language parameter".into()));
    }
    Ok(SearchDefinition::Dictionary { stemmer, stop_words })
}

impl CatalogEdit for AlterMapping {
    fn tag(&self) -> &'static str {
        "ALTER TEXT SEARCH CONFIGURATION"
    }

    fn apply(&self, edit: &mut Editor<'_>) -> Result<()> {
        let oid = find_changeable(edit.finder(), TypeKind::Regconfig, &self.name)?;
        edit.require_owner(Object::TextSearch(oid))?;
        let is_known = |alias: &String| KINDS.iter().any(|(_, known, _)| known == alias);
        if let Some(alias) = self.token_types.iter().find(|alias| !is_known(alias)) {
            return Err(Error::new(
                SqlState::INVALID_PARAMETER_VALUE,
                format!("token type \"{alias}\" does not exist"),
            )
            .with_hint("ts_token_type('default') lists the types."));
        }
        let mut mappings = mappings_of(edit, oid)?;
        for ((_, alias, _), dictionaries) in KINDS.into_iter().zip(mappings.iter_mut()) {
            if self.token_types.is_empty() || self.token_types.iter().any(|it| it == alias) {
                change(edit, &self.change, alias, dictionaries)?;
            }
        }
        if let Some(old) = edit.catalog.search_object(oid).cloned() {
            let definition = SearchDefinition::Configuration(mappings);
            edit.catalog.put_search_object(SearchObject { definition, ..SearchObject::clone(&old) });
        }
        dependent_indexes::follow_configuration(edit, oid, true);
        Ok(())
    }
}

fn change(edit: &mut Editor<'_>, change: &MappingChange, alias: &str, dictionaries: &mut Vec<u32>) -> Result<()> {
    let find = |name: &QualifiedName| find_named(edit.finder(), TypeKind::Regdictionary, name);
    match change {
        MappingChange::Add(_) if !dictionaries.is_empty() => {
            return Err(Error::new(
                SqlState::UNIQUE_VIOLATION,
                format!("mapping for token type \"{alias}\" already exists"),
            )
            .with_hint("Use ALTER MAPPING."));
        }
        MappingChange::Add(names) | MappingChange::Set(names) if names.len() > DICTIONARIES_MAX => {
            let message = format!("a token type may have at most {DICTIONARIES_MAX} dictionaries");
            return Err(Error::new(SqlState::PROGRAM_LIMIT_EXCEEDED, message));
        }
        MappingChange::Add(names) | MappingChange::Set(names) => {
            *dictionaries = names.iter().map(find).collect::<Result<_>>()?
        }
        MappingChange::Replace { old, new } => {
            let (old, new) = (find(old)?, find(new)?);
            dictionaries.iter_mut().filter(|it| **it == old).for_each(|it| *it = new);
        }
        MappingChange::Drop { if_exists } if dictionaries.is_empty() => {
            let message = format!("mapping for token type \"{alias}\" does not exist");
            edit.skip_if(*if_exists, Error::new(SqlState::UNDEFINED_OBJECT, message))?;
        }
        MappingChange::Drop { .. } => dictionaries.clear(),
    }
    Ok(())
}
