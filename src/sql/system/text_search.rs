//! Text search configurations, dictionaries, templates and the parser.

use super::{
    OWNER_OID, PG_CATALOG_OID, Provider, Viewer,
    row::{Row, row},
};
use crate::{
    base::search::{
        configuration::built_in,
        language::{Dictionary, Language, SIMPLE_DICTIONARY},
        tokens::{KINDS, PARSER_OID},
    },
    catalog::{
        Extension, Object,
        text_search::{self, SearchObject, UNACCENT},
    },
};

pub(super) const SIMPLE_TEMPLATE: u32 = 3727;
pub(super) const SNOWBALL_TEMPLATE: u32 = 13_269;

pub(super) const ROWS: &[Provider] = &[
    ("pg_ts_config", configurations),
    ("pg_ts_config_map", mappings),
    ("pg_ts_dict", dictionaries),
    ("pg_ts_parser", |_| vec![row! { oid: PARSER_OID, prsname: "default", prsnamespace: PG_CATALOG_OID }]),
    ("pg_ts_template", templates),
];

/// The users' objects in the session's database.
pub(super) fn objects<'a>(viewer: &Viewer<'a>) -> Vec<&'a SearchObject> {
    viewer.catalog.search_objects().filter(|it| viewer.has_schema(it.schema)).map(|it| &**it).collect()
}

/// Its dictionary and that one's template have its oid.
pub(super) fn unaccent<'a>(viewer: &Viewer<'a>) -> Option<&'a Extension> {
    viewer.extensions().find(|extension| extension.name == UNACCENT)
}

/// The options of a dictionary, as CREATE takes them beside the template.
pub(super) fn options(dictionary: Dictionary) -> Vec<String> {
    let named = [
        ("language", dictionary.stemmer),
        ("stopwords", dictionary.stop_words.filter(|it| !it.stop_words().is_empty())),
    ];
    named.into_iter().filter_map(|(option, language)| Some(format!("{option} = '{}'", language?.name()))).collect()
}

fn configurations(viewer: &Viewer<'_>) -> Vec<Row> {
    let own = objects(viewer).into_iter().filter(|it| it.is_configuration());
    let own = own.map(|it| (it.oid, it.name.as_str(), it.schema.0));
    let rows = built_in().map(|(oid, name, _)| (oid, name, PG_CATALOG_OID)).chain(own).map(|(oid, name, schema)| {
        let owner = viewer.catalog.owner(Object::TextSearch(oid));
        row! { oid: oid, cfgname: name, cfgnamespace: schema, cfgowner: owner, cfgparser: PARSER_OID }
    });
    rows.collect()
}

fn mappings(viewer: &Viewer<'_>) -> Vec<Row> {
    let mut rows = Vec::new();
    for oid in built_in().map(|(oid, ..)| oid).chain(objects(viewer).into_iter().map(|it| it.oid)) {
        for ((kind, ..), dictionaries) in
            KINDS.into_iter().zip(text_search::mappings(viewer.catalog, oid).unwrap_or_default())
        {
            rows.extend(dictionaries.into_iter().zip(1_i32..).map(|(dictionary, number)| {
                row! { mapcfg: oid, maptokentype: kind as i32, mapseqno: number, mapdict: dictionary }
            }));
        }
    }
    rows
}

fn dictionaries(viewer: &Viewer<'_>) -> Vec<Row> {
    let stemmers = Language::all().map(|it| (it.dictionary_oid(), format!("{}_stem", it.name()), PG_CATALOG_OID));
    let own = objects(viewer).into_iter().map(|it| (it.oid, it.name.clone(), it.schema.0));
    let all = [(SIMPLE_DICTIONARY, "simple".to_owned(), PG_CATALOG_OID)].into_iter().chain(stemmers).chain(own);
    let rows = all.filter_map(|(oid, name, schema)| {
        let dictionary = text_search::dictionary(viewer.catalog, oid)?;
        Some(row! {
            oid: oid,
            dictname: name,
            dictnamespace: schema,
            dictowner: viewer.catalog.owner(Object::TextSearch(oid)),
            dicttemplate: if dictionary.stemmer.is_some() { SNOWBALL_TEMPLATE } else { SIMPLE_TEMPLATE },
            dictinitoption: Some(options(dictionary).join(", ")).filter(|options| !options.is_empty()),
        })
    });
    let of_extension = unaccent(viewer).map(|it| {
        row! { oid: it.oid, dictname: UNACCENT, dictnamespace: it.schema, dictowner: OWNER_OID, dicttemplate: it.oid }
    });
    rows.chain(of_extension).collect()
}

fn templates(viewer: &Viewer<'_>) -> Vec<Row> {
    let built_in = [(SIMPLE_TEMPLATE, "simple", PG_CATALOG_OID), (SNOWBALL_TEMPLATE, "snowball", PG_CATALOG_OID)];
    let all = built_in.into_iter().chain(unaccent(viewer).map(|it| (it.oid, UNACCENT, it.schema.0)));
    all.map(|(oid, name, schema)| row! { oid: oid, tmplname: name, tmplnamespace: schema }).collect()
}
