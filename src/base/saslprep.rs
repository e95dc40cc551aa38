//! The form of a password that SCRAM hashes. Client and server must agree on it.
//!
//! libpq departs from SASLprep (RFC 4013): it checks the characters before normalization instead of after, and refuses an empty
//! result. Under both rules a refused password is hashed as it is.

use std::borrow::Cow;
use stringprep::tables;
use unicode_normalization::UnicodeNormalization;

/// The form that libpq and PostgreSQL hash.
pub fn prepare(password: &str) -> Cow<'_, str> {
    let spaced = password.chars().map(|it| if tables::non_ascii_space_character(it) { ' ' } else { it });
    let mapped: String = spaced.filter(|it| !tables::commonly_mapped_to_nothing(*it)).collect();
    if mapped.is_empty() || mapped.contains(is_prohibited) || mixes_directions(&mapped) {
        return Cow::Borrowed(password);
    }
    Cow::Owned(mapped.nfkc().collect())
}

/// The RFC's form, if it is another. Earlier releases and some drivers make verifiers from it.
pub fn alternative(password: &str) -> Option<Cow<'_, str>> {
    let standard = stringprep::saslprep(password).unwrap_or(Cow::Borrowed(password));
    (standard != prepare(password)).then_some(standard)
}

fn is_prohibited(character: char) -> bool {
    const TABLES: [fn(char) -> bool; 9] = [
        tables::unassigned_code_point,
        tables::ascii_control_character,
        tables::non_ascii_control_character,
        tables::private_use,
        tables::non_character_code_point,
        tables::inappropriate_for_plain_text,
        tables::inappropriate_for_canonical_representation,
        tables::change_display_properties_or_deprecated,
        tables::tagging_character,
    ];
    TABLES.iter().any(|has| has(character))
}

/// RFC 3454, section 6.
fn mixes_directions(text: &str) -> bool {
    let is_enclosed = text.starts_with(tables::bidi_r_or_al) && text.ends_with(tables::bidi_r_or_al);
    text.contains(tables::bidi_r_or_al) && (!is_enclosed || text.contains(is_left_to_right))
}

/// By Unicode 3.2, on which SASLprep is defined. The crate has today's classes, which differ for the listed characters.
fn is_left_to_right(character: char) -> bool {
    match u32::from(character) {
        0xcbf | 0xcc6 | 0x1734 | 0x2132 | 0x2800..=0x28ff | 0x302e | 0x302f => false,
        0x17b4 | 0x17b5 | 0x1885 | 0x1886 | 0x1d6c1..=0x1d7c3 => true,
        _ => tables::bidi_l(character),
    }
}
