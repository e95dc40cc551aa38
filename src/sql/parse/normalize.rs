//! Statement texts as the statistics views show them: without constants, or without passwords.

use super::scan::{Kind, Lexeme, Scanner};
use crate::base::text::cut_to_bytes;
use std::fmt::Write;

/// Bytes of a statement that the statistics views show.
pub const SHOWN_BYTES_MAX: usize = 1024;
/// Statements that differ only after this many bytes count as the same.
const COMPARED_BYTES_MAX: usize = 16 << 10;

/// Which constants of a statement vary from one run to the next.
#[derive(Clone, Copy, PartialEq, Eq)]
pub enum Constants {
    All,
    /// The numbers of a definition, as in `varchar(10)`, are part of its meaning.
    Strings,
}

/// A lexeme, with the minus sign before it if it is a negative number.
struct Token<'t> {
    lexeme: Lexeme<'t>,
    start: usize,
    is_constant: bool,
}

fn is_string(kind: Kind) -> bool {
    matches!(kind, Kind::String(_) | Kind::DollarString(_))
}

/// Stops at the first malformed lexeme, such as a string that was cut.
fn lexemes(text: &str) -> impl Iterator<Item = Lexeme<'_>> {
    let mut scanner = Scanner::new(text, 0..text.len());
    std::iter::from_fn(move || scanner.next().ok().flatten()).fuse()
}

fn tokens(text: &str, constants: Constants) -> impl Iterator<Item = Token<'_>> {
    let (mut lexemes, mut follows_operand) = (lexemes(text).peekable(), false);
    let is_number = move |lexeme: &Lexeme<'_>| constants == Constants::All && lexeme.kind == Kind::Number;
    std::iter::from_fn(move || {
        let first = lexemes.next()?;
        let is_sign = !follows_operand && first.text == "-";
        let lexeme = if is_sign { lexemes.next_if(is_number).unwrap_or(first) } else { first };
        follows_operand = !matches!(lexeme.kind, Kind::Operator | Kind::Symbol) || matches!(lexeme.text, ")" | "]");
        Some(Token { lexeme, start: first.start, is_constant: is_string(lexeme.kind) || is_number(&lexeme) })
    })
}

/// A hash (FNV-1a) that ignores constants, parameter numbers, spacing, comments and the case of keywords.
pub fn fingerprint(text: &str, constants: Constants) -> i64 {
    let mut hash: u64 = 0xcbf2_9ce4_8422_2325;
    let mut add = |byte: u8| hash = (hash ^ u64::from(byte)).wrapping_mul(0x0100_0000_01b3);
    for Token { lexeme, is_constant, .. } in tokens(cut_to_bytes(text, COMPARED_BYTES_MAX), constants) {
        match lexeme.kind {
            _ if is_constant => add(b'$'),
            Kind::Parameter => add(b'$'),
            Kind::Word => lexeme.text.bytes().for_each(|byte| add(byte.to_ascii_lowercase())),
            _ => lexeme.text.bytes().for_each(&mut add),
        }
        add(0);
    }
    hash as i64
}

/// The start of a statement with `$n` in place of its constants, and without comments.
pub fn normalized(text: &str, constants: Constants) -> String {
    let text = cut_to_bytes(text, COMPARED_BYTES_MAX);
    let numbers = lexemes(text).filter(|lexeme| lexeme.kind == Kind::Parameter);
    let mut number = numbers.filter_map(|lexeme| lexeme.text.get(1..)?.parse::<u32>().ok()).max().map_or(0, u64::from);
    let mut shown = rewritten(text, constants, |shown| {
        number += 1;
        _ = write!(shown, "${number}");
    });
    shown.truncate(cut_to_bytes(&shown, SHOWN_BYTES_MAX).len());
    shown
}

/// The text itself, unless it may hold a password: then all its strings are masked. That also covers a password in a DO block.
pub fn without_passwords(text: &str) -> String {
    let lower = text.to_ascii_lowercase();
    if ["passw", "crypt"].iter().all(|word| !lower.contains(word)) {
        return text.to_owned();
    }
    rewritten(text, Constants::Strings, |shown| shown.push_str("'********'"))
}

/// Finds the numbers that no parameter can replace: the positions in GROUP BY and ORDER BY, and the modifiers of types.
#[derive(Default)]
struct FixedNumbers<'t> {
    previous: &'t str,
    /// A list of such numbers is open, here and outside each open parenthesis.
    in_list: bool,
    outer: Vec<bool>,
}

impl<'t> FixedNumbers<'t> {
    const TYPES: &'static [&'static str] =
        &["numeric", "decimal", "varchar", "char", "character", "varying", "bit", "time", "timestamp", "timestamptz"];
    /// The clauses with other lists that may follow.
    const CLAUSES: &'static [&'static str] = &["select", "returning", "limit"];

    /// Takes the next lexeme, and tells whether it is one of them.
    fn is_next(&mut self, lexeme: Lexeme<'t>) -> bool {
        let is_any = |text: &str, words: &[&str]| words.iter().any(|word| word.eq_ignore_ascii_case(text));
        let previous = std::mem::replace(&mut self.previous, lexeme.text);
        match lexeme.text {
            "(" | "[" => self.outer.push(std::mem::replace(&mut self.in_list, is_any(previous, Self::TYPES))),
            ")" | "]" => self.in_list = self.outer.pop().unwrap_or(false),
            word if is_any(word, &["by"]) => self.in_list = is_any(previous, &["group", "order"]),
            word if is_any(word, Self::CLAUSES) => self.in_list = false,
            _ => {}
        }
        self.in_list && lexeme.kind == Kind::Number && is_any(previous, &["by", "(", ","])
    }
}

fn rewritten(text: &str, constants: Constants, mut replace: impl FnMut(&mut String)) -> String {
    let (mut shown, mut end, mut fixed) = (String::new(), 0, FixedNumbers::default());
    for token in tokens(text, constants) {
        let gap = text.get(end..token.start).unwrap_or_default();
        shown.push_str(if gap.trim().is_empty() { gap } else { " " });
        let is_fixed = fixed.is_next(token.lexeme) && token.start == token.lexeme.start;
        if token.is_constant && !is_fixed {
            replace(&mut shown);
        } else {
            shown.push_str(token.lexeme.text);
        }
        end = token.lexeme.end();
    }
    shown.trim_start().to_owned()
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn constants_are_replaced_and_do_not_change_the_fingerprint() {
        let text = "/* a */ SELECT a - 1, $2 FROM t WHERE b = -5 AND c = 'x'";
        assert_eq!(normalized(text, Constants::All), "SELECT a - $3, $2 FROM t WHERE b = $4 AND c = $5");
        let id = |text| fingerprint(text, Constants::All);
        assert_eq!(id(text), id("select a - 7,  $1 from T where b = 5 and c = $$y$$"));
        assert_ne!(id("SELECT a FROM t"), id("SELECT \"A\" FROM t"));
        assert_eq!(normalized("CREATE TABLE t (a char(3) DEFAULT 'x')", Constants::Strings).matches('$').count(), 1);
    }

    #[test]
    fn positions_and_type_modifiers_stay() {
        let text = "SELECT a::numeric(9, 2), 7 GROUP BY 1, f(7, 7), 2 UNION SELECT 7, 7 ORDER BY 2 DESC, 1 LIMIT 7";
        let shown =
            "SELECT a::numeric(9, 2), $1 GROUP BY 1, f($2, $3), 2 UNION SELECT $4, $5 ORDER BY 2 DESC, 1 LIMIT $6";
        assert_eq!(normalized(text, Constants::All), shown);
    }

    #[test]
    fn no_password_is_shown() {
        assert_eq!(without_passwords("SELECT 'x' -- y"), "SELECT 'x' -- y");
        for text in [
            "ALTER ROLE a PASSWORD 'secret'",
            "ALTER ROLE a PASSWORD /* secret */ E'secret'",
            "DO $$ BEGIN EXECUTE 'ALTER ROLE a PASSWORD ''secret'''; END $$",
            "ALTER ROLE a PASSWORD 'secret that was cu",
        ] {
            assert!(!without_passwords(text).contains("secret"), "{text}");
        }
    }
}
