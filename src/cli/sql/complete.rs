//! Tab completion of keywords, commands, and the tables and columns in the catalog.

use super::{
    command::HELP,
    listing::{IS_USER_SCHEMA, RELATIONS},
};
use crate::{
    Result,
    cli::{
        pg::{Connection, Target},
        table::printable,
    },
};
use std::{collections::BTreeSet, time::Duration};

/// Tab must not hang the editor while the node is busy.
const TIMEOUT: Duration = Duration::from_secs(2);
const COLUMNS_MAX: usize = 100_000;
const KEYWORDS: &str = "add all alter analyze and as asc begin between bigint boolean by bytea cascade case cast column \
    commit conflict constraint copy create cross database databases date default delete desc distinct do drop else end \
    except exists explain false from full group having ilike in index inner insert integer intersect interval into is \
    jobs join jsonb key left like limit not nothing null numeric offset on or order outer partition primary rename reset \
    returning right rollback savepoint schema select set show table tables text then timestamp timestamptz true truncate \
    union unique update using uuid vacuum values varchar when where with";
/// The words that a table name follows.
const BEFORE_TABLE: &str = "from join into update table truncate copy analyze \\d \\d+ \\dt \\dv \\copy";

/// The user's tables and columns, quoted where SQL needs it.
#[derive(Default)]
pub struct Names(Vec<Name>);

struct Name {
    schema: String,
    table: String,
    column: String,
    /// Whether the table is found without its schema.
    is_visible: bool,
}

impl Names {
    /// Reads the catalog on a connection of its own, so that Tab cannot disturb the user's transaction.
    pub fn load(target: &Target) -> Result<Names> {
        let mut connection = Connection::open(&Target { connect_timeout: TIMEOUT, ..target.clone() })?;
        connection.set_timeout(TIMEOUT);
        let rows = connection.query(&format!(
            "SELECT quote_ident(n.nspname), quote_ident(c.relname), quote_ident(a.attname), pg_table_is_visible(c.oid) \
             FROM {RELATIONS} JOIN pg_catalog.pg_attribute a ON a.attrelid = c.oid \
             WHERE c.relkind IN ('r', 'p', 'v', 'm') AND {IS_USER_SCHEMA} AND a.attnum > 0 AND NOT a.attisdropped \
             LIMIT {COLUMNS_MAX}"
        ))?;
        let names = rows.into_iter().filter_map(|row| {
            let [schema, table, column, is_visible] = <[_; 4]>::try_from(row).ok()?;
            Some(Name { schema: schema?, table: table?, column: column?, is_visible: is_visible? == "t" })
        });
        Ok(Names(names.collect()))
    }

    /// Where the word before the cursor starts, and what may replace it.
    pub fn complete(&self, text: &str, cursor: usize) -> (usize, Vec<String>) {
        let before = &text[..cursor];
        let start = before.trim_end_matches(is_in_word).len();
        let word = &before[start..];
        let previous = before[..start].split_whitespace().next_back().unwrap_or_default();
        let mentioned: BTreeSet<String> =
            text.split(|character| !is_in_word(character) || character == '.').map(str::to_lowercase).collect();
        let used = self.0.iter().filter(|name| mentioned.contains(&name.table.to_lowercase()));
        let mut candidates = BTreeSet::new();
        if word.starts_with('\\') {
            candidates.extend(HELP.lines().filter_map(|line| line.split(' ').next()).map(String::from));
        } else if BEFORE_TABLE.split(' ').any(|keyword| keyword.eq_ignore_ascii_case(previous)) {
            candidates.extend(self.0.iter().map(|name| match name.is_visible && !word.contains('.') {
                true => name.table.clone(),
                false => format!("{}.{}", name.schema, name.table),
            }));
        } else if let Some((qualifier, _)) = word.rsplit_once('.') {
            // An alias may stand for any table of the statement.
            let is_table = |name: &Name| name.table.eq_ignore_ascii_case(qualifier);
            let is_alias = !self.0.iter().any(is_table);
            let columns = used.filter(|name| is_alias || is_table(name));
            candidates.extend(columns.map(|name| format!("{qualifier}.{}", name.column)));
        } else {
            candidates.extend(used.map(|name| name.column.clone()));
            if candidates.is_empty() && !previous.is_empty() {
                candidates.extend(self.0.iter().map(|name| name.column.clone()));
            }
            let is_lower = word.starts_with(char::is_lowercase);
            let in_case = |keyword: &str| if is_lower { keyword.into() } else { keyword.to_uppercase() };
            candidates.extend(KEYWORDS.split(' ').map(in_case));
        }
        let plain = |name: &str| name.replace('"', "").to_lowercase();
        // The editor prints candidates as they are.
        candidates.retain(|candidate| plain(candidate).starts_with(&plain(word)) && printable(candidate) == *candidate);
        (start, candidates.into_iter().collect())
    }
}

fn is_in_word(character: char) -> bool {
    character.is_alphanumeric() || matches!(character, '_' | '$' | '.' | '"' | '\\')
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn candidates_depend_on_the_place() {
        let names = [("public", "users", "name"), ("public", "\"Urls\"", "\"n\u{1b}\""), ("sales", "units", "net")];
        let names = names.map(|(schema, table, column)| Name {
            schema: schema.into(),
            table: table.into(),
            column: column.into(),
            is_visible: schema == "public",
        });
        let names = Names(names.into());
        let complete = |text: &str| names.complete(&text.replace('|', ""), text.find('|').unwrap()).1.join(" ");
        assert_eq!(complete("sel|"), "select");
        assert_eq!(complete("SELECT * FROM u|"), "\"Urls\" users");
        assert_eq!(complete("\\d sa|"), "sales.units");
        assert_eq!(complete("SELECT u.| FROM users u"), "u.name");
        assert_eq!(complete("SELECT n| FROM sales.units"), "net not nothing null numeric");
        assert_eq!(complete("SELECT \"n|"), "NOT NOTHING NULL NUMERIC name net");
        assert_eq!(complete("\\ti|"), "\\timing");
    }
}
