//! The options of CREATE DATABASE. Of those without an effect, the values that ask for what distdb does anyway are accepted.

use super::utility::Reader;
use crate::{
    base::sqlstate::SqlState,
    error::{Error, Result},
    sql::syntax::locale::DatabaseOptions,
};
use sqlparser::tokenizer::Token;

/// Each option without an effect, the values that are accepted beside DEFAULT (in lower case), and the hint for others.
const OPTIONS: &[(&str, &[&str], &str)] = &[
    ("encoding", &["utf8", "utf-8", "utf_8", "unicode", "6"], "Every database is in UTF8."),
    ("template", &["template0", "template1"], "A new database is empty."),
    ("icu_rules", &[], "Choose an order with the keywords of ICU_LOCALE."),
    ("collation_version", &[], "Leave it out: each index records the version of its collations."),
    ("tablespace", &["pg_default"], "Choose the folders with --data-dir and --wal-dir."),
    ("strategy", &["wal_log", "file_copy"], "Leave it out."),
    ("allow_connections", &["true", "on", "1"], "Every database takes connections."),
    ("connection limit", &["-1"], "Connections are limited for the whole node."),
    ("is_template", &["false", "off", "0"], "Databases cannot be copied."),
    ("oid", &[], "Leave it out."),
];

impl Reader<'_, '_> {
    /// What follows `CREATE DATABASE name`.
    pub(super) fn create_database_options(&mut self) -> Result<DatabaseOptions> {
        self.accept("with");
        let (mut seen, mut options) = (Vec::new(), DatabaseOptions::default());
        while self.parser.peek_token_ref().token != Token::EOF {
            let start = self.parser.peek_token_ref().span.start;
            let mut name = self.word()?;
            if name == "connection" && self.accept("limit") {
                name.push_str(" limit");
            }
            let _ = self.parser.consume_token(&Token::Eq);
            let value = if self.accept("default") { None } else { Some(self.option_word()?) };
            let outcome = match seen.contains(&name) {
                true => Err(Error::new(SqlState::SYNTAX_ERROR, "conflicting or redundant options")),
                false => set_option(&mut options, &name, value),
            };
            outcome.map_err(|error| error.with_position(self.source.position(start)))?;
            seen.push(name);
        }
        Ok(options)
    }
}

fn set_option(options: &mut DatabaseOptions, name: &str, value: Option<String>) -> Result<()> {
    match name {
        "owner" => options.owner = value.map(crate::sql::names::cut),
        "defaults" => options.defaults = value,
        "locale_provider" => options.locale.provider = value,
        "locale" => options.locale.locale = value,
        "lc_collate" => options.locale.collate = value,
        "lc_ctype" => options.locale.ctype = value,
        "icu_locale" => options.locale.icu_locale = value,
        "builtin_locale" => options.locale.builtin_locale = value,
        _ => {
            let Some((_, accepted, hint)) = OPTIONS.iter().find(|(known, ..)| *known == name) else {
                return Err(Error::new(SqlState::SYNTAX_ERROR, format!("option \"{name}\" not recognized")));
            };
            if let Some(value) = value.filter(|value| !accepted.contains(&value.to_ascii_lowercase().as_str())) {
                let name = name.to_uppercase();
                return Err(Error::unsupported(format_args!("CREATE DATABASE with {name} {value}")).with_hint(*hint));
            }
        }
    }
    Ok(())
}
