//! Statements and clauses of PostgreSQL that distdb lacks and the grammar does not know: they are refused by name, not as a mistake
//! in the text.

use super::{keywords, scan::Scanner, source::Source};
use crate::{base::sqlstate::SqlState, error::Error};
use std::{collections::VecDeque, ops::Range};

const NOT_NEEDED: &str = "Leave it out: what it takes care of is done without being asked.";
const NO_OBJECTS: &str = "There are no objects of this kind; leave the statement out.";
const NO_PREPARED: &str = "Transactions end within their session; use COMMIT or ROLLBACK.";
const LEAVE_OUT: &str = "Leave it out.";

/// What CREATE, ALTER and DROP work on, and what to do instead.
const OBJECTS: &[(&str, &str)] = &[
    ("event trigger|rule", "Use a view, or a trigger on a table."),
    ("tablespace", "Choose the folders with --data-dir and --wal-dir."),
    ("extension|aggregate|operator|cast|conversion|language", NO_OBJECTS),
    ("subscription|server|foreign table|foreign data wrapper|transform|access method", NO_OBJECTS),
    ("text search parser|text search template|large object", NO_OBJECTS),
];

/// Words between CREATE and the kind of object.
const MODIFIERS: &str = "or|replace|global|local|temp|temporary|unlogged|recursive|constraint|trusted|procedural";

/// How other statements begin.
const STATEMENTS: &[(&str, &str)] = &[
    ("cluster|checkpoint|load", NOT_NEEDED),
    ("import foreign schema|security label|create default conversion", NO_OBJECTS),
    ("alter text search dictionary", "Create another dictionary, and change the mappings to it."),
    ("alter collation", "Each index records the version of its collations, and REINDEX renews it."),
    ("alter database", "It takes RENAME TO, OWNER TO, SET and RESET."),
    ("prepare transaction|commit prepared|rollback prepared", NO_PREPARED),
];

/// Clauses, with the first word of the statements that have them (empty: any). They count only at the place of the error.
const CLAUSES: &[(&str, &str, &str)] = &[
    ("", "returning with", "Name the rows old and new."),
    ("alter", "on large objects", NO_OBJECTS),
    ("", "using index tablespace|no inherit", LEAVE_OUT),
    ("create", "tablespace|without oids|using heap", LEAVE_OUT),
    ("alter", "set tablespace|set access method|set without", LEAVE_OUT),
    ("alter", "cluster on|inherit|not of|attach partition|detach partition", LEAVE_OUT),
    ("alter", "all in tablespace", LEAVE_OUT),
];

/// Lexemes that are looked at from the start of a statement, and on each side of an error.
const WINDOW: usize = 5;

/// The better error, if the statement in these bytes has a syntax error because of a feature that distdb lacks.
pub fn instead_of(error: Error, source: &Source, bytes: Range<usize>) -> Error {
    if error.state() != SqlState::SYNTAX_ERROR {
        return error;
    }
    let text = source.text();
    let characters = error.position().map_or(0, |position| position.saturating_sub(1) as usize);
    let place = text.char_indices().nth(characters).map_or(text.len(), |(offset, _)| offset);
    let (mut first, mut around, mut after) = (Vec::new(), VecDeque::new(), 0);
    let mut scanner = Scanner::new(text, bytes);
    while let Ok(Some(lexeme)) = scanner.next()
        && (after < WINDOW || first.len() < 2 * WINDOW)
    {
        if first.len() < 2 * WINDOW {
            first.push(lexeme.text);
        }
        if lexeme.start < place && around.len() == WINDOW {
            around.pop_front();
        }
        if after < WINDOW {
            around.push_back(lexeme.text);
            after += usize::from(lexeme.start >= place);
        }
    }
    let is_write = phrase("insert|update", &first).is_some();
    let follows_name = |at: usize| around.get(at).is_some_and(|word| is_name(word));
    if is_write
        && around.get(around.len() - after) == Some(&"[")
        && (around.len() - after).checked_sub(1).is_some_and(follows_name)
    {
        return Error::unsupported("assignment to an element of an array").with_hint("Assign the whole array.");
    }
    let starts = around.len() - after + 1;
    match statement(&first).or_else(|| clause(first.first()?, around.make_contiguous(), starts)) {
        Some((name, hint)) => Error::unsupported(name.to_uppercase()).with_hint(hint),
        None => error,
    }
}

fn is_name(lexeme: &str) -> bool {
    lexeme.starts_with(|first: char| first.is_alphabetic() || first == '"' || first == '_')
        && keywords::is_name(&lexeme.to_ascii_lowercase())
}

/// The one of the phrases that the words begin with.
fn phrase(phrases: &'static str, words: &[&str]) -> Option<&'static str> {
    phrases.split('|').find(|phrase| {
        let mut words = words.iter();
        phrase.split(' ').all(|expected| words.next().is_some_and(|word| word.eq_ignore_ascii_case(expected)))
    })
}

fn statement(words: &[&str]) -> Option<(String, &'static str)> {
    let find = |table: &[(&'static str, &'static str)], words: &[&str]| {
        table.iter().find_map(|&(phrases, hint)| Some((phrase(phrases, words)?, hint)))
    };
    if let Some((name, hint)) = find(STATEMENTS, words) {
        return Some((name.to_owned(), hint));
    }
    let verb = phrase("create|alter|drop", words)?;
    let mut rest = words.get(1..)?;
    while phrase(MODIFIERS, rest).is_some() {
        rest = rest.get(1..)?;
    }
    find(OBJECTS, rest).map(|(object, hint)| (format!("{verb} {object}"), hint))
}

/// A clause that begins at one of the first `starts` words.
fn clause(first: &str, words: &[&str], starts: usize) -> Option<(String, &'static str)> {
    let mut clauses =
        CLAUSES.iter().filter(|(statement, ..)| statement.is_empty() || first.eq_ignore_ascii_case(statement));
    clauses.find_map(|&(_, phrases, hint)| {
        let name = (0..starts).find_map(|start| phrase(phrases, words.get(start..)?))?;
        Some((name.trim_start_matches(") ").replace('(', "(…)"), hint))
    })
}
