//! Divides long runs of combining marks without changing the sort key of their text.
//!
//! ICU4X takes quadratic time within a run, and cannot yield there. A grapheme joiner ends a run and has no weight, but it also stops
//! reordering and contractions (UTS #10, S2.1). So the marks are first put into the order in which the collator weighs them. Those that
//! contract with the letter before the run depend on the locale, and are found by comparing the keys of a sample of the run.

use crate::base::fiber;
use std::collections::BTreeSet;
use unicode_normalization::{UnicodeNormalization, char::canonical_combining_class};

/// It has no weight, and ends a run of marks.
pub(super) const GRAPHEME_JOINER: char = '\u{34f}';
/// A run up to this length takes about a slice of work, and stays as it is.
const RUN_MAX: usize = 64;
/// The marks between two joiners, unless a contraction needs more.
const PIECE_MARKS: usize = 16;
/// The most marks in one contraction.
const CONTRACTED_MAX: usize = 3;
/// The most characters before a run that a contraction with its marks depends on.
const CONTEXT_MAX: usize = 8;
/// The most arrangements of a sample that one search compares. Unicode has fewer than 60 combining classes.
const TRIALS_MAX: usize = 200;
/// The Tibetan vowel sign AA, which has a class of its own. It contracts with a later vowel sign across other marks.
const TIBETAN_AA: char = '\u{f71}';

/// Gives the sort key of a text.
type KeyOf<'a> = &'a dyn Fn(&str) -> Vec<u8>;

pub(super) fn is_non_starter(character: char) -> bool {
    // Three Tibetan vowels have the class zero, but decompose into marks.
    !character.is_ascii()
        && (canonical_combining_class(character) != 0 || matches!(character, '\u{f73}' | '\u{f75}' | '\u{f81}'))
}

/// A text with the same key and only short runs. `None` if it has no long run, or if no division is known to keep the key.
pub(super) fn divide(text: &str, key_of: KeyOf<'_>) -> Option<String> {
    let (mut divided, mut copied, mut letter, mut marks) = (String::new(), 0, 0, 0);
    for (at, character) in text.char_indices().chain([(text.len(), ' ')]) {
        if is_non_starter(character) {
            marks += 1;
            continue;
        }
        if marks > RUN_MAX {
            divided.push_str(&text[copied..letter]);
            push_run(&text[letter..at], key_of, &mut divided)?;
            copied = at;
        }
        (letter, marks) = (at, 0);
    }
    (copied > 0).then(|| divided + &text[copied..])
}

/// Appends a letter and its run of marks.
fn push_run(run: &str, key_of: KeyOf<'_>, out: &mut String) -> Option<()> {
    fiber::charge(50 * run.len());
    let decomposed = Vec::from_iter(run.nfd());
    let (letter, marks) =
        decomposed.split_at(decomposed.iter().rposition(|it| !is_non_starter(*it)).map_or(0, |at| at + 1));
    out.extend(letter);
    let classes = Vec::from_iter(marks.chunk_by(|a, b| canonical_combining_class(*a) == canonical_combining_class(*b)));
    let samples = Vec::from_iter(classes.iter().copied().map(sample));
    let samples = Vec::from_iter(samples.iter().map(Vec::as_slice));
    let context = &out[out.rfind(GRAPHEME_JOINER).unwrap_or(0)..];
    // The search reads only the end of the context. That may begin within a contraction, so the whole has the last word.
    let contracted = (CONTEXT_MAX..CONTEXT_MAX + 3).find_map(|length| {
        let near = &context[context.char_indices().nth_back(length).map_or(0, |(at, _)| at)..];
        find_contracted(near, &samples, key_of).filter(|found| keeps_key(context, &samples, found, key_of))
    })?;
    arrange(&classes, &contracted, key_of, out);
    Some(())
}

/// The marks of a class that can take part in a contraction with the letter, and one of each other kind.
fn sample(class: &[char]) -> Vec<char> {
    let (mut seen, places) = (BTreeSet::new(), 0..class.len());
    places
        .filter(|&at| seen.insert(class[at]) || at <= CONTRACTED_MAX || at + 1 == class.len())
        .map(|at| class[at])
        .collect()
}

/// How many marks of each class contract with the end of `context`, by a depth-first search.
fn find_contracted(context: &str, classes: &[&[char]], key_of: KeyOf<'_>) -> Option<Vec<usize>> {
    let mut pending = vec![Vec::<usize>::new()];
    for _ in 0..TRIALS_MAX {
        let counts = pending.pop()?;
        if keeps_key(context, &classes[..counts.len()], &counts, key_of) {
            let Some(class) = classes.get(counts.len()) else { return Some(counts) };
            let most = class.len().min(CONTRACTED_MAX - counts.iter().sum::<usize>());
            pending.extend((0..=most).rev().map(|count| Vec::from_iter(counts.iter().copied().chain([count]))));
        }
    }
    None
}

fn keeps_key(context: &str, classes: &[&[char]], contracted: &[usize], key_of: KeyOf<'_>) -> bool {
    let (mut whole, mut divided) = (context.to_owned(), context.to_owned());
    whole.extend(classes.iter().copied().flatten());
    arrange(classes, contracted, key_of, &mut divided);
    key_of(&whole) == key_of(&divided)
}

/// Appends the marks that contract with the letter, and then the others in pieces.
fn arrange(classes: &[&[char]], contracted: &[usize], key_of: KeyOf<'_>, out: &mut String) {
    let mut rests: Vec<&[char]> = Vec::new();
    for (&class, &count) in classes.iter().zip(contracted) {
        out.extend(&class[..count]);
        rests.push(&class[count..]);
    }
    let are_separable = |a: char, b: char| key_of(&format!("{a}{b}")) == key_of(&format!("{a}{GRAPHEME_JOINER}{b}"));
    let mut rests = rests.into_iter();
    while let Some(class) = rests.next() {
        let mut piece_start = 0;
        for (at, &mark) in class.iter().enumerate() {
            fiber::charge(20);
            // The last marks may contract with the next letter.
            let is_full = at - piece_start >= PIECE_MARKS && at + CONTRACTED_MAX < class.len();
            if at == 0 || mark == TIBETAN_AA || is_full && are_separable(class[at - 1], mark) {
                out.push(GRAPHEME_JOINER);
                piece_start = at;
            }
            out.push(mark);
            if mark == TIBETAN_AA {
                out.extend(take_vowel(rests.as_mut_slice()));
            }
        }
    }
}

/// Removes the mark that contracts with [`TIBETAN_AA`]. The first mark of a class blocks its others.
fn take_vowel(classes: &mut [&[char]]) -> Option<char> {
    let class = classes.iter_mut().find(|class| matches!(class.first(), Some('\u{f72}' | '\u{f74}' | '\u{f80}')))?;
    class.split_off_first().copied()
}

#[cfg(test)]
mod tests {
    use super::*;
    use crate::base::types::Collation;

    #[test]
    fn runs_become_short_and_keep_their_keys() {
        for (language, before, marks, after) in [
            ("en", "", "\u{f71}", ""),
            ("en", "a", "\u{f73}\u{f75}\u{f81}\u{f71}", "b"),
            ("en", "\u{fb2}", "\u{334}\u{f71}\u{f80}\u{f7a}\u{f74}", ""),
            ("sv", "ä", "\u{f71}\u{301}", ""),
            ("da", "aaaaaaaaaaaa", "\u{30a}\u{f71}", ""),
            ("vi", "a", "\u{f71}\u{302}\u{323}", ""),
            ("lt", "i", "\u{307}\u{301}\u{307}", ""),
            ("km", "\u{1780}", "\u{17d2}", "\u{1780}"),
            ("my", "\u{1004}", "\u{103a}\u{1039}", "\u{1000}"),
        ] {
            let collator = Collation::named(&format!("{language}-x-icu")).unwrap().collator().unwrap();
            let key_of = |text: &str| {
                let mut key = Vec::<u8>::new();
                let Ok(()) = collator.write_sort_key_to(text, &mut key);
                key
            };
            let text = format!("{before}{}{after} ", marks.repeat(RUN_MAX + 1)).repeat(2);
            let divided = divide(&text, &key_of).expect(language);
            assert!(key_of(&divided) == key_of(&text), "{language}: {marks:?}");
            assert!(divided.split(|it: char| !is_non_starter(it)).all(|run| run.chars().count() <= RUN_MAX));
        }
    }
}
