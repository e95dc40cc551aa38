//! The functions of the extensions `pg_trgm` and `unaccent`, which applications use for fuzzy search.

use super::{Call, append, punctuation, text};
use crate::{
    base::{reservation::Reservation, sqlstate::SqlState, value::Value},
    error::{Error, Result},
    sql::{
        expr::{
            context::SettingChange,
            kinds::{BOOL, FLOAT4, TEXT},
            registry::{Entry, operator, scalar},
        },
        inverted::trigram,
    },
};
use unicode_normalization::{UnicodeNormalization, char::is_combining_mark};

pub(crate) const ENTRIES: &[Entry] = &[
    scalar("similarity", &[TEXT, TEXT], FLOAT4, |_, it| similarity(it).map(Value::Float4)).of_extension("pg_trgm"),
    operator("<->", &[TEXT, TEXT], FLOAT4, |_, it| Ok(Value::Float4(1.0 - similarity(it)?))).of_extension("pg_trgm"),
    operator("%", &[TEXT, TEXT], BOOL, is_similar).stable().reads_settings().of_extension("pg_trgm"),
    scalar("show_limit", &[], FLOAT4, show_limit).stable().reads_settings().overridable().of_extension("pg_trgm"),
    scalar("set_limit", &[FLOAT4], FLOAT4, set_limit)
        .volatile()
        .reads_settings()
        .on_coordinator()
        .overridable()
        .of_extension("pg_trgm"),
    scalar("unaccent", &[TEXT], TEXT, |_, it| unaccented(text(it, 0)?).map(Value::text))
        .stable()
        .of_extension("unaccent"),
];

const SIMILARITY_THRESHOLD: &str = "pg_trgm.similarity_threshold";

/// The distinct trigrams of a text's words, in order.
pub(crate) fn trigrams(source: &str) -> Result<Vec<[char; 3]>> {
    let mut found = word_trigrams(source)?;
    found.sort_unstable();
    found.dedup();
    Ok(found)
}

/// The same as they stand in the text, with repetitions.
pub(super) fn word_trigrams(source: &str) -> Result<Vec<[char; 3]>> {
    if source.len() > trigram::TEXT_BYTES_MAX {
        return Err(Error::new(SqlState::PROGRAM_LIMIT_EXCEEDED, "text is too long for a trigram comparison")
            .with_hint("Compare at most 1 MiB, for example with left()."));
    }
    Ok(trigram::trigrams(source).collect())
}

/// Reserves so many bytes for each trigram of the arguments. A text that is too long is refused before it takes any.
pub(super) fn reserve_for_trigrams(arguments: &[Value], bytes: usize) -> Result<Reservation> {
    let lengths = arguments.iter().filter_map(Value::as_text).map(str::len);
    Reservation::of(bytes * lengths.filter(|length| *length <= trigram::TEXT_BYTES_MAX).sum::<usize>())
}

/// The share of all trigrams that both texts have.
fn similarity(arguments: &[Value]) -> Result<f32> {
    let _memory = reserve_for_trigrams(arguments, size_of::<[char; 3]>())?;
    let (left, right) = (trigrams(text(arguments, 0)?)?, trigrams(text(arguments, 1)?)?);
    let common = left.iter().filter(|trigram| right.binary_search(trigram).is_ok()).count();
    Ok(common as f32 / (left.len() + right.len() - common).max(1) as f32)
}

fn is_similar(call: &Call<'_>, arguments: &[Value]) -> Result<Value> {
    Ok(Value::Bool(f64::from(similarity(arguments)?) >= threshold_of("%", call.context)?))
}

fn show_limit(call: &Call<'_>, _: &[Value]) -> Result<Value> {
    Ok(Value::Float4(threshold_of("%", call.context)? as f32))
}

fn set_limit(call: &Call<'_>, arguments: &[Value]) -> Result<Value> {
    let [Value::Float4(limit @ 0.0..=1.0)] = arguments else {
        let error = Error::new(SqlState::INVALID_PARAMETER_VALUE, "the limit of similarity is out of range");
        return Err(error.with_hint("Give a number from 0 to 1."));
    };
    let change = SettingChange { name: SIMILARITY_THRESHOLD.into(), value: limit.to_string(), local: false };
    call.context.change_setting(change).map(|()| Value::Float4(*limit))
}

/// The least similarity for which an operator holds.
pub(crate) fn threshold_of(operator: &str, context: &crate::sql::expr::Context) -> Result<f64> {
    let (setting, default) = match operator {
        "<%" | "%>" => ("pg_trgm.word_similarity_threshold", 0.6),
        "<<%" | "%>>" => ("pg_trgm.strict_word_similarity_threshold", 0.5),
        _ => (SIMILARITY_THRESHOLD, 0.3),
    };
    let Some(value) = context.setting(setting).filter(|value| !value.is_empty()) else { return Ok(default) };
    value.parse::<f64>().ok().filter(|it| (0.0..=1.0).contains(it)).ok_or_else(|| {
        let message = format!("invalid value for parameter \"{setting}\": \"{value}\"");
        Error::new(SqlState::INVALID_PARAMETER_VALUE, message).with_hint("Set it to a number from 0 to 1.")
    })
}

/// The function `unaccent`. Configurations apply only [`without_accents`], which their stored vectors were made with.
pub(super) fn unaccented(source: &str) -> Result<String> {
    without_accents(&punctuation::to_ascii(source)?)
}

/// Latin letters that Unicode does not decompose.
const SPELLINGS: [(char, &str); 16] = [
    ('Æ', "AE"),
    ('Ð', "D"),
    ('Ø', "O"),
    ('Þ', "TH"),
    ('ß', "ss"),
    ('æ', "ae"),
    ('ð', "d"),
    ('ø', "o"),
    ('þ', "th"),
    ('Đ', "D"),
    ('đ', "d"),
    ('ı', "i"),
    ('Ł', "L"),
    ('ł', "l"),
    ('Œ', "OE"),
    ('œ', "oe"),
];

/// Marks are removed only from Latin and Greek letters: in other scripts they make another letter.
pub(super) fn without_accents(source: &str) -> Result<String> {
    let mut plain = String::new();
    for character in source.chars() {
        if let Some((_, spelling)) = SPELLINGS.iter().find(|(letter, _)| *letter == character) {
            append(&mut plain, spelling)?;
        } else if matches!(character, 'À'..='Ͽ' | 'Ḁ'..='ῼ') {
            append(
                &mut plain,
                &std::iter::once(character).nfd().filter(|it| !is_combining_mark(*it)).collect::<String>(),
            )?;
        } else {
            append(&mut plain, character.encode_utf8(&mut [0; 4]))?;
        }
    }
    Ok(plain)
}
