//! The functions that parse text with a configuration.

use super::{
    QUERY, VECTOR, configuration, default_configuration, function, json, operator, query, query_value, undefined,
};
use crate::{
    base::{
        search::{
            Configuration, Vector,
            configuration::{Document, Filter, Syntax},
            headline::{self, Options},
            matching::matches,
            tokens::{KINDS, PARSER_OID, owned_tokens},
        },
        sqlstate::SqlState,
        types::{DataType, TypeKind},
        value::Value,
    },
    catalog::{
        Catalog,
        text_search::{self, UNACCENT},
    },
    error::{Error, Result},
    sql::expr::{
        functions::{
            Call, integer, rows_of, text,
            text_search::{unaccented, without_accents},
        },
        kinds::{BOOL, INT4, OID, TEXT, TEXT_ARRAY},
        registry::{Entry, Rows, TableKernel, table},
        resolve::Slot,
    },
};

const CONFIGURATION: Slot = Slot::Exact(DataType::of(TypeKind::Regconfig));
const DICTIONARY: Slot = Slot::Exact(DataType::of(TypeKind::Regdictionary));
const JSON: Slot = Slot::Exact(DataType::of(TypeKind::Json));
const JSONB: Slot = Slot::Exact(DataType::of(TypeKind::Jsonb));

type Columns = &'static [(&'static str, Slot)];

const TOKEN: Columns = &[("tokid", INT4), ("token", TEXT)];
const TOKEN_TYPE: Columns = &[("tokid", INT4), ("alias", TEXT), ("description", TEXT)];
const DEBUG: Columns = &[
    ("alias", TEXT),
    ("description", TEXT),
    ("token", TEXT),
    ("dictionaries", Slot::Exact(DataType::array_of(TypeKind::Regdictionary))),
    ("dictionary", DICTIONARY),
    ("lexemes", TEXT_ARRAY),
];

/// It uses the session's default configuration.
const fn by_default(entry: Entry) -> Entry {
    entry.stable().reads_settings().reads_catalog()
}

const fn listing(name: &'static str, arguments: &'static [Slot], columns: Columns, run: TableKernel) -> Entry {
    table(name, arguments, columns, run).overridable()
}

/// The other entries, and for each function one with a configuration as its first argument and one without.
macro_rules! entries {
    ($($name:literal [$($argument:expr),*] $optional:literal $result:expr, $run:expr;)* others: $($other:expr,)*) => {
        &[
            $(function($name, &[CONFIGURATION, $($argument),*], $result, $run).optional($optional).reads_catalog(),)*
            $(by_default(function($name, &[$($argument),*], $result, $run).optional($optional)),)*
            $($other,)*
        ]
    };
}

pub(crate) const ENTRIES: &[Entry] = entries! {
    "to_tsvector" [TEXT] 0 VECTOR, to_vector;
    "to_tsvector" [JSON] 0 VECTOR, json_to_vector;
    "to_tsvector" [JSONB] 0 VECTOR, json_to_vector;
    "json_to_tsvector" [JSON, JSONB] 0 VECTOR, json_to_vector;
    "jsonb_to_tsvector" [JSONB, JSONB] 0 VECTOR, json_to_vector;
    "to_tsquery" [TEXT] 0 QUERY, |call, it| to_query(call, it, Syntax::Operators);
    "plainto_tsquery" [TEXT] 0 QUERY, |call, it| to_query(call, it, Syntax::Words);
    "phraseto_tsquery" [TEXT] 0 QUERY, |call, it| to_query(call, it, Syntax::Phrase);
    "websearch_to_tsquery" [TEXT] 0 QUERY, |call, it| to_query(call, it, Syntax::WebSearch);
    "ts_headline" [TEXT, QUERY, TEXT] 1 TEXT, headline;
    "ts_headline" [JSON, QUERY, TEXT] 1 JSON, headline;
    "ts_headline" [JSONB, QUERY, TEXT] 1 JSONB, headline;
    others:
    by_default(operator("@@", &[TEXT, QUERY], BOOL, text_matches)),
    by_default(operator("@@", &[TEXT, TEXT], BOOL, text_matches)),
    by_default(function("get_current_ts_config", &[], CONFIGURATION, |call, _| {
        default_configuration(call.context).map(Value::Oid)
    })),
    function("ts_lexize", &[DICTIONARY, TEXT], TEXT_ARRAY, lexize).reads_catalog(),
    function("unaccent", &[DICTIONARY, TEXT], TEXT, unaccent).stable().reads_catalog().of_extension(UNACCENT),
    listing("ts_debug", &[CONFIGURATION, TEXT], DEBUG, debug).stable().reads_catalog(),
    by_default(listing("ts_debug", &[TEXT], DEBUG, debug)),
    listing("ts_parse", &[OID, TEXT], TOKEN, parse),
    listing("ts_parse", &[TEXT, TEXT], TOKEN, parse),
    listing("ts_token_type", &[OID], TOKEN_TYPE, token_types),
    listing("ts_token_type", &[TEXT], TOKEN_TYPE, token_types),
};

/// The oid of a call's configuration, and its other arguments.
fn split<'v>(call: &Call<'_>, arguments: &'v [Value]) -> Result<(u32, &'v [Value])> {
    match arguments {
        [Value::Oid(oid), rest @ ..] => Ok((*oid, rest)),
        _ => Ok((default_configuration(call.context)?, arguments)),
    }
}

fn configured<'v>(call: &Call<'_>, arguments: &'v [Value]) -> Result<(Configuration, &'v [Value])> {
    let (oid, rest) = split(call, arguments)?;
    Ok((configuration(call.context, oid)?, rest))
}

fn vector_of(configuration: &Configuration, text: &str) -> Result<Vec<u8>> {
    let mut document = Document::new(configuration);
    document.add(text)?;
    document.finish()
}

fn to_vector(call: &Call<'_>, arguments: &[Value]) -> Result<Value> {
    let (configuration, arguments) = configured(call, arguments)?;
    vector_of(&configuration, text(arguments, 0)?).map(Value::bytea)
}

fn json_to_vector(call: &Call<'_>, arguments: &[Value]) -> Result<Value> {
    let (configuration, arguments) = configured(call, arguments)?;
    let mut document = Document::new(&configuration);
    json::each_text(text(arguments, 0)?, arguments.get(1).and_then(Value::as_text), |text| document.add_apart(text))?;
    document.finish().map(Value::bytea)
}

fn to_query(call: &Call<'_>, arguments: &[Value], syntax: Syntax) -> Result<Value> {
    let (configuration, arguments) = configured(call, arguments)?;
    configuration.query(text(arguments, 0)?, syntax).map(query_value)
}

fn text_matches(call: &Call<'_>, arguments: &[Value]) -> Result<Value> {
    let (configuration, arguments) = configured(call, arguments)?;
    let search = match arguments.get(1) {
        Some(Value::Text(words)) => configuration.query(words, Syntax::Words)?,
        _ => query(arguments, 1)?,
    };
    Ok(Value::Bool(matches(&search, &Vector::new(&vector_of(&configuration, text(arguments, 0)?)?))?))
}

fn headline(call: &Call<'_>, arguments: &[Value]) -> Result<Value> {
    let (configuration, arguments) = configured(call, arguments)?;
    let (document, search) = (text(arguments, 0)?, query(arguments, 1)?);
    let options = Options::parse(arguments.get(2).and_then(Value::as_text).unwrap_or_default())?;
    let marked = |text: &str| headline::headline(&configuration, text, &search, &options);
    Ok(Value::text(match call.result.kind {
        TypeKind::Text => marked(document)?,
        kind => json::with_strings(document, kind == TypeKind::Jsonb, marked)?,
    }))
}

fn lexize(call: &Call<'_>, arguments: &[Value]) -> Result<Value> {
    lexemes_of(&call.context.session.catalog, integer(arguments, 0)? as u32, text(arguments, 1)?, unaccented)
}

/// The dictionary `unaccent` applies `filter`, and gives NULL for a word that it leaves alone.
fn lexemes_of(catalog: &Catalog, oid: u32, word: &str, filter: Filter) -> Result<Value> {
    if text_search::unaccent(catalog, oid).is_some() {
        let plain = filter(word)?;
        return Ok(if plain == word { Value::Null } else { Value::array(vec![Value::text(plain)]) });
    }
    let dictionary = text_search::dictionary(catalog, oid).ok_or_else(|| undefined("dictionary", oid))?;
    Ok(Value::array(dictionary.lexeme(word).into_iter().map(Value::text).collect()))
}

fn unaccent(call: &Call<'_>, arguments: &[Value]) -> Result<Value> {
    if text_search::unaccent(&call.context.session.catalog, integer(arguments, 0)? as u32).is_none() {
        return Err(Error::new(SqlState::INVALID_PARAMETER_VALUE, "this dictionary does not remove accents")
            .with_hint("Pass the dictionary unaccent, or only the text."));
    }
    unaccented(text(arguments, 1)?).map(Value::text)
}

/// Shows the first dictionary that knows each token.
fn debug(call: &Call<'_>, arguments: &[Value]) -> Result<Rows> {
    let (oid, arguments) = split(call, arguments)?;
    let mappings =
        text_search::mappings(&call.context.session.catalog, oid).ok_or_else(|| undefined("configuration", oid))?;
    let catalog = call.context.session.catalog.clone();
    let rows = owned_tokens(text(arguments, 0)?.into()).map(move |(kind, token)| -> Result<Value> {
        let ((_, alias, description), dictionaries) = (KINDS[kind.index()], &mappings[kind.index()]);
        let mut found = [Value::Null, Value::Null];
        for &oid in dictionaries {
            let lexemes = lexemes_of(&catalog, oid, &token, without_accents)?;
            if !lexemes.is_null() {
                found = [Value::Oid(oid), lexemes];
                break;
            }
        }
        let dictionaries = Value::array(dictionaries.iter().copied().map(Value::Oid).collect());
        let texts = [alias, description, &*token].map(Value::text);
        Ok(Value::Record(texts.into_iter().chain([dictionaries]).chain(found).collect()))
    });
    Ok(Box::new(rows))
}

fn check_parser(parser: &Value) -> Result<()> {
    match parser {
        Value::Oid(PARSER_OID) => Ok(()),
        Value::Text(name)
            if name.trim_start_matches("pg_catalog.").trim_matches('"').eq_ignore_ascii_case("default") =>
        {
            Ok(())
        }
        _ => Err(Error::new(SqlState::UNDEFINED_OBJECT, "this text search parser does not exist")
            .with_hint("The only parser is \"default\".")),
    }
}

fn parse(_: &Call<'_>, arguments: &[Value]) -> Result<Rows> {
    check_parser(&arguments[0])?;
    let tokens = owned_tokens(text(arguments, 1)?.into());
    Ok(Box::new(tokens.map(|(kind, token)| Ok(Value::Record([Value::Int4(kind as i32), Value::Text(token)].into())))))
}

fn token_types(_: &Call<'_>, arguments: &[Value]) -> Result<Rows> {
    check_parser(&arguments[0])?;
    let rows = KINDS.map(|(kind, alias, description)| {
        Value::Record([Value::Int4(kind as i32), Value::text(alias), Value::text(description)].into())
    });
    Ok(rows_of(rows.into()))
}
