//! Reads the text of vectors and queries, and the searches that people type.

use super::{
    Position, Query, Term, VectorBuilder,
    query::{NODES_MAX, Operator, QueryBuilder, query_too_large},
    vector::weight_of,
};
use crate::{
    base::{fiber, sqlstate::SqlState, text::shorten},
    error::{Error, Result},
};

/// Adds the operand that a word of a query stands for.
pub type AddTerm<'f> = &'f mut dyn FnMut(&mut QueryBuilder<'static>, Term<'static>) -> Result<()>;

fn is_space(character: char) -> bool {
    matches!(character, ' ' | '\t'..='\r')
}

fn is_operator(character: char) -> bool {
    matches!(character, '!' | '&' | '|' | '(' | ')' | '<')
}

/// The unread part of a text.
struct Cursor<'t> {
    whole: &'t str,
    rest: &'t str,
    is_query: bool,
}

impl<'t> Cursor<'t> {
    fn error(&self) -> Error {
        let (name, hint) = match self.is_query {
            true => ("tsquery", "Join words with &, | or <->. For what a person has typed, use websearch_to_tsquery."),
            false => {
                ("tsvector", "Write words with optional positions, as in 'fat':2A,4. For a document, use to_tsvector.")
            }
        };
        Error::new(SqlState::SYNTAX_ERROR, format!("syntax error in {name}: \"{}\"", shorten(self.whole)))
            .with_hint(hint)
    }

    fn peek(&self) -> Option<char> {
        self.rest.chars().next()
    }

    fn next_if(&mut self, is_wanted: impl FnOnce(char) -> bool) -> Option<char> {
        fiber::charge(5);
        let next = self.peek().filter(|next| is_wanted(*next))?;
        self.rest = &self.rest[next.len_utf8()..];
        Some(next)
    }

    fn accept(&mut self, wanted: char) -> bool {
        self.next_if(|next| next == wanted).is_some()
    }

    fn take_while(&mut self, is_wanted: impl Fn(char) -> bool) -> &'t str {
        let start = self.rest;
        while self.next_if(&is_wanted).is_some() {}
        &start[..start.len() - self.rest.len()]
    }

    /// Skips white space, and tells whether anything follows.
    fn has_more(&mut self) -> bool {
        self.take_while(is_space);
        !self.rest.is_empty()
    }

    fn number(&mut self) -> Option<u32> {
        let digits = self.take_while(|next| next.is_ascii_digit());
        (!digits.is_empty()).then(|| digits.parse().unwrap_or(u32::MAX))
    }

    /// A word, which may be quoted and have escapes.
    fn word(&mut self) -> Result<String> {
        let (mut word, is_quoted, is_query) = (String::new(), self.accept('\''), self.is_query);
        loop {
            let ends = |next| is_space(next) || next == ':' && !word.is_empty() || is_query && is_operator(next);
            match self.next_if(|next| is_quoted || !ends(next)) {
                Some('\\') => word.push(self.next_if(|_| true).ok_or_else(|| self.error())?),
                Some('\'') if is_quoted && !self.accept('\'') => break,
                Some(next) => word.push(next),
                None if is_quoted => return Err(self.error()),
                None => break,
            }
        }
        if word.is_empty() || word.contains('\0') { Err(self.error()) } else { Ok(word) }
    }

    fn position(&mut self) -> Result<Position> {
        let place = self.number().filter(|place| *place > 0).ok_or_else(|| self.error())?;
        let mut weight = 0;
        while let Some(next) = self.next_if(|next| next != ',' && !is_space(next)) {
            match weight_of(if next == '*' { 'A' } else { next }) {
                Some(written) if weight == 0 => weight = written,
                None if next.is_ascii_digit() => {}
                _ => return Err(self.error()),
            }
        }
        Ok(Position::new(place as usize, weight))
    }

    /// A word of a query with its `:*AB`.
    fn term(&mut self) -> Result<Term<'static>> {
        if self.peek() == Some(':') {
            return Err(self.error());
        }
        let text = self.word()?.into();
        let flags =
            if self.accept(':') { self.take_while(|next| next == '*' || weight_of(next).is_some()) } else { "" };
        let weights = flags.chars().filter_map(weight_of).fold(0, |all, weight| all | 1 << weight);
        Ok(Term { text, is_prefix: flags.contains('*'), weights })
    }

    fn operator(&mut self) -> Result<Operator> {
        match self.next_if(|_| true) {
            Some('&') => Ok(Operator::And),
            Some('|') => Ok(Operator::Or),
            Some('<') => {
                let distance = if self.accept('-') { Some(1) } else { self.number() };
                let operator = Operator::phrase(distance.ok_or_else(|| self.error())?.into())?;
                if self.accept('>') { Ok(operator) } else { Err(self.error()) }
            }
            _ => Err(self.error()),
        }
    }

    /// Takes the word `or`, unless it ends the text.
    fn accept_or(&mut self) -> bool {
        let Some((_, after)) = self.rest.split_at_checked(2).filter(|(word, _)| word.eq_ignore_ascii_case("or")) else {
            return false;
        };
        let mut following = after.chars();
        let ends_word = following
            .next()
            .is_some_and(|next| !crate::base::unicode::is_alphanumeric(next) && !matches!(next, '-' | '_'));
        let is_operator = ends_word && following.any(|next| !is_space(next));
        if is_operator {
            self.rest = after;
        }
        is_operator
    }
}

/// The bytes of the `tsvector` with this text.
pub fn vector(text: &str) -> Result<Vec<u8>> {
    let (mut cursor, mut builder) = (Cursor { whole: text, rest: text, is_query: false }, VectorBuilder::default());
    while cursor.has_more() {
        let word = cursor.word()?;
        builder.add(&word, None)?;
        let mut separator = ':';
        while cursor.accept(separator) {
            builder.add(&word, Some(cursor.position()?))?;
            separator = ',';
        }
    }
    builder.finish()
}

/// What waits for its right operand to end.
#[derive(Clone, Copy)]
enum Pending {
    Parenthesis,
    Not,
    Binary(Operator),
}

/// Turns infix order into postfix order, without recursion.
#[derive(Default)]
struct Infix {
    builder: QueryBuilder<'static>,
    pending: Vec<Pending>,
}

impl Infix {
    fn push(&mut self, next: Pending) -> Result<()> {
        if let Pending::Binary(operator) = next {
            self.reduce(operator.precedence())?;
        }
        self.pending.push(next);
        if self.pending.len() > NODES_MAX { Err(query_too_large()) } else { Ok(()) }
    }

    /// Applies the operators since the last parenthesis that bind at least so tightly.
    fn reduce(&mut self, precedence: u8) -> Result<()> {
        loop {
            match self.pending.last() {
                Some(Pending::Not) => self.builder.not()?,
                Some(Pending::Binary(it)) if it.precedence() >= precedence => self.builder.binary(*it)?,
                _ => return Ok(()),
            }
            self.pending.pop();
        }
    }
}

/// A query in the syntax of `tsquery`.
pub fn query(text: &str, add: AddTerm<'_>) -> Result<Query<'static>> {
    let (mut cursor, mut infix) = (Cursor { whole: text, rest: text, is_query: true }, Infix::default());
    if !cursor.has_more() {
        return Ok(Query::default());
    }
    loop {
        while let Some(next) = cursor.next_if(|next| matches!(next, '!' | '(')) {
            infix.push(if next == '!' { Pending::Not } else { Pending::Parenthesis })?;
            cursor.has_more();
        }
        add(&mut infix.builder, cursor.term()?)?;
        while cursor.has_more() && cursor.accept(')') {
            infix.reduce(0)?;
            infix.pending.pop().ok_or_else(|| cursor.error())?;
        }
        if !cursor.has_more() {
            infix.reduce(0)?;
            return if infix.pending.is_empty() { Ok(infix.builder.finish()) } else { Err(cursor.error()) };
        }
        infix.push(Pending::Binary(cursor.operator()?))?;
        cursor.has_more();
    }
}

/// A search of words, "quoted phrases", `or` and `-`. Any text is valid.
pub fn web_search(text: &str, add: AddTerm<'_>) -> Result<Query<'static>> {
    let (mut cursor, mut infix) = (Cursor { whole: text, rest: text, is_query: true }, Infix::default());
    let is_ignored = |next| is_space(next) || is_operator(next);
    loop {
        while let Some(next) = cursor.next_if(|next| next == '-' || is_ignored(next)) {
            if next == '-' {
                infix.push(Pending::Not)?;
            }
        }
        let start = cursor.rest;
        let words = if cursor.accept('"') {
            let phrase = cursor.take_while(|next| next != '"');
            cursor.accept('"');
            phrase
        } else {
            cursor.accept(':');
            cursor.take_while(|next| !is_ignored(next) && !matches!(next, '"' | ':'));
            &start[..start.len() - cursor.rest.len()]
        };
        add(&mut infix.builder, Term { text: words.to_owned().into(), ..Term::default() })?;
        cursor.take_while(is_ignored);
        if cursor.rest.is_empty() {
            infix.reduce(0)?;
            return Ok(infix.builder.finish());
        }
        infix.push(Pending::Binary(if cursor.accept_or() { Operator::Or } else { Operator::And }))?;
    }
}
