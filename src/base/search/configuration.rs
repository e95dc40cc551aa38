//! Configurations, which make vectors and queries of plain text.

use super::{
    LEXEME_BYTES_MAX, Position, Query, Term, VectorBuilder,
    language::{Dictionary, Language, SIMPLE_CONFIGURATION, SIMPLE_DICTIONARY},
    query::{Operator, QueryBuilder},
    syntax,
    tokens::{KINDS, Kind, Tokens},
    vector::POSITIONS_MAX,
};
use crate::{base::types::TypeKind, error::Result};
use std::borrow::Cow;

/// Changes a token before its dictionary sees it.
pub type Filter = fn(&str) -> Result<String>;

/// What happens to the tokens of one type. Without a dictionary they are skipped, and take no position.
#[derive(Clone, Copy, Default)]
pub struct Mapping {
    pub filter: Option<Filter>,
    pub dictionary: Option<Dictionary>,
}

/// A mapping for each of [`KINDS`].
#[derive(Clone, Copy)]
pub struct Configuration(pub [Mapping; KINDS.len()]);

/// What a token is to a configuration.
pub enum Reading<'t> {
    Skipped,
    StopWord,
    Lexeme(Cow<'t, str>),
}

/// How the text of a search is written.
#[derive(Clone, Copy)]
pub enum Syntax {
    /// With the operators of `tsquery`.
    Operators,
    /// Words that must all occur.
    Words,
    /// Words that must follow each other.
    Phrase,
    WebSearch,
}

/// The oid of the dictionary for a type of token, in the built-in configuration of a language or else in `simple`.
pub fn built_in_mapping(language: Option<Language>, kind: Kind) -> Option<u32> {
    let stemmed_as = match kind {
        Kind::Blank | Kind::Tag | Kind::Protocol | Kind::Entity => return None,
        Kind::AsciiWord | Kind::AsciiPart | Kind::AsciiCompound => {
            language.map(|own| if matches!(own.name(), "russian" | "hindi") { Language::ENGLISH } else { own })
        }
        Kind::Word | Kind::Part | Kind::Compound => language,
        _ => None,
    };
    Some(stemmed_as.map_or(SIMPLE_DICTIONARY, Language::dictionary_oid))
}

/// The oid, name and language of each built-in configuration.
pub fn built_in() -> impl Iterator<Item = (u32, &'static str, Option<Language>)> {
    let languages = Language::all().map(|it| (it.configuration_oid(), it.name(), Some(it)));
    [(SIMPLE_CONFIGURATION, "simple", None)].into_iter().chain(languages)
}

/// The oid of each built-in object that a type names, and its name in two parts.
fn objects_of(kind: TypeKind) -> impl Iterator<Item = (u32, &'static str, &'static str)> {
    built_in().map_while(move |(oid, name, language)| match (kind, language) {
        (TypeKind::Regconfig, _) => Some((oid, name, "")),
        (TypeKind::Regdictionary, Some(language)) => Some((language.dictionary_oid(), name, "_stem")),
        (TypeKind::Regdictionary, None) => Some((SIMPLE_DICTIONARY, name, "")),
        _ => None,
    })
}

/// The built-in `regconfig` or `regdictionary` with a name.
pub fn built_in_oid(kind: TypeKind, name: &str) -> Option<u32> {
    objects_of(kind).find(|(_, stem, suffix)| name.strip_suffix(*suffix) == Some(*stem)).map(|(oid, ..)| oid)
}

/// The name of a built-in `regconfig` or `regdictionary`.
pub fn built_in_name(kind: TypeKind, oid: u32) -> Option<String> {
    objects_of(kind).find(|(known, ..)| *known == oid).map(|(_, stem, suffix)| format!("{stem}{suffix}"))
}

impl Configuration {
    pub fn built_in(oid: u32) -> Option<Configuration> {
        let (_, _, language) = built_in().find(|(known, ..)| *known == oid)?;
        let dictionary = |kind| built_in_mapping(language, kind).and_then(Dictionary::built_in);
        Some(Configuration(KINDS.map(|(kind, ..)| Mapping { filter: None, dictionary: dictionary(kind) })))
    }

    pub fn read<'t>(&self, kind: Kind, token: &'t str) -> Result<Reading<'t>> {
        let Mapping { filter, dictionary: Some(dictionary) } = self.0[kind.index()] else {
            return Ok(Reading::Skipped);
        };
        let lexeme = match filter {
            _ if token.len() > LEXEME_BYTES_MAX => return Ok(Reading::Skipped),
            Some(filter) => dictionary.lexeme(&filter(token)?).map(|lexeme| Cow::Owned(lexeme.into_owned())),
            None => dictionary.lexeme(token),
        };
        Ok(match lexeme {
            // A letter can be longer in lower case.
            Some(lexeme) if lexeme.len() > LEXEME_BYTES_MAX => Reading::Skipped,
            Some(lexeme) => Reading::Lexeme(lexeme),
            None => Reading::StopWord,
        })
    }

    /// Calls `each` with the lexemes of a text and their places, counted from 1. Gives the number of places.
    fn lexemes(&self, text: &str, mut each: impl FnMut(Cow<'_, str>, usize) -> Result<()>) -> Result<usize> {
        let mut place = 0;
        for (kind, _, token) in Tokens::new(text) {
            match self.read(kind, token)? {
                Reading::Skipped => {}
                Reading::StopWord => place += 1,
                Reading::Lexeme(lexeme) => {
                    place += 1;
                    each(lexeme, place)?;
                }
            }
        }
        Ok(place)
    }

    pub fn query(&self, text: &str, syntax: Syntax) -> Result<Query<'static>> {
        let joint = if matches!(syntax, Syntax::Words) { Operator::And } else { Operator::Phrase(1) };
        let mut add = |builder: &mut QueryBuilder<'static>, term: Term<'static>| self.add_words(builder, &term, joint);
        match syntax {
            Syntax::Operators => syntax::query(text, &mut add),
            Syntax::WebSearch => syntax::web_search(text, &mut add),
            Syntax::Words | Syntax::Phrase => {
                let mut builder = QueryBuilder::default();
                self.add_words(&mut builder, &Term { text: text.into(), ..Term::default() }, joint)?;
                Ok(builder.finish())
            }
        }
    }

    /// Adds one operand, which joins the lexemes of a term's text.
    fn add_words(&self, builder: &mut QueryBuilder<'static>, term: &Term<'_>, joint: Operator) -> Result<()> {
        let mut last = None;
        self.lexemes(&term.text, |lexeme, place| {
            builder.term(Term {
                text: lexeme.into_owned().into(),
                is_prefix: term.is_prefix,
                weights: term.weights,
            })?;
            match (last.replace(place), joint) {
                (None, _) => Ok(()),
                (Some(last), Operator::Phrase(_)) => {
                    builder.binary(Operator::Phrase(Position::new(place - last, 0).place))
                }
                (Some(_), _) => builder.binary(joint),
            }
        })?;
        if last.is_none() { builder.stop_word() } else { Ok(()) }
    }
}

/// Makes the vector of a document from its texts.
pub struct Document<'c> {
    configuration: &'c Configuration,
    builder: VectorBuilder,
    places: usize,
    has_lexemes: bool,
}

impl<'c> Document<'c> {
    pub fn new(configuration: &'c Configuration) -> Document<'c> {
        // PostgreSQL keeps one position less of a document than a vector can have.
        Document { configuration, builder: VectorBuilder::keeping(POSITIONS_MAX - 1), places: 0, has_lexemes: false }
    }

    pub fn add(&mut self, text: &str) -> Result<()> {
        let (before, builder, has_lexemes) = (self.places, &mut self.builder, &mut self.has_lexemes);
        self.places += self.configuration.lexemes(text, |lexeme, place| {
            *has_lexemes = true;
            builder.add(&lexeme, Some(Position::new(before + place, 0)))
        })?;
        Ok(())
    }

    /// Adds a text and a gap, so that no phrase reaches into the next one.
    pub fn add_apart(&mut self, text: &str) -> Result<()> {
        self.has_lexemes = false;
        self.add(text)?;
        self.places += usize::from(self.has_lexemes);
        Ok(())
    }

    /// The bytes of the vector.
    pub fn finish(self) -> Result<Vec<u8>> {
        self.builder.finish()
    }
}
