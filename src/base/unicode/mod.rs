//! The letters, digits and case mappings of Unicode 17.
//!
//! Trigrams, lexemes, `citext` keys and the results of `lower` are stored in keys. The methods of `char` follow the compiler's version
//! of Unicode, so with them a newer compiler would compute other keys. Whatever can reach a key uses these tables instead.

use std::sync::LazyLock;

static ALPHABETIC: LazyLock<Class> = LazyLock::new(|| Class::named("alphabetic"));
static NUMERIC: LazyLock<Class> = LazyLock::new(|| Class::named("numeric"));
static CASED: LazyLock<Class> = LazyLock::new(|| Class::named("cased"));
static CASE_IGNORABLE: LazyLock<Class> = LazyLock::new(|| Class::named("ignorable"));
static LOWER: LazyLock<Mapping> = LazyLock::new(|| Mapping::named("lower"));
static UPPER: LazyLock<Mapping> = LazyLock::new(|| Mapping::named("upper"));

/// The characters of each item in one of the tables.
fn items(table: &'static str) -> impl Iterator<Item = impl Iterator<Item = char>> {
    let lines = include_str!("tables.txt").lines().filter_map(move |line| line.strip_prefix(table));
    let character = |code: &str| char::from_u32(u32::from_str_radix(code, 16).ok()?);
    lines.flat_map(str::split_ascii_whitespace).map(move |item| item.split(['-', ':']).filter_map(character))
}

/// Inclusive ranges, in order.
struct Class(Vec<(char, char)>);

impl Class {
    fn named(table: &'static str) -> Class {
        Class(items(table).filter_map(|mut range| range.next().zip(range.next())).collect())
    }

    fn contains(&self, character: char) -> bool {
        let place = self.0.partition_point(|(_, last)| *last < character);
        self.0.get(place).is_some_and(|(first, _)| *first <= character)
    }
}

/// The characters that change, in order, each with the first character that it becomes and any others.
struct Mapping(Vec<(char, char, Box<str>)>);

impl Mapping {
    fn named(table: &'static str) -> Mapping {
        Mapping(
            items(table).filter_map(|mut it| Some((it.next()?, it.next()?, String::from_iter(it).into()))).collect(),
        )
    }

    fn get(&self, character: char) -> (char, &str) {
        let place = self.0.binary_search_by_key(&character, |(from, ..)| *from);
        place.map_or((character, ""), |place| (self.0[place].1, &*self.0[place].2))
    }
}

/// Whether a character has the property `Alphabetic`.
#[inline]
pub fn is_alphabetic(character: char) -> bool {
    if character.is_ascii() { character.is_ascii_alphabetic() } else { ALPHABETIC.contains(character) }
}

/// Whether it is in one of the general categories of numbers.
#[inline]
pub fn is_numeric(character: char) -> bool {
    if character.is_ascii() { character.is_ascii_digit() } else { NUMERIC.contains(character) }
}

/// Whether it is alphabetic or numeric.
#[inline]
pub fn is_alphanumeric(character: char) -> bool {
    is_alphabetic(character) || is_numeric(character)
}

/// The full lower case of a character, whatever its neighbours are.
#[inline]
pub fn to_lowercase(character: char) -> impl Iterator<Item = char> {
    let (first, rest) = if character.is_ascii() { (character.to_ascii_lowercase(), "") } else { LOWER.get(character) };
    std::iter::once(first).chain(rest.chars())
}

/// The full upper case of a character.
#[inline]
pub fn to_uppercase(character: char) -> impl Iterator<Item = char> {
    let (first, rest) = if character.is_ascii() { (character.to_ascii_uppercase(), "") } else { UPPER.get(character) };
    std::iter::once(first).chain(rest.chars())
}

/// The full lower case of a text, in which a sigma that ends a word has its own form.
pub fn lower_text(text: &str) -> String {
    let counts = |neighbour: &char| !CASE_IGNORABLE.contains(*neighbour);
    let is_cased = |neighbour: Option<char>| neighbour.is_some_and(|it| CASED.contains(it));
    let mut lower = String::with_capacity(text.len());
    for (at, character) in text.char_indices() {
        let is_final_sigma = character == 'Σ'
            && is_cased(text[..at].chars().rfind(counts))
            && !is_cased(text[at..].chars().skip(1).find(counts));
        lower.extend(to_lowercase(if is_final_sigma { 'ς' } else { character }));
    }
    lower
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn the_tables_are_those_that_released_builds_had_from_their_compiler() {
        let sizes = [ALPHABETIC.0.len(), NUMERIC.0.len(), LOWER.0.len(), UPPER.0.len()];
        assert_eq!(sizes, [761, 146, 1488, 1580]);
        let mut listed = String::new();
        // The planes between and beyond these have no letters.
        for it in ('\0'..'\u{34000}').chain('\u{e0000}'..'\u{e1000}') {
            let (lower, upper) = (String::from_iter(to_lowercase(it)), String::from_iter(to_uppercase(it)));
            let text = lower_text(&format!("{it}Σ AΣ{it}b"));
            listed += &format!("{} {} {lower} {upper} {text}\n", is_alphabetic(it), is_numeric(it));
        }
        // The hash of the same list from the standard library of Rust 1.95. Today's compilers have a later Unicode.
        assert_eq!(xxhash_rust::xxh3::xxh3_64(listed.as_bytes()), 0x3dc9_4c7e_33b1_e477);
    }
}
