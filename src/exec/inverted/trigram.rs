//! The items of `gin_trgm_ops`: the trigrams that `similarity` compares, with letters folded further, so that one index serves
//! patterns under the case rules of any database.

use super::Search;
use crate::base::{fiber, types::simple_lower, unicode};
use std::collections::BTreeSet;

/// A longer text is not taken apart. The functions of `pg_trgm` refuse it too, since a trigram takes 12 bytes.
pub const TEXT_BYTES_MAX: usize = 1 << 20;
/// The only letter whose lower case is two characters, `i` and a dot above, or just `i` under simple case rules.
const DOTTED_I: char = '\u{130}';
const DOT_ABOVE: char = '\u{307}';
/// Pairs of letters that a regular expression takes as equal without case, and that [`fold`] keeps apart.
const UNFOLDED_PAIRS: [char; 6] = ['\u{390}', '\u{1fd3}', '\u{3b0}', '\u{1fe3}', '\u{fb05}', '\u{fb06}'];

/// The trigrams of a text's words, in the order of the text. A word is padded with two spaces before it and one behind.
pub fn trigrams(text: &str) -> impl Iterator<Item = [char; 3]> + '_ {
    text.split(is_separator).filter(|word| !word.is_empty()).flat_map(|word| of_word(word, true, true))
}

fn is_separator(character: char) -> bool {
    !unicode::is_alphanumeric(character)
}

/// The trigrams of a part of a word, which may be at its start or end.
fn of_word(part: &str, is_at_start: bool, is_at_end: bool) -> impl Iterator<Item = [char; 3]> + '_ {
    fiber::charge(10 + 10 * part.len());
    let characters = part.chars().flat_map(unicode::to_lowercase).chain(is_at_end.then_some(' '));
    let windows = characters.scan([' '; 3], |window, next| {
        *window = [window[1], window[2], next];
        Some(*window)
    });
    windows.skip(if is_at_start { 0 } else { 2 })
}

/// The same character for all that some case rule takes as equal, such as `s`, `S` and the long `ſ`.
fn fold(character: char) -> char {
    if character.is_ascii() {
        return character.to_ascii_lowercase();
    }
    let mut upper = unicode::to_uppercase(character);
    simple_lower(upper.next().filter(|_| upper.next().is_none()).unwrap_or(character))
}

/// The same text for all that differ only in case.
pub(super) fn without_case(text: &str) -> String {
    text.chars().filter(|character| *character != DOT_ABOVE).map(fold).collect()
}

fn item(trigram: [char; 3]) -> Vec<u8> {
    String::from_iter(trigram.map(fold)).into_bytes()
}

pub(super) fn each_item(text: &str, add: &mut dyn FnMut(&[u8]) -> Option<()>) -> Option<()> {
    if text.len() > TEXT_BYTES_MAX {
        return None;
    }
    let simple = if text.contains(DOTTED_I) { text.replace(DOTTED_I, "i") } else { String::new() };
    trigrams(text).chain(trigrams(&simple)).try_for_each(|trigram| add(&item(trigram)))
}

/// The texts that may contain `literal` in any case. A space at either end stands for any end of a word.
pub fn containing(literal: &str) -> Search {
    let mut items = BTreeSet::new();
    // Case rules differ in how many characters the first two stand for.
    let is_uncertain = |it: char| matches!(it, DOTTED_I | DOT_ABOVE) || UNFOLDED_PAIRS.contains(&it);
    for piece in literal.split(is_uncertain) {
        let (mut words, mut is_first) = (piece.split(is_separator).peekable(), true);
        while let Some(word) = words.next() {
            if !word.is_empty() {
                items.extend(of_word(word, !is_first, words.peek().is_some()).map(item));
            }
            is_first = false;
        }
    }
    Search::all_of(items.into_iter().map(Search::Item))
}

/// The texts that may equal one.
pub fn equal_to(text: &str) -> Search {
    containing(&format!(" {text} "))
}

/// The texts that may match a pattern of LIKE or ILIKE.
pub fn like(pattern: &str) -> Search {
    let (mut parts, mut literal, mut characters) = (Vec::new(), String::from(' '), pattern.chars());
    while let Some(character) = characters.next() {
        match character {
            '%' | '_' => parts.push(containing(&std::mem::take(&mut literal))),
            '\\' => match characters.next() {
                Some(escaped) => literal.push(escaped),
                // Matching reports the error.
                None => return Search::All,
            },
            character => literal.push(character),
        }
    }
    literal.push(' ');
    parts.push(containing(&literal));
    Search::all_of(parts)
}

/// The texts that have at least a share of the trigrams of `text`. No measure of similarity is higher than that share.
pub fn sharing(text: &str, share: f64) -> Search {
    let distinct = BTreeSet::from_iter(trigrams(text));
    // Similarities are rounded to `real`, so one that is slightly lower may pass.
    let needed = (share * distinct.len().max(1) as f64 * (1.0 - 1e-6)).ceil() as usize;
    Search::at_least(needed, distinct.into_iter().map(|trigram| Search::Item(item(trigram))).collect())
}
