//! The ASCII spellings of punctuation and symbols, for `unaccent`. Indexes store its results, so a change needs their rebuild.

use super::{append, letters};
use crate::{base::fiber, error::Result};
use unicode_normalization::UnicodeNormalization;

pub(super) fn to_ascii(source: &str) -> Result<String> {
    let mut plain = String::new();
    for character in source.chars() {
        fiber::charge(10);
        match spelling(character) {
            Some(spelled) => append(&mut plain, spelled)?,
            None if let Some(spelled) = decomposed(character).or_else(|| letters::spelled(character)) => {
                append(&mut plain, &spelled)?
            }
            None => append(&mut plain, character.encode_utf8(&mut [0; 4]))?,
        }
    }
    Ok(plain)
}

/// The spelling of a character that Unicode composes of others. Decompositions are stable, and the ranges have no unassigned characters.
fn decomposed(character: char) -> Option<String> {
    let mut spelled = match character {
        // The space keeps a fraction apart from a whole number before it.
        '¼'..='¾' | '⅐'..='⅟' | '↉' => String::from(" "),
        '․'..='…' | '‼' | '⁇'..='⁉' | '℀' | '℁' | '℅' | '℆' | '№' | '℡' | '℻' | '⩴'..='⩶' => {
            String::new()
        }
        // Roman numerals, list markers and ligatures.
        'Ⅰ'..='ⅿ' | '⑴'..='⒵' | '🄀'..='🄊' | '🄐'..='🄩' | 'ﬀ'..='ﬆ' => String::new(),
        // Units.
        '㍱'..='㍷' | '㍺' | '㎀'..='㎔' | '㎙'..='㎞' | '㎧' | '㎩'..='㎮' | '㎰'..='㏟' => String::new(),
        // Vertical, small and full-width forms.
        '︐'..='︙' | '︰'..='︲' | '︵'..='﹈' | '﹐'..='﹒' | '﹔'..='﹦' | '﹨'..='﹫' | '！'..='､' => {
            String::new()
        }
        _ => return None,
    };
    for part in std::iter::once(character).nfkd() {
        match spelling(part) {
            Some(ascii) => spelled.push_str(ascii),
            None => spelled.push(part),
        }
    }
    spelled.is_ascii().then_some(spelled)
}

fn spelling(character: char) -> Option<&'static str> {
    Some(match character {
        '‘' | '’' | '‛' | '′' | 'ʹ' | 'ʻ' | 'ʼ' | 'ʽ' | 'ˈ' => "'",
        '“' | '”' | '‟' | '″' | 'ʺ' | '〝' | '〞' => "\"",
        '\u{ad}' | '\u{2010}'..='\u{2015}' | '−' | '˗' => "-",
        '‚' | '、' => ",",
        '„' => ",,",
        '。' => ".",
        '¡' => "!",
        '¿' => "?",
        'ː' => ":",
        '‹' | '˂' | '〈' => "<",
        '›' | '˃' | '〉' => ">",
        '«' | '≪' | '《' => "<<",
        '»' | '≫' | '》' => ">>",
        '⁅' | '〔' | '〘' | '〚' => "[",
        '⁆' | '〕' | '〙' | '〛' => "]",
        '⦅' => "((",
        '⦆' => "))",
        '×' | '⁎' => "*",
        '÷' | '⁄' | '∕' => "/",
        '∖' => "\\",
        '∣' => "|",
        '‖' | '∥' => "||",
        '˖' => "+",
        '±' => "+/-",
        '˄' | 'ˆ' => "^",
        'ˋ' => "`",
        '˜' => "~",
        '￩' => "<-",
        '￫' => "->",
        '〇' => "0",
        '©' => "(C)",
        '®' => "(R)",
        '℗' => "(P)",
        '℘' => "P",
        '℞' => "Rx",
        '℃' => "°C",
        '℉' => "°F",
        '㏗' => "pH",
        '₠' => "CE",
        '₢' => "Cr",
        '₣' => "Fr.",
        '₤' => "L.",
        '₧' => "Pts",
        '₹' => "Rs",
        '₺' => "TL",
        _ => return None,
    })
}
