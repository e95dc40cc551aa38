//! How a locale orders text and changes its case, packed into a number that needs no catalog to be understood.
//!
//! The number is stored in databases, collations and indexes, and travels in plans, so its bits never change their meaning.

use super::{Collation, long_sort_key};
use crate::base::{fiber, unicode};
use icu_collator::{
    CollatorBorrowed,
    options::{AlternateHandling, CollatorOptions, Strength},
};
use icu_locale_core::Locale;
use serde::{Deserialize, Serialize};
use std::{cell::RefCell, rc::Rc};

/// The number of the built-in collation with the order of the language; zero for the order of the bytes.
const LANGUAGE: u32 = (1 << 9) - 1;
/// Letters outside ASCII have a case.
const UNICODE_CASE: u32 = 1 << 9;
/// A letter may change into several, or according to its neighbours.
const FULL_CASE: u32 = 1 << 10;
/// The two letters `i` keep their dot, or their lack of it.
const TURKIC_CASE: u32 = 1 << 11;
const CASE: u32 = UNICODE_CASE | FULL_CASE | TURKIC_CASE;
const NUMERIC: u32 = 1 << 12;
const UPPER_FIRST: u32 = 1 << 13;
/// Blanks and punctuation count last.
const SHIFTED: u32 = 1 << 14;
/// A place in [`STRENGTHS`].
const STRENGTH_SHIFT: u32 = 15;
const STRENGTHS: [(&str, Strength); 4] = [
    ("level3", Strength::Tertiary),
    ("level1", Strength::Primary),
    ("level2", Strength::Secondary),
    ("level4", Strength::Quaternary),
];
/// A place in [`VARIANTS`].
const VARIANT_SHIFT: u32 = 17;
const VARIANTS: [&str; 6] = ["standard", "phonebk", "trad", "pinyin", "stroke", "emoji"];
const VARIANT: u32 = 7 << VARIANT_SHIFT;
/// Its options are those of the root order in every language.
const EMOJI: u32 = 5 << VARIANT_SHIFT;
/// The standard variant, without the language's defaults for [`UPPER_FIRST`] and [`SHIFTED`]. Needs the feature `corrected_keys`.
const WITHOUT_DEFAULTS: u32 = 6 << VARIANT_SHIFT;

/// The sort key of a text up to this length takes less than a slice of work.
const SHORT_TEXT_BYTES_MAX: usize = 256;

/// How many collators with options a thread keeps.
const COLLATORS_MAX: usize = 8;
/// The same for the versions of orders.
const VERSIONS_MAX: usize = 256;

thread_local! {
    static COLLATORS: RefCell<Vec<(TextRules, Option<Rc<CollatorBorrowed<'static>>>)>> = const { RefCell::new(Vec::new()) };
    static VERSIONS: RefCell<Vec<(TextRules, u64)>> = const { RefCell::new(Vec::new()) };
}

/// An order of texts and rules of case. The default is those of the `C` locale.
#[derive(Clone, Copy, Debug, Default, PartialEq, Eq, Serialize, Deserialize)]
#[serde(transparent)]
pub struct TextRules(u32);

impl TextRules {
    /// Byte order, and a case for all letters: `C.UTF-8`.
    pub const UNICODE: TextRules = TextRules(UNICODE_CASE);
    /// The same with the full case mappings.
    pub const FULL_UNICODE: TextRules = TextRules(UNICODE_CASE | FULL_CASE);

    /// The rules that [`TextRules::bits`] has given.
    pub fn from_bits(bits: u32) -> TextRules {
        TextRules(bits)
    }

    /// Fewer than 2^20. For the order of a built-in collation they are its number.
    pub fn bits(self) -> u32 {
        self.0
    }

    /// Those of a built-in collation.
    pub fn of(collation: Collation) -> TextRules {
        let Some(tag) = collation.locale() else {
            return match collation.name() {
                "C.utf8" | "pg_c_utf8" => TextRules::UNICODE,
                "pg_unicode_fast" => TextRules::FULL_UNICODE,
                _ => TextRules::default(),
            };
        };
        let full = if collation.provider() == 'i' { FULL_CASE } else { 0 };
        let turkic = if matches!(tag.split('-').next(), Some("tr" | "az")) { TURKIC_CASE } else { 0 };
        TextRules(u32::from(collation.number()) | UNICODE_CASE | full | turkic)
    }

    /// The order of a built-in collation that has a locale.
    #[inline]
    pub(super) fn order_of(collation: Collation) -> TextRules {
        TextRules(collation.number().into())
    }

    /// Those of a locale of the C library, such as `en_US.UTF-8`.
    pub fn of_libc(name: &str) -> Option<TextRules> {
        match without_encoding(name)? {
            ("C" | "POSIX", false) => Some(TextRules::default()),
            ("C", true) => Some(TextRules::UNICODE),
            (name, _) => {
                let (language, region) = name.split_once('_').filter(|(_, region)| is_region(region))?;
                let collation = Collation::named(name).or_else(|| language_collation(language, Some(region)))?;
                Some(TextRules(TextRules::of(collation).0 & !FULL_CASE))
            }
        }
    }

    /// Those of an ICU locale, such as `de-u-co-phonebk`. `None` for a language or an option that is not known here.
    pub fn of_icu(tag: &str) -> Option<TextRules> {
        let tag = without_encoding(tag)?.0.replace('_', "-").to_ascii_lowercase();
        let tag = tag.strip_suffix("-x-icu").unwrap_or(&tag);
        let (place, keywords) = tag.split_once("-u-").unwrap_or((tag, ""));
        let (language, region) = place.split_once('-').map_or((place, None), |(first, rest)| (first, Some(rest)));
        let language = if matches!(language, "" | "root") { "und" } else { language };
        if region.is_some_and(|region| !is_region(region)) {
            return None;
        }
        let mut bits = TextRules::of(language_collation(language, region)?).0;
        let mut words = keywords.split('-').filter(|word| !word.is_empty()).peekable();
        let mut options: Vec<(&str, &str)> = Vec::new();
        while let Some(key) = words.next() {
            // A key has two letters, and its value more. Only its first value counts.
            let option = (key, words.next_if(|word| word.len() > 2).unwrap_or("true"));
            if options.iter().any(|(earlier, _)| *earlier == key) {
                continue;
            }
            options.push(option);
            bits |= match option {
                ("kn" | "kf" | "kc" | "kb", "false") | ("ka", "noignore") => 0,
                ("kn", "true") => NUMERIC,
                ("kf", "upper") => UPPER_FIRST,
                ("ka", "shifted") => SHIFTED,
                ("ks", value) => (STRENGTHS.iter().position(|(name, _)| *name == value)? as u32) << STRENGTH_SHIFT,
                ("co", value) => (VARIANTS.iter().position(|name| *name == value)? as u32) << VARIANT_SHIFT,
                _ => return None,
            };
        }
        options.into_iter().try_fold(TextRules(bits), TextRules::overriding)
    }

    /// Applies a keyword that turns off a default of the language. In the other languages it changes nothing.
    fn overriding(self, option: (&str, &str)) -> Option<TextRules> {
        let tag = self.language().locale()?;
        let in_order_of = |language: &str| {
            Some(TextRules(self.0 & !LANGUAGE | u32::from(language_collation(language, None)?.number())))
        };
        match (tag.split('-').next()?, option) {
            ("da" | "mt", ("kf", "false")) | ("th", ("ka", "noignore")) if self.0 & VARIANT != EMOJI => {
                Some(TextRules(self.0 & !VARIANT | WITHOUT_DEFAULTS))
            }
            (_, ("kb", "false")) if tag == "fr-CA" => in_order_of("fr"),
            ("zh", ("co", "standard")) => in_order_of("und"),
            _ => Some(self),
        }
    }

    /// Those of a locale of PostgreSQL's provider `builtin`.
    pub fn of_builtin(name: &str) -> Option<TextRules> {
        match name {
            "C" => Some(TextRules::default()),
            "C.UTF-8" | "C.UTF8" => Some(TextRules::UNICODE),
            "PG_UNICODE_FAST" => Some(TextRules::FULL_UNICODE),
            _ => None,
        }
    }

    /// This order with the case rules of `other`.
    pub fn with_case_of(self, other: TextRules) -> TextRules {
        TextRules(self.0 & !CASE | other.0 & CASE)
    }

    /// Its order alone; `None` if that is the order of the bytes.
    pub fn order(self) -> Option<TextRules> {
        (self.0 & LANGUAGE != 0).then_some(TextRules(self.0 & !CASE))
    }

    /// Whether letters outside ASCII have a case, and belong to classes of characters.
    pub fn has_unicode_case(self) -> bool {
        self.0 & UNICODE_CASE != 0
    }

    /// Whether a letter may change into several.
    pub fn has_full_case(self) -> bool {
        self.0 & FULL_CASE != 0
    }

    /// Whether the case of a text changes as it does in the `C` locale.
    pub fn is_like_ascii(self, text: &[u8]) -> bool {
        !self.has_unicode_case() || self.0 & TURKIC_CASE == 0 && text.is_ascii()
    }

    /// The text in lower case.
    pub fn lower(self, text: &str) -> String {
        if self.is_like_ascii(text.as_bytes()) {
            return text.to_ascii_lowercase();
        }
        fiber::charge(10 * text.len());
        let dotted = (self.0 & TURKIC_CASE != 0).then(|| text.replace('I', "ı").replace('İ', "i"));
        let text = dotted.as_deref().unwrap_or(text);
        if self.0 & FULL_CASE != 0 { unicode::lower_text(text) } else { text.chars().map(simple_lower).collect() }
    }

    /// The text in upper case.
    pub fn upper(self, text: &str) -> String {
        if self.is_like_ascii(text.as_bytes()) {
            return text.to_ascii_uppercase();
        }
        fiber::charge(10 * text.len());
        let dotted = (self.0 & TURKIC_CASE != 0).then(|| text.replace('i', "İ"));
        let text = dotted.as_deref().unwrap_or(text);
        if self.0 & FULL_CASE != 0 {
            text.chars().flat_map(unicode::to_uppercase).collect()
        } else {
            text.chars().map(simple_upper).collect()
        }
    }

    /// Unicode's full or simple case folding. With a few exceptions, that is the lower case of a letter's upper case.
    pub fn folded(self, text: &str) -> String {
        if self.is_like_ascii(text.as_bytes()) {
            return text.to_ascii_lowercase();
        }
        fiber::charge(30 * text.len());
        let (is_turkic, mut out) = (self.0 & TURKIC_CASE != 0, String::with_capacity(text.len()));
        for letter in text.chars() {
            match letter {
                'I' if is_turkic => out.push('ı'),
                'İ' if is_turkic => out.push('i'),
                'ı' => out.push(letter),
                // Cherokee had only capitals at first.
                '\u{13a0}'..='\u{13fd}' | '\u{ab70}'..='\u{abbf}' => out.push(simple_upper(letter)),
                _ if self.has_full_case() => out.extend(
                    unicode::to_lowercase(letter).flat_map(unicode::to_uppercase).flat_map(unicode::to_lowercase),
                ),
                'İ' => out.push(letter),
                '\u{1fd3}' => out.push('\u{390}'),
                '\u{1fe3}' => out.push('\u{3b0}'),
                '\u{fb05}' => out.push('\u{fb06}'),
                _ => out.push(simple_lower(simple_upper(letter))),
            }
        }
        out
    }

    /// Each word with a capital and otherwise in lower case. Words are runs of letters and digits.
    pub fn capitalized(self, text: &str) -> String {
        let is_in_word =
            |it: char| it.is_ascii_alphanumeric() || self.has_unicode_case() && unicode::is_alphanumeric(it);
        let mut out = String::with_capacity(text.len());
        for word in text.split_inclusive(|character| !is_in_word(character)) {
            fiber::charge(50 + 3 * word.len());
            let (first, rest) = word.split_at(word.chars().next().map_or(0, char::len_utf8));
            // A ligature becomes several letters, of which only the first is a capital.
            let capital = self.upper(first);
            let (capital, others) = capital.split_at(capital.chars().next().map_or(0, char::len_utf8));
            out.extend([capital, &self.lower(others), &self.lower(rest)]);
        }
        out
    }

    /// Bytes that sort as the texts do. They depend on [`TextRules::version`].
    pub(crate) fn sort_key(self, text: &[u8]) -> Vec<u8> {
        let mut key: Vec<u8> = Vec::with_capacity(4 * text.len() + 8);
        if let Some(order) = self.order() {
            fiber::charge(100 + 50 * text.len());
            order.with_collator(|collator| {
                if text.len() > SHORT_TEXT_BYTES_MAX {
                    return long_sort_key::write(collator, text, &mut key);
                }
                let Ok(()) = collator.write_sort_key_utf8_to(text, &mut key);
            });
            // No sort key has a zero byte. The text itself breaks ties.
            key.push(0);
        }
        key.extend_from_slice(text);
        key
    }

    /// A hash of the sort keys of a sample of characters. `Cargo.toml` pins the locale data; this is a second guard, against a
    /// build that has replaced them.
    pub fn version(self) -> u64 {
        VERSIONS.with_borrow_mut(|known| {
            if let Some((_, version)) = known.iter().find(|(rules, _)| *rules == self) {
                return *version;
            }
            let codes = (0x20..0x700).chain((0x700..0x2_0000).step_by(97));
            let sample: String = codes.filter_map(char::from_u32).chain("ch ll dž aa cs 10".chars()).collect();
            let mut key: Vec<u8> = Vec::new();
            self.with_collator(|collator| {
                let Ok(()) = collator.write_sort_key_utf8_to(sample.as_bytes(), &mut key);
            });
            let version = xxhash_rust::xxh3::xxh3_64(&key);
            known.truncate(VERSIONS_MAX - 1);
            known.push((self, version));
            version
        })
    }

    fn with_collator(self, work: impl FnOnce(&CollatorBorrowed<'static>)) {
        if self.0 & !LANGUAGE == 0 {
            if let Some(collator) = self.language().collator() {
                work(collator);
            }
            return;
        }
        // The work may yield, so the list is not borrowed meanwhile.
        let collator = COLLATORS.with_borrow_mut(|known| {
            let place = known.iter().position(|(rules, _)| *rules == self).unwrap_or_else(|| {
                known.truncate(COLLATORS_MAX - 1);
                known.insert(0, (self, self.load().map(Rc::new)));
                0
            });
            known[place].1.clone()
        });
        if let Some(collator) = collator {
            work(&collator);
        }
    }

    fn language(self) -> Collation {
        Collation::numbered((self.0 & LANGUAGE) as u16)
    }

    fn load(self) -> Option<CollatorBorrowed<'static>> {
        let (variant, case_first, alternate) = match self.0 & VARIANT {
            WITHOUT_DEFAULTS => ("standard", "-kf-false", Some(AlternateHandling::NonIgnorable)),
            variant => (*VARIANTS.get((variant >> VARIANT_SHIFT) as usize)?, "", None),
        };
        let case_first = if self.0 & UPPER_FIRST != 0 { "-kf-upper" } else { case_first };
        let numeric = if self.0 & NUMERIC != 0 { "-kn" } else { "" };
        let variant = if variant == "standard" { String::new() } else { format!("-co-{variant}") };
        let keywords = format!("{variant}{case_first}{numeric}");
        let extension = if keywords.is_empty() { "" } else { "-u" };
        let locale: Locale = format!("{}{extension}{keywords}", self.language().locale()?).parse().ok()?;
        let mut options = CollatorOptions::default();
        options.strength = Some(STRENGTHS[(self.0 >> STRENGTH_SHIFT) as usize % STRENGTHS.len()].1);
        options.alternate_handling = (self.0 & SHIFTED != 0).then_some(AlternateHandling::Shifted).or(alternate);
        CollatorBorrowed::try_new(locale.into(), options).ok()
    }
}

/// The name of a locale without `.UTF-8`, and whether it had that. `None` for another encoding.
fn without_encoding(name: &str) -> Option<(&str, bool)> {
    let Some((name, encoding)) = name.split_once('.') else { return Some((name, false)) };
    ["utf8", "utf-8"].iter().any(|known| known.eq_ignore_ascii_case(encoding)).then_some((name, true))
}

fn is_region(code: &str) -> bool {
    code.len() == 2 && code.bytes().all(|byte| byte.is_ascii_alphabetic())
}

/// A region without rules of its own has those of its language.
fn language_collation(language: &str, region: Option<&str>) -> Option<Collation> {
    let of_region = |region: &str| Collation::named(&format!("{language}-{}-x-icu", region.to_ascii_uppercase()));
    region.and_then(of_region).or_else(|| Collation::named(&format!("{language}-x-icu")))
}

/// The one letter that a letter is in lower case.
pub fn simple_lower(letter: char) -> char {
    // Only `İ` becomes two characters: `i` and a dot.
    unicode::to_lowercase(letter).next().unwrap_or(letter)
}

/// The one letter that a letter is in upper case, or else itself.
fn simple_upper(letter: char) -> char {
    let mut upper = unicode::to_uppercase(letter);
    match (upper.next(), upper.next(), u32::from(letter)) {
        (Some(only), None, _) => only,
        // Greek letters with an iota below them have a capital that keeps it.
        (_, _, code @ (0x1f80..=0x1f87 | 0x1f90..=0x1f97 | 0x1fa0..=0x1fa7)) => {
            char::from_u32(code + 8).unwrap_or(letter)
        }
        (_, _, code @ (0x1fb3 | 0x1fc3 | 0x1ff3)) => char::from_u32(code + 9).unwrap_or(letter),
        _ => letter,
    }
}

/// UTF-8 with each letter in lower case, as `citext` compares it in a database with Unicode case rules.
pub(crate) fn unicode_lower(text: &[u8]) -> Vec<u8> {
    if text.is_ascii() {
        return text.to_ascii_lowercase();
    }
    String::from_utf8_lossy(text).chars().map(simple_lower).collect::<String>().into_bytes()
}

#[cfg(test)]
mod tests {
    use super::*;

    fn sorted(tag: &str, texts: &str) -> String {
        let (rules, mut texts) = (TextRules::of_icu(tag).unwrap(), Vec::from_iter(texts.split(' ')));
        texts.sort_by_key(|text| rules.sort_key(text.as_bytes()));
        texts.join(" ")
    }

    #[test]
    fn each_option_changes_the_order() {
        for (plain, with_option, before, after) in [
            ("en", "en-u-kn", "a10 a2", "a2 a10"),
            ("en", "en-u-kf-upper", "a A", "A a"),
            ("de", "de-u-co-phonebk", "af äg", "äg af"),
            ("und", "und-u-ka-shifted", "a-c ab", "ab a-c"),
            ("und", "und-u-ks-level2", "a A", "A a"),
            ("zh", "zh-u-co-standard", "啊 一", "一 啊"),
            ("de_DE", "sv-SE", "ä z", "z ä"),
        ] {
            assert_eq!((sorted(plain, after).as_str(), sorted(with_option, before).as_str()), (before, after));
        }
    }

    #[test]
    fn keywords_turn_off_the_defaults_of_every_language() {
        for tag in Collation::built_in().filter_map(Collation::locale) {
            let tag = format!("{tag}-u-kf-false-ka-noignore-kb-false");
            assert_eq!(sorted(&tag, "b\u{325}b bb\u{325} bb b-d B b"), "b B b-d bb bb\u{325} b\u{325}b", "{tag}");
        }
    }

    #[test]
    fn unknown_locales_and_options_are_not_taken_for_others() {
        for tag in ["xx", "sr-Latn", "en-u-kr-digit", "en-u-ks-identic", "en@colNumeric=yes", "en_US.latin1"] {
            assert_eq!(TextRules::of_icu(tag), None, "{tag}");
        }
        for name in ["", "en", "en-US", "xx_XX", "de_DE.ISO-8859-1", "POSIX.utf8"] {
            assert_eq!(TextRules::of_libc(name), None, "{name}");
        }
    }

    #[test]
    fn stored_bits_do_not_move() {
        let libc = ["C", "C.UTF-8", "en_US.utf8", "tr_TR"].map(|name| TextRules::of_libc(name).unwrap().0);
        assert_eq!(libc[..3], [0, 0x200, 0x301]);
        assert_eq!(libc[3] & CASE, 0xa00);
        assert_eq!(TextRules::of_icu("de-u-co-phonebk-kn-kf-upper-ka-shifted-ks-level2").unwrap().0, 0x3_761d);
    }

    #[test]
    fn orders_with_other_keys_have_other_versions() {
        let version = |tag| TextRules::of_icu(tag).and_then(TextRules::order).unwrap().version();
        assert_eq!(version("en"), version("und"));
        for other in ["sv", "cs", "en-u-kn", "en-u-kf-upper"] {
            assert_ne!(version("en"), version(other), "{other}");
        }
    }

    #[test]
    fn providers_differ_in_their_case_rules() {
        let [simple, full, turkish] =
            [TextRules::UNICODE, TextRules::FULL_UNICODE, TextRules::of_libc("tr_TR").unwrap()];
        assert_eq!([simple.upper("straße"), full.upper("straße")], ["STRAßE", "STRASSE"]);
        assert_eq!([simple.lower("ΟΔΟΣ İ"), full.lower("ΟΔΟΣ")], ["οδοσ i", "οδος"]);
        assert_eq!([turkish.lower("Iİ"), turkish.upper("ıi")], ["ıi", "Iİ"]);
        assert_eq!(
            [simple, TextRules::default()].map(|it| it.capitalized("éCOLE d'été")),
            ["École D'Été", "éCole D'éTé"]
        );
    }
}
