//! The apostrophe that keeps a spreadsheet from running a text of a CSV file. The console has the same pattern (`lib/export.ts`).

use regex_automata::meta::Regex;
use std::sync::LazyLock;

/// `=` starts a formula. Another sign does if a function, a link to another program or sheet, a cell or a calculation follows,
/// which is not so in `+44 20 7946 0000`, `-5 °C` or `@name`. Some locales take the full-width forms too.
///
/// Apostrophes before a formula get another one, so that the guard can be taken off again.
const FORMULA: &str = concat!(
    r"(?s)^'*[\s\p{Cc}]*(?:[=＝].",
    r#"|[-+@－＋＠].*(?:\p{L}[0-9._]{0,20}\s*[(（]|\S![\p{L}0-9$_'"])"#,
    r"|[-+－＋](?:\P{L}*[0-9)]\s*[+*^&]|(?:\P{L}*[-+*/^&(])?\s*\$?[A-Za-z]{1,3}\$?[0-9]+(?:$|[^\p{L}0-9])))",
);

/// Whether the text gets an apostrophe.
pub fn needs_guard(text: &str) -> bool {
    static PATTERN: LazyLock<Option<Regex>> = LazyLock::new(|| Regex::new(FORMULA).ok());
    !text.starts_with(char::is_alphanumeric) && PATTERN.as_ref().is_none_or(|pattern| pattern.is_match(text))
}

/// The text without the apostrophe that it has got.
pub fn unguarded(text: &str) -> &str {
    text.strip_prefix('\'').filter(|rest| needs_guard(rest)).unwrap_or(text)
}
