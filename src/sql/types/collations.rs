//! CREATE COLLATION.

use crate::{
    base::{
        sqlstate::SqlState,
        types::{Collation, TextRules},
    },
    catalog::{Defaults, Locale, Object, Provider, collation},
    error::{Error, Result},
    sql::{
        edit::{CatalogEdit, Editor, MISSING_TEMPORARY_SCHEMA},
        resolve::{locale, types},
        syntax::{locale::CreateCollation, name::QualifiedName},
    },
};

impl CatalogEdit for CreateCollation {
    fn tag(&self) -> &'static str {
        "CREATE COLLATION"
    }

    fn apply(&self, edit: &mut Editor<'_>) -> Result<()> {
        let locale = match &self.copied {
            Some(name) => locale_of(edit, find(edit, name)?)?,
            None => self.written_locale()?,
        };
        let (schema, name) = (edit.creation_schema(&self.name, false)?, &self.name.name);
        if schema == MISSING_TEMPORARY_SCHEMA || edit.catalog.is_temporary(schema) {
            return Err(Error::unsupported("a collation in a temporary schema").with_hint("Name another schema."));
        }
        if collation::named(&edit.catalog, schema, name).is_some() {
            let error = Error::new(SqlState::DUPLICATE_OBJECT, format!("collation \"{name}\" already exists"));
            return edit.skip_if(self.if_not_exists, error);
        }
        let oid = collation::create(&mut edit.catalog, schema, name, locale)?;
        edit.adopt(Object::Collation(oid));
        Ok(())
    }
}

impl CreateCollation {
    fn written_locale(&self) -> Result<Locale> {
        let options = &self.locale;
        if options.locale.is_some() && (options.collate.is_some() || options.ctype.is_some()) {
            return Err(Error::new(SqlState::SYNTAX_ERROR, "conflicting or redundant options")
                .with_hint("Give either LOCALE, or LC_COLLATE and LC_CTYPE."));
        }
        let is_of_libc = options.provider.as_ref().is_none_or(|it| it.eq_ignore_ascii_case(Provider::Libc.name()));
        if options.locale.is_none() && !(is_of_libc && options.collate.is_some() && options.ctype.is_some()) {
            return Err(Error::new(SqlState::INVALID_OBJECT_DEFINITION, "a collation needs a locale")
                .with_hint("Give LOCALE, or with the provider libc both LC_COLLATE and LC_CTYPE."));
        }
        locale::resolve(options, &Defaults::Distdb.locale()).map_err(|error| match error.hint() {
            // PostgreSQL has another code for an unknown locale here than in CREATE DATABASE.
            Some(hint) if is_of_libc && error.state() == SqlState::WRONG_OBJECT_TYPE => {
                Error::new(SqlState::INVALID_PARAMETER_VALUE, error.message()).with_hint(hint)
            }
            _ => error,
        })
    }
}

/// The collation that a name in a definition means.
pub(super) fn find(edit: &Editor<'_>, name: &QualifiedName) -> Result<Collation> {
    let schemas = edit.finder().schemas_for(name)?;
    let of_user = |_: Option<&str>, name: &str| {
        schemas.iter().find_map(|schema| Some(collation::named(&edit.catalog, *schema, name)?.oid))
    };
    types::collation(&edit.catalog, name.schema.as_deref(), &name.name, &of_user)
}

fn locale_of(edit: &Editor<'_>, copied: Collation) -> Result<Locale> {
    if let Some(found) = collation::numbered(&edit.catalog, copied) {
        return Ok(found.locale.clone());
    }
    let (rules, base) = (TextRules::of(copied), Defaults::Distdb.locale());
    Ok(match copied.provider() {
        'd' => {
            return Err(Error::new(SqlState::INVALID_OBJECT_DEFINITION, "collation \"default\" cannot be copied")
                .with_hint("Name the locale of the database, which pg_database shows."));
        }
        'i' => Locale { provider: Provider::Icu, name: copied.locale().map(str::to_owned), rules, ..base },
        'b' => {
            let name = if rules == TextRules::UNICODE { "C.UTF-8" } else { "PG_UNICODE_FAST" };
            Locale { provider: Provider::Builtin, name: Some(name.into()), rules, ..base }
        }
        _ if copied.name() == "ucs_basic" => base,
        _ => Locale { collate: copied.name().into(), ctype: copied.name().into(), rules, ..base },
    })
}
