//! Splits a text into words, numbers, addresses, paths and markup, as PostgreSQL's default parser does.
//!
//! Each rule takes an offset and gives the end of what it recognizes. Where several apply, the first one wins. A URL and a hyphenated
//! word are followed by their parts, so tokens can overlap. Indexes store the results, so the rules never change.

use crate::base::{fiber, unicode};
use std::sync::Arc;
use unicode_normalization::char::is_combining_mark;
use unicode_width::UnicodeWidthChar;

/// The oid of this parser, which is the only one.
pub const PARSER_OID: u32 = 3722;

/// The type of a token. The numbers are those of `ts_token_type`.
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub enum Kind {
    AsciiWord = 1,
    Word,
    NumberWord,
    Email,
    Url,
    Host,
    Scientific,
    Version,
    NumberPart,
    Part,
    AsciiPart,
    Blank,
    Tag,
    Protocol,
    NumberCompound,
    AsciiCompound,
    Compound,
    UrlPath,
    File,
    Decimal,
    Signed,
    Unsigned,
    Entity,
}

/// Each type with its alias and description, in the order of their numbers.
pub const KINDS: [(Kind, &str, &str); 23] = [
    (Kind::AsciiWord, "asciiword", "Word, all ASCII"),
    (Kind::Word, "word", "Word, all letters"),
    (Kind::NumberWord, "numword", "Word, letters and digits"),
    (Kind::Email, "email", "Email address"),
    (Kind::Url, "url", "URL"),
    (Kind::Host, "host", "Host"),
    (Kind::Scientific, "sfloat", "Scientific notation"),
    (Kind::Version, "version", "Version number"),
    (Kind::NumberPart, "hword_numpart", "Hyphenated word part, letters and digits"),
    (Kind::Part, "hword_part", "Hyphenated word part, all letters"),
    (Kind::AsciiPart, "hword_asciipart", "Hyphenated word part, all ASCII"),
    (Kind::Blank, "blank", "Space symbols"),
    (Kind::Tag, "tag", "XML tag"),
    (Kind::Protocol, "protocol", "Protocol head"),
    (Kind::NumberCompound, "numhword", "Hyphenated word, letters and digits"),
    (Kind::AsciiCompound, "asciihword", "Hyphenated word, all ASCII"),
    (Kind::Compound, "hword", "Hyphenated word, all letters"),
    (Kind::UrlPath, "url_path", "URL path"),
    (Kind::File, "file", "File or path name"),
    (Kind::Decimal, "float", "Decimal notation"),
    (Kind::Signed, "int", "Signed integer"),
    (Kind::Unsigned, "uint", "Unsigned integer"),
    (Kind::Entity, "entity", "XML entity"),
];

impl Kind {
    /// Its place in [`KINDS`].
    pub fn index(self) -> usize {
        self as usize - 1
    }

    /// Whether its parts follow it as tokens of their own.
    pub fn has_parts(self) -> bool {
        matches!(self, Kind::Url | Kind::NumberCompound | Kind::AsciiCompound | Kind::Compound)
    }
}

/// What a word consists of. The greater class includes the others.
#[derive(Clone, Copy, PartialEq, Eq, PartialOrd, Ord)]
enum Class {
    Ascii,
    Letters,
    Digits,
}

/// A type and the offset at which the token ends.
type Found = (Kind, usize);

/// How many more `@` are examined after that of an address. It bounds the work for a text full of them.
const ADDRESS_DEPTH_MAX: u8 = 4;

/// The digits of other scripts count as letters; fractions and superscripts do not.
fn is_letter(character: char) -> bool {
    unicode::is_alphabetic(character)
        || matches!(character, '\u{660}'..='\u{1C59}' | '\u{A620}'..='\u{FF19}') && unicode::is_numeric(character)
}

fn is_alphanumeric(character: char) -> bool {
    character.is_ascii_digit() || is_letter(character)
}

/// A mark or an invisible character, which continues a word but does not start one.
fn is_mark(character: char) -> bool {
    character >= '\u{AD}' && (is_combining_mark(character) || character.width() == Some(0))
}

fn is_space(character: char) -> bool {
    character.is_whitespace() && !matches!(character, '\u{85}' | '\u{A0}' | '\u{2007}' | '\u{202F}')
}

fn is_name(character: char) -> bool {
    is_alphanumeric(character) || matches!(character, ':' | '_' | '.' | '-')
}

fn is_in_url(character: char) -> bool {
    character.is_ascii_graphic() && !matches!(character, '"' | '<' | '>' | '\\' | '^' | '`' | '{' | '|' | '}')
}

fn starts_file_name(byte: u8) -> bool {
    byte.is_ascii_alphanumeric() || byte == b'_'
}

/// What the last token leaves to do.
#[derive(Clone, Copy)]
enum Mode {
    Plain,
    /// The parts of a hyphenated word.
    Parts,
    /// The host of a URL, then its path.
    Host,
    Path,
}

/// The tokens of a text, each with its type and its offset.
pub struct Tokens<'t> {
    text: &'t str,
    at: usize,
    mode: Mode,
    /// Within `<script>` or `<style>`, whose text is blank.
    is_hidden: bool,
    /// Searches that have failed up to these offsets. Repeating them from each token would take quadratic time.
    no_host_before: usize,
    no_file_before: usize,
    no_comment_before: usize,
}

impl<'t> Iterator for Tokens<'t> {
    type Item = (Kind, usize, &'t str);

    fn next(&mut self) -> Option<Self::Item> {
        let start = self.at;
        let first = self.character(start)?;
        fiber::charge(50);
        let (kind, end) = match std::mem::replace(&mut self.mode, Mode::Plain) {
            Mode::Host => {
                self.mode = Mode::Path;
                (Kind::Host, self.run(start, |next| next != '/'))
            }
            Mode::Path => (Kind::UrlPath, self.run(start, is_in_url)),
            Mode::Parts if let Some(part) = self.part(start, first) => {
                self.mode = Mode::Parts;
                part
            }
            Mode::Parts | Mode::Plain => self.token(start, first),
        };
        match kind {
            Kind::Url => self.mode = Mode::Host,
            _ if kind.has_parts() => self.mode = Mode::Parts,
            _ => self.at = end,
        }
        Some((kind, start, &self.text[start..end]))
    }
}

/// The tokens of a text that the iterator owns, so that it can outlive the call that made it.
pub fn owned_tokens(text: Arc<str>) -> impl Iterator<Item = (Kind, Arc<str>)> {
    let mut state: Tokens<'static> = Tokens::new("");
    std::iter::from_fn(move || {
        let mut tokens = state.with_text(&text);
        let next = tokens.next().map(|(kind, _, token)| (kind, Arc::from(token)));
        state = tokens.with_text("");
        next
    })
}

impl<'t> Tokens<'t> {
    pub fn new(text: &'t str) -> Tokens<'t> {
        Tokens {
            text,
            at: 0,
            mode: Mode::Plain,
            is_hidden: false,
            no_host_before: 0,
            no_file_before: 0,
            no_comment_before: 0,
        }
    }

    fn with_text<'u>(&self, text: &'u str) -> Tokens<'u> {
        let Tokens { text: _, at, mode, is_hidden, no_host_before, no_file_before, no_comment_before } = *self;
        Tokens { text, at, mode, is_hidden, no_host_before, no_file_before, no_comment_before }
    }

    /// Zero at the end of the text.
    fn byte(&self, at: usize) -> u8 {
        self.text.as_bytes().get(at).copied().unwrap_or(0)
    }

    fn character(&self, at: usize) -> Option<char> {
        self.text.get(at..)?.chars().next()
    }

    /// The end of the characters from `at` on that pass a test.
    fn run(&self, mut at: usize, passes: impl Fn(char) -> bool) -> usize {
        for next in self.text[at..].chars().take_while(|next| passes(*next)) {
            fiber::charge(3);
            at += next.len_utf8();
        }
        at
    }

    /// The end of one or more digits.
    fn digits(&self, at: usize) -> Option<usize> {
        self.byte(at).is_ascii_digit().then(|| self.run(at, |next| next.is_ascii_digit()))
    }

    fn after(&self, at: usize, byte: u8) -> Option<usize> {
        (self.byte(at) == byte).then_some(at + 1)
    }

    fn token(&mut self, start: usize, first: char) -> Found {
        let found = match first {
            '<' => self.tag(start).map(|end| (Kind::Tag, end)),
            _ if self.is_hidden => None,
            '-' | '+' => self.signed_number(start + 1),
            '&' => self.entity(start + 1).map(|end| (Kind::Entity, end)),
            '~' | '/' => self.file(start),
            '.' if matches!(self.byte(start + 1), b'.' | b'/') => self.file(start),
            _ => self.word_or_number(start, 0),
        };
        found.unwrap_or_else(|| {
            let is_blank = |next| self.is_hidden || !matches!(next, '-' | '+' | '&' | '/') && !is_alphanumeric(next);
            (Kind::Blank, self.run(start + first.len_utf8(), |next| next != '<' && is_blank(next)))
        })
    }

    /// `depth` counts the `@` before it in an address.
    fn word_or_number(&mut self, start: usize, depth: u8) -> Option<Found> {
        let first = self.character(start).filter(|first| is_alphanumeric(*first))?;
        let found = match first {
            '0'..='9' => self.after_digits(self.digits(start)?, depth),
            _ if first.is_ascii() => self.after_letters(self.run(start, |next| next.is_ascii_alphabetic()), depth),
            _ => None,
        };
        if found.is_some() {
            return found;
        }
        let (class, end) = self.word(start);
        if self.digits(start) == Some(end) {
            return Some((Kind::Unsigned, end));
        }
        let longer = match (class, self.byte(end)) {
            (Class::Digits, b'@') => self.address(end + 1, depth),
            (Class::Digits, b'/') => self.file(end),
            (Class::Digits, b'.') if starts_file_name(self.byte(end + 1)) => self.file(end + 1),
            _ => self.compound(class, end),
        };
        longer.or(Some(([Kind::AsciiWord, Kind::Word, Kind::NumberWord][class as usize], end)))
    }

    /// Letters, digits and marks.
    fn word(&self, start: usize) -> (Class, usize) {
        let end = self.run(start, |next| is_alphanumeric(next) || is_mark(next));
        let class = match &self.text[start..end] {
            word if word.bytes().any(|byte| byte.is_ascii_digit()) => Class::Digits,
            word if word.is_ascii() => Class::Ascii,
            _ => Class::Letters,
        };
        (class, end)
    }

    /// What ASCII letters that end at `at` are the start of, other than a word.
    fn after_letters(&mut self, at: usize, depth: u8) -> Option<Found> {
        match self.byte(at) {
            b'.' => self.host(at, depth).or_else(|| starts_file_name(self.byte(at + 1)).then(|| self.file(at + 1))?),
            b'-' | b'_' | b'@' | b'0'..=b'9' => self.host(at, depth),
            b':' => self.text[at..].starts_with("://").then_some((Kind::Protocol, at + 3)),
            b'/' => self.file(at),
            _ => None,
        }
    }

    /// The same for digits.
    fn after_digits(&mut self, at: usize, depth: u8) -> Option<Found> {
        match self.byte(at) {
            b'.' => self.host(at, depth).or_else(|| self.fraction(at)),
            b'/' => self.file(at),
            _ => self.exponent(at).or_else(|| self.host(at, depth)),
        }
    }

    fn exponent(&self, at: usize) -> Option<Found> {
        let after = matches!(self.byte(at), b'e' | b'E').then_some(at + 1)?;
        Some((Kind::Scientific, self.digits(after + usize::from(matches!(self.byte(after), b'+' | b'-')))?))
    }

    /// The rest of a number or version, from its first point.
    fn fraction(&self, at: usize) -> Option<Found> {
        let group = |at: &usize| self.digits(self.after(*at, b'.')?);
        let end = group(&at)?;
        let version = std::iter::successors(group(&end), group).last().map(|end| (Kind::Version, end));
        version.or_else(|| self.exponent(end)).or(Some((Kind::Decimal, end)))
    }

    fn signed_number(&self, at: usize) -> Option<Found> {
        let end = self.digits(at)?;
        match self.fraction(end).or_else(|| self.exponent(end)) {
            // A version has no sign.
            Some((Kind::Version, _)) => Some((Kind::Blank, at)),
            found => found.or(Some((Kind::Signed, end))),
        }
    }

    /// A host name, URL or address whose first label reaches at least to `at`. A name ends with a label of two or more letters.
    fn host(&mut self, mut at: usize, depth: u8) -> Option<Found> {
        if at < self.no_host_before {
            return None;
        }
        let mut longest = None;
        loop {
            at = self.run(at, |next| next.is_ascii_alphanumeric());
            match self.byte(at) {
                b'@' if let Some(address) = self.address(at + 1, depth) => return Some(address),
                b'-' | b'_' if self.byte(at + 1).is_ascii_alphanumeric() => at += 1,
                b'.' if self.byte(at + 1).is_ascii_alphanumeric() => {
                    let end = self.run(at + 1, |next| next.is_ascii_alphabetic());
                    if end > at + 2 && !self.byte(end).is_ascii_digit() {
                        longest = Some(end);
                    }
                    at = end;
                }
                _ => break,
            }
        }
        let Some(end) = longest else {
            self.no_host_before = if depth == 0 { at } else { self.no_host_before };
            return None;
        };
        let end = self.after(end, b':').and_then(|port| self.digits(port)).unwrap_or(end);
        let has_path = depth == 0 && self.byte(end) == b'/' && is_in_url(self.byte(end + 1).into());
        Some(if has_path { (Kind::Url, self.run(end, is_in_url)) } else { (Kind::Host, end) })
    }

    /// An e-mail address, from behind its `@`.
    fn address(&mut self, at: usize, depth: u8) -> Option<Found> {
        let (kind, end) = (depth < ADDRESS_DEPTH_MAX).then(|| self.word_or_number(at, depth + 1))??;
        (kind == Kind::Host).then_some((Kind::Email, end))
    }

    /// The longest path from `at`, where a name, a `/`, a `~` or a `.` stands.
    fn file(&mut self, mut at: usize) -> Option<Found> {
        if at < self.no_file_before {
            return None;
        }
        let mut longest = None;
        loop {
            fiber::charge(10);
            // These may stand before a name or a slash.
            match (self.byte(at), self.byte(at + 1)) {
                (b'.', b'.') => {
                    at += 2;
                    if self.character(at).is_some_and(|next| next != '/' && !is_space(next)) {
                        break;
                    }
                    longest = Some(at);
                }
                (b'.' | b'~', _) => at += 1,
                _ => {}
            }
            while starts_file_name(self.byte(at)) {
                at = self.run(at, |next| next.is_ascii_alphanumeric() || matches!(next, '_' | '-'));
                longest = Some(at);
                at += usize::from(self.byte(at) == b'.' && starts_file_name(self.byte(at + 1)));
            }
            if self.byte(at) != b'/' || self.byte(at + 1) == b'/' {
                break;
            }
            at += 1;
        }
        if longest.is_none() {
            self.no_file_before = at;
        }
        longest.map(|end| (Kind::File, end))
    }

    /// A part of a hyphenated word, which is no plain number.
    fn word_part(&self, at: usize) -> Option<(Class, usize)> {
        self.character(at).filter(|first| is_alphanumeric(*first))?;
        Some(self.word(at)).filter(|(_, end)| self.digits(at) != Some(*end))
    }

    /// A hyphenated word whose first part ends at `at`.
    fn compound(&self, class: Class, at: usize) -> Option<Found> {
        let longer = |(class, at): &(Class, usize)| {
            self.word_part(self.after(*at, b'-')?).map(|(more, end)| (more.max(*class), end))
        };
        let (class, end) = std::iter::successors(longer(&(class, at)), longer).last()?;
        Some(([Kind::AsciiCompound, Kind::Compound, Kind::NumberCompound][class as usize], end))
    }

    fn part(&self, start: usize, first: char) -> Option<Found> {
        if first == '-' {
            let next = self.character(start + 1)?;
            return (is_alphanumeric(next) || is_mark(next)).then_some((Kind::Blank, start + 1));
        }
        let (class, end) = self.word_part(start)?;
        Some(([Kind::AsciiPart, Kind::Part, Kind::NumberPart][class as usize], end))
    }

    /// A character reference, from behind its `&`.
    fn entity(&self, at: usize) -> Option<usize> {
        let end = match (self.byte(at), self.byte(at + 1)) {
            (b'#', b'x' | b'X') => {
                Some(self.run(at + 2, |next| next.is_ascii_hexdigit())).filter(|end| *end > at + 2)?
            }
            (b'#', _) => self.digits(at + 1)?,
            (b'a'..=b'z' | b'A'..=b'Z' | b':' | b'_', _) => self.run(at, is_name),
            _ => return None,
        };
        self.after(end, b';')
    }

    /// A tag, a declaration or a comment.
    fn tag(&mut self, start: usize) -> Option<usize> {
        let name = match (self.byte(start + 1), self.byte(start + 2)) {
            (b'!', b'-') => return self.comment(self.after(start + 3, b'-')?),
            (b'!', b'd' | b'D') | (b'?', b'x') => return self.attributes(start + 3),
            (b'/', next) if next.is_ascii_alphabetic() => start + 2,
            (b'a'..=b'z' | b'A'..=b'Z' | b':' | b'_', _) => start + 1,
            _ => return None,
        };
        let end = self.run(name, is_name);
        match self.character(end)? {
            '/' => self.after(end + 1, b'>'),
            next if next == '>' || is_space(next) => {
                if ["script", "style"].iter().any(|hidden| hidden.eq_ignore_ascii_case(&self.text[name..end])) {
                    self.is_hidden = name == start + 1;
                }
                self.attributes(end)
            }
            _ => None,
        }
    }

    fn comment(&mut self, at: usize) -> Option<usize> {
        if at < self.no_comment_before {
            return None;
        }
        let length = self.text[at..].find("-->");
        fiber::charge(length.unwrap_or(self.text.len() - at));
        if length.is_none() {
            self.no_comment_before = self.text.len();
        }
        Some(at + length? + 3)
    }

    /// The rest of a tag, with its `>`.
    fn attributes(&self, at: usize) -> Option<usize> {
        let (mut characters, mut quote) = (self.text[at..].char_indices(), None);
        loop {
            fiber::charge(5);
            let (offset, next) = characters.next()?;
            match next {
                '\\' if quote.is_some() => _ = characters.next(),
                _ if quote.is_some() => quote = quote.filter(|quote| *quote != next),
                '>' => return Some(at + offset + 1),
                '\'' | '"' => quote = Some(next),
                _ if next.is_ascii_alphanumeric() || is_space(next) || "=-_#/:.&?%~".contains(next) => {}
                _ => return None,
            }
        }
    }
}
