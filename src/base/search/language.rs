//! The languages, and the dictionaries that turn a word into its lexeme.

use crate::base::fiber;
use snowball_stemmers_rs::{Algorithm, Stemmer};
use std::{borrow::Cow, collections::BTreeMap, sync::LazyLock};

/// The oids of the configuration and the dictionary `simple`. Like all oids here they are PostgreSQL 18's, and are stored.
pub const SIMPLE_CONFIGURATION: u32 = 3748;
pub const SIMPLE_DICTIONARY: u32 = 3765;
/// From here on, each language has a dictionary and then a configuration.
const FIRST_LANGUAGE_OID: u32 = 13_270;
/// A longer word is no word of any language, and is not stemmed.
const STEMMED_BYTES_MAX: usize = 1000;

/// The order decides the oids: add new ones at the end.
const LANGUAGES: [(&str, Algorithm); 29] = [
    ("arabic", Algorithm::Arabic),
    ("armenian", Algorithm::Armenian),
    ("basque", Algorithm::Basque),
    ("catalan", Algorithm::Catalan),
    ("danish", Algorithm::Danish),
    ("dutch", Algorithm::DutchPorter),
    ("english", Algorithm::English),
    ("estonian", Algorithm::Estonian),
    ("finnish", Algorithm::Finnish),
    ("french", Algorithm::French),
    ("german", Algorithm::German),
    ("greek", Algorithm::Greek),
    ("hindi", Algorithm::Hindi),
    ("hungarian", Algorithm::Hungarian),
    ("indonesian", Algorithm::Indonesian),
    ("irish", Algorithm::Irish),
    ("italian", Algorithm::Italian),
    ("lithuanian", Algorithm::Lithuanian),
    ("nepali", Algorithm::Nepali),
    ("norwegian", Algorithm::Norwegian),
    ("portuguese", Algorithm::Portuguese),
    ("romanian", Algorithm::Romanian),
    ("russian", Algorithm::Russian),
    ("serbian", Algorithm::Serbian),
    ("spanish", Algorithm::Spanish),
    ("swedish", Algorithm::Swedish),
    ("tamil", Algorithm::Tamil),
    ("turkish", Algorithm::Turkish),
    ("yiddish", Algorithm::Yiddish),
];

/// The sorted stop words of each language.
static STOP_WORDS: LazyLock<Vec<Vec<&'static str>>> = LazyLock::new(|| {
    let (mut lists, mut language) = (BTreeMap::<&str, Vec<&str>>::new(), "");
    for line in include_str!("stop_words.txt").lines().filter(|line| !line.starts_with('#')) {
        let mut words = line.split_ascii_whitespace();
        if !line.starts_with(' ') {
            language = words.next().unwrap_or_default();
        }
        lists.entry(language).or_default().extend(words);
    }
    lists.values_mut().for_each(|words| words.sort_unstable());
    LANGUAGES.iter().map(|(name, _)| lists.remove(name).unwrap_or_default()).collect()
});

/// A language with a stemmer, a built-in dictionary and a built-in configuration.
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub struct Language(u8);

impl Language {
    pub const ENGLISH: Language = Language(6);

    pub fn all() -> impl Iterator<Item = Language> {
        (0..LANGUAGES.len() as u8).map(Language)
    }

    pub fn named(name: &str) -> Option<Language> {
        Language::all().find(|language| language.name() == name)
    }

    pub fn name(self) -> &'static str {
        LANGUAGES[usize::from(self.0)].0
    }

    pub fn dictionary_oid(self) -> u32 {
        FIRST_LANGUAGE_OID + 2 * u32::from(self.0)
    }

    pub fn configuration_oid(self) -> u32 {
        self.dictionary_oid() + 1
    }

    pub fn stop_words(self) -> &'static [&'static str] {
        &STOP_WORDS[usize::from(self.0)]
    }

    fn stem(self, word: &str) -> Cow<'_, str> {
        let stemmer = Stemmer::create(LANGUAGES[usize::from(self.0)].1);
        let Some(at) = (self == Language::ENGLISH).then_some(word).and_then(recent_exception) else {
            return stemmer.stem(word);
        };
        // Another vowel or consonant in this place hides the word from the exception, and no other rule looks at it.
        let (letter, mut disguised) = (&word[at..=at], word.to_owned());
        disguised.replace_range(at..=at, if "eiou".contains(letter) { "a" } else { "b" });
        let mut stem = stemmer.stem(&disguised).into_owned();
        if stem.get(at..=at).is_some() {
            stem.replace_range(at..=at, letter);
        }
        stem.into()
    }
}

/// The offset of a letter by which an English word falls under an exception that is newer than PostgreSQL 18's stemmer. Vectors that
/// are restored from PostgreSQL must still match: `interv`, not `interval`.
fn recent_exception(word: &str) -> Option<usize> {
    let has_prefix = "univers later emerg organ inter evening".split(' ').any(|prefix| word.starts_with(prefix));
    let before_suffix = || word.strip_suffix('s').unwrap_or(word).strip_suffix("ogist").map(|stem| stem.len() + 1);
    has_prefix.then_some(0).or_else(|| word.rfind("past")).or_else(before_suffix).filter(|_| !word.starts_with('\''))
}

/// Folds the case of a word, drops it if it is a stop word, and else stems it. The default is `simple`, which only folds.
#[derive(Clone, Copy, Debug, Default, PartialEq, Eq)]
pub struct Dictionary {
    pub stemmer: Option<Language>,
    pub stop_words: Option<Language>,
}

impl Dictionary {
    pub fn of(language: Language) -> Dictionary {
        Dictionary { stemmer: Some(language), stop_words: Some(language) }
    }

    pub fn built_in(oid: u32) -> Option<Dictionary> {
        let of_language = || {
            let language = Language::all().nth(oid.checked_sub(FIRST_LANGUAGE_OID)? as usize / 2)?;
            (language.dictionary_oid() == oid).then(|| Dictionary::of(language))
        };
        (oid == SIMPLE_DICTIONARY).then(Dictionary::default).or_else(of_language)
    }

    /// `None` for a stop word.
    pub fn lexeme(self, word: &str) -> Option<Cow<'_, str>> {
        fiber::charge(100 + 20 * word.len());
        // Letter by letter and in every database alike, since indexes store the result.
        let lower: Cow<'_, str> = match word.bytes().any(|byte| byte.is_ascii_uppercase() || !byte.is_ascii()) {
            true => word.chars().map(crate::base::types::simple_lower).collect(),
            false => word.into(),
        };
        if lower.is_empty() || self.stop_words.is_some_and(|it| it.stop_words().binary_search(&&*lower).is_ok()) {
            return None;
        }
        match self.stemmer.filter(|_| word.len() <= STEMMED_BYTES_MAX).map(|language| language.stem(&lower)) {
            Some(stem) if !stem.is_empty() && stem != lower => Some(stem.into_owned().into()),
            _ => Some(lower),
        }
    }
}
