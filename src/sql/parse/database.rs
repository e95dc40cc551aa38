//! The options of CREATE DATABASE. Those that ask for what distdb does anyway are accepted.

use super::utility::Reader;
use crate::{
    base::sqlstate::SqlState,
    error::{Error, Result},
};
use sqlparser::tokenizer::Token;

const ONLY_C: &str = "Text is sorted and classified by the C locale.";

/// Each option, the values that are accepted beside DEFAULT (in lower case), and the hint for others.
const OPTIONS: &[(&str, &[&str], &str)] = &[
    ("encoding", &["utf8", "utf-8", "utf_8", "unicode", "6"], "Every database is in UTF8."),
    ("template", &["template0", "template1"], "A new database is empty."),
    ("locale", &["c", "posix"], ONLY_C),
    ("lc_collate", &["c", "posix"], ONLY_C),
    ("lc_ctype", &["c", "posix"], ONLY_C),
    ("locale_provider", &["libc"], ONLY_C),
    ("icu_locale", &[], ONLY_C),
    ("collation_version", &[], ONLY_C),
    ("tablespace", &["pg_default"], "Choose the folders with --data-dir and --wal-dir."),
    ("strategy", &["wal_log", "file_copy"], "Leave it out."),
    ("allow_connections", &["true", "on", "1"], "Every database takes connections."),
    ("connection limit", &["-1"], "Connections are limited for the whole node."),
    ("is_template", &["false", "off", "0"], "Databases cannot be copied."),
    ("owner", &[], ""),
    ("oid", &[], "Leave it out."),
];

impl Reader<'_, '_> {
    /// What follows `CREATE DATABASE name`. Gives the owner, if one is named.
    pub(super) fn create_database_options(&mut self) -> Result<Option<String>> {
        self.accept("with");
        let (mut seen, mut owner) = (Vec::new(), None);
        while self.parser.peek_token_ref().token != Token::EOF {
            let start = self.parser.peek_token_ref().span.start;
            let mut name = self.word()?;
            if name == "connection" && self.accept("limit") {
                name.push_str(" limit");
            }
            let _ = self.parser.consume_token(&Token::Eq);
            let value = if self.accept("default") { None } else { Some(self.option_word()?) };
            let error = match (OPTIONS.iter().find(|(known, ..)| *known == name), value) {
                (None, _) => Error::new(SqlState::SYNTAX_ERROR, format!("option \"{name}\" not recognized")),
                _ if seen.contains(&name) => Error::new(SqlState::SYNTAX_ERROR, "conflicting or redundant options"),
                (_, value) if name == "owner" => {
                    owner = value.map(crate::sql::names::cut);
                    seen.push(name);
                    continue;
                }
                (Some((_, accepted, hint)), Some(value))
                    if !accepted.contains(&value.to_ascii_lowercase().as_str()) =>
                {
                    Error::unsupported(format_args!("CREATE DATABASE with {} {value}", name.to_uppercase()))
                        .with_hint(*hint)
                }
                _ => {
                    seen.push(name);
                    continue;
                }
            };
            return Err(error.with_position(self.source.position(start)));
        }
        Ok(owner)
    }
}
