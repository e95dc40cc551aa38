//! Sort keys of long texts, computed in slices.
//!
//! ICU4X makes a key in one call. It writes each letter's primary weight as it goes, so the sink can yield there. But it writes nothing
//! within a run of combining marks, which takes quadratic time, nor among digits and ignorable characters. Such runs are divided.
//! Stored keys must not change, so a text that is short enough for an index is divided only where that keeps its key (`mark_runs.rs`).

use super::mark_runs::{self, GRAPHEME_JOINER, is_non_starter};
use crate::base::{fiber, limits::KEY_BYTES_MAX, unicode};
use icu_collator::{CollationKeySink, CollatorBorrowed};
use std::convert::Infallible;
use unicode_normalization::char::is_combining_mark;

/// The longest run of marks in Unicode's stream-safe text format.
const MARKS_MAX: usize = 30;
const NON_LETTERS_MAX: usize = 16 << 10;
/// It has the lowest primary weight under all options.
const MERGE_SEPARATOR: char = '\u{fffe}';
/// The work for a character, or for a byte of the key, in the units of [`fiber::charge`].
const STEP_UNITS: usize = 50;

struct YieldingSink<'k>(&'k mut Vec<u8>);

impl CollationKeySink for YieldingSink<'_> {
    type Error = Infallible;
    type State = ();
    type Output = ();

    fn write(&mut self, _: &mut (), bytes: &[u8]) -> Result<(), Infallible> {
        // The weight of a merge separator follows a long stretch without writes.
        fiber::charge(if matches!(bytes, [2]) { STEP_UNITS * NON_LETTERS_MAX } else { STEP_UNITS });
        self.0.extend_from_slice(bytes);
        Ok(())
    }

    fn finish(&mut self, _: ()) -> Result<(), Infallible> {
        Ok(())
    }
}

/// Appends the sort key of a text.
pub(super) fn write(collator: &CollatorBorrowed<'_>, text: &[u8], key: &mut Vec<u8>) {
    let key_of = |sample: &str| {
        fiber::charge(STEP_UNITS * sample.len());
        let mut key = Vec::new();
        let Ok(()) = collator.write_sort_key_utf8_to(sample.as_bytes(), &mut YieldingSink(&mut key));
        key
    };
    let divided = match text.len() > KEY_BYTES_MAX {
        true => Some(divide(&String::from_utf8_lossy(text))),
        false if text.is_ascii() => None,
        false => std::str::from_utf8(text).ok().and_then(|text| mark_runs::divide(text, &key_of)),
    };
    let text = divided.as_ref().map_or(text, String::as_bytes);
    let Ok(()) = collator.write_sort_key_utf8_to(text, &mut YieldingSink(key));
}

fn divide(text: &str) -> String {
    let (mut divided, mut marks, mut non_letters) = (String::with_capacity(text.len()), 0, 0);
    for character in text.chars() {
        fiber::charge(STEP_UNITS);
        divided.push(character);
        marks = if is_non_starter(character) { marks + 1 } else { 0 };
        non_letters = if is_weighted_letter(character) { 0 } else { non_letters + 1 };
        if marks == MARKS_MAX {
            divided.push(GRAPHEME_JOINER);
            marks = 0;
        }
        if non_letters == NON_LETTERS_MAX {
            divided.push(MERGE_SEPARATOR);
            non_letters = 0;
        }
    }
    divided
}

/// Whether a character is a letter that has a primary weight.
fn is_weighted_letter(character: char) -> bool {
    match u32::from(character) {
        0..0x80 => character.is_ascii_alphabetic(),
        // Strokes that lengthen a word, and marks in the form of letters.
        0x640 | 0x7fa | 0x824 | 0x828 | 0x8c9 | 0x1cf2 | 0x1cf3 | 0xff9e | 0xff9f => false,
        0xfc5e..=0xfc63 | 0xfcf2..=0xfcf4 | 0xfe70..=0xfe7f => false,
        _ => unicode::is_alphabetic(character) && !is_combining_mark(character),
    }
}

#[cfg(test)]
mod tests {
    use super::*;
    use crate::base::{fiber::Fiber, types::TextRules};

    fn root() -> CollatorBorrowed<'static> {
        CollatorBorrowed::try_new(Default::default(), Default::default()).unwrap()
    }

    #[test]
    fn storable_and_ordinary_texts_keep_their_keys() {
        for text in [format!("a{}", "\u{301}\u{f71}\u{323}\u{f72}".repeat(100)), "Grüße, 12 世界 ".repeat(2000)] {
            let (mut whole, mut sliced) = (Vec::<u8>::new(), Vec::new());
            let Ok(()) = root().write_sort_key_to(&text, &mut whole);
            write(&root(), text.as_bytes(), &mut sliced);
            assert!(whole == sliced);
        }
    }

    #[test]
    fn the_collator_yields_within_any_long_text() {
        let rules = TextRules::of_icu("en-u-kn-ka-shifted").unwrap();
        let slices = |work: &dyn Fn()| {
            let mut fiber = Fiber::new(work).unwrap();
            (0..usize::MAX).take_while(|_| fiber.resume().is_none()).count()
        };
        for character in ["a", "\u{f71}", "\u{301}", " ", "0", "\u{640}"] {
            let text = character.repeat(4 * NON_LETTERS_MAX);
            let (all, dividing) = (slices(&|| drop(rules.sort_key(text.as_bytes()))), slices(&|| drop(divide(&text))));
            assert!(all >= dividing + 4, "{character:?}: {all} slices, and {dividing} without the collator");
        }
    }
}
