//! Compares the databases' locales, and how both servers sort and change the case of some words.
//!
//! Equal names are not enough: distdb sorts languages by ICU4X, and the C library has other rules for punctuation.

use crate::{
    Result,
    cli::{
        pg::{Connection, identifier, literal},
        replicate::{samples, servers::Source, trial::tentatively, values},
    },
};

const WORDS: &str = "a|A|b|B|ab|aB|Ab|a b|a c|a-b|a-c|a_b|a.b|a,b|a@b|a/b|a+b|a:b|a''b|a(b|a1|a2|a10|1|10|9|_a|-a| a|$a|#a|ac|ad|\
    aa|ae|ch|cz|d|e|é|É|ez|f|h|i|I|j|ll|lz|n|ñ|nz|o|ö|Ö|ø|oz|ss|ß|st|u|ü|v|w|y|z|Z|ä|å|č|ł|α|Ω|б|Я|ё|あ|中";
const MIXED_CASE: &str = "aZ iI éÉ ß öÖ αΣ яЯ";

struct Locale {
    /// As `datlocprovider`.
    provider: String,
    collate: String,
    ctype: String,
    /// For ICU and the built-in provider.
    name: String,
    rules: String,
    encoding: String,
}

impl Locale {
    fn read(connection: &mut Connection) -> Result<Locale> {
        let mut found = connection.texts(
            "SELECT j ->> 'datlocprovider', datcollate, datctype, coalesce(j ->> 'datlocale', j ->> 'daticulocale'), \
             j ->> 'daticurules', pg_encoding_to_char(encoding) \
             FROM (SELECT *, to_jsonb(d) AS j FROM pg_database d WHERE datname = current_database()) d",
        )?;
        let [provider, collate, ctype, name, rules, encoding] = found.pop().unwrap_or_default();
        Ok(Locale { provider, collate, ctype, name, rules, encoding })
    }

    /// Equal for two spellings of one order.
    fn order(&self) -> String {
        let language = self.collate.split('.').next().unwrap_or_default();
        match (self.provider.as_str(), language) {
            ("i", _) => format!("icu {} {}", self.name.to_lowercase().replace('_', "-"), self.rules),
            ("b", _) | (_, "C" | "POSIX") => String::new(),
            _ => language.to_lowercase(),
        }
    }

    /// As options of CREATE DATABASE.
    fn options(&self) -> String {
        match self.provider.as_str() {
            "i" => format!("LOCALE_PROVIDER icu ICU_LOCALE {}", literal(&self.name)),
            "b" => format!("LOCALE_PROVIDER builtin BUILTIN_LOCALE {}", literal(&self.name)),
            _ if self.collate == self.ctype => format!("LOCALE {}", literal(&self.collate)),
            _ => format!("LC_COLLATE {} LC_CTYPE {}", literal(&self.collate), literal(&self.ctype)),
        }
    }
}

/// The target's open transaction has the source's collations.
pub fn differences(source: &mut Source, target: &mut Connection) -> Result<Vec<String>> {
    let (theirs, ours) = (Locale::read(&mut source.connection)?, Locale::read(target)?);
    let (mut differences, is_unicode) = (Vec::new(), theirs.encoding == ours.encoding);
    if !is_unicode {
        let (from, to) = (&theirs.encoding, &ours.encoding);
        differences.push(format!("the encoding: {from} becomes {to}, so text beyond ASCII has other bytes and hashes"));
    }
    let example = if is_unicode { example(source, target, "")? } else { None };
    let has_other_name = theirs.order() != ours.order() || example.is_some() && theirs.options() != ours.options();
    if has_other_name && theirs.rules.is_empty() {
        let (theirs, ours, name) = (theirs.options(), ours.options(), identifier(&source.target_database));
        differences.push(format!("the locale: the target has {ours}; make it with CREATE DATABASE {name} {theirs}"));
    } else if has_other_name {
        differences.push("the locale: distdb lacks the source's ICU_RULES".into());
    } else if let Some(example) = example {
        differences.push(format!("the locale: {example}"));
    }
    let used = "SELECT DISTINCT format('%I.%I', nspname, collname) FROM pg_depend JOIN pg_collation c ON c.oid = refobjid \
        JOIN pg_namespace n ON n.oid = collnamespace WHERE refclassid = 'pg_collation'::regclass AND objid >= 16384 ORDER BY 1";
    if is_unicode && source.postgres_version.is_some() {
        for name in values(&mut source.connection, used)? {
            let found = self::example(source, target, &format!("COLLATE {name}"))?;
            differences.extend(found.map(|example| format!("collation {name}: {example}")));
        }
    }
    Ok(differences)
}

/// One answer that differs under a COLLATE clause. A collation that the target lacks is a loss, and has none.
fn example(source: &mut Source, target: &mut Connection, collate: &str) -> Result<Option<String>> {
    let query = format!(
        "SELECT array_to_string(ARRAY(SELECT w FROM unnest(string_to_array('{WORDS}', '|')) w ORDER BY w {collate}), '|'), \
         lower(t {collate}), upper(t {collate}) FROM (VALUES ('{MIXED_CASE}'::text)) v (t)"
    );
    let theirs = samples::ask(source, &query)?.unwrap_or_default();
    let ours = tentatively(target, |target| target.query(&query))?.unwrap_or_default();
    let (theirs, ours) = (theirs.iter().flatten().flatten(), ours.iter().flatten().flatten());
    let mut answers = ["", "lower", "upper"].into_iter().zip(theirs.zip(ours));
    Ok(answers.find(|(_, (theirs, ours))| theirs != ours).map(|(function, (theirs, ours))| {
        match theirs.split('|').zip(ours.split('|')).find(|(a, b)| a != b).filter(|_| function.is_empty()) {
            Some((first, second)) => format!("the source sorts '{first}' before '{second}', and distdb after it"),
            None => format!("{function}('{MIXED_CASE}') is '{theirs}' in the source, and '{ours}' in distdb"),
        }
    }))
}
