//! Adapts the tokens of INSERT, UPDATE, DELETE and MERGE to `sqlparser`, which lacks several of their clauses.
//!
//! Each such clause becomes a marker: a quoted name that no client can write. Where a marker stands for an expression, its
//! span is that of the expression, and the binder parses it from the text.

use super::{
    markers::{CURRENT_OF, EXPRESSION, OVERRIDING_SYSTEM, OVERRIDING_USER, PREDICATE},
    tokens::{self, at, is_name, quoted, unquoted},
};
use crate::base::fiber;
use sqlparser::tokenizer::{Span, Token, TokenWithSpan};
use std::ops::Range;

/// What is known inside one pair of parentheses.
#[derive(Clone, Copy, Default)]
struct Level {
    has_update: bool,
    /// A comma is followed by a target.
    lists_targets: bool,
}

struct Adapter<'t> {
    tokens: &'t [TokenWithSpan],
    /// Replacements that do not overlap.
    edits: Vec<(Range<usize>, Vec<TokenWithSpan>)>,
    level: Level,
    around: Vec<Level>,
    /// Where the column list of the latest INSERT would open.
    column_list: Option<usize>,
    is_merge: bool,
}

/// The tokens with markers in place of the clauses that `sqlparser` lacks.
pub fn adapt(tokens: Vec<TokenWithSpan>) -> Vec<TokenWithSpan> {
    let first = tokens.first().map_or("", tokens::text);
    if !matches!(first, "insert" | "update" | "delete" | "merge" | "with" | "explain" | "prepare" | "copy") {
        return tokens;
    }
    let mut adapter = Adapter {
        tokens: &tokens,
        edits: Vec::new(),
        level: Level::default(),
        around: Vec::new(),
        column_list: None,
        is_merge: false,
    };
    let mut index = 0;
    while index < tokens.len() {
        fiber::charge(10);
        index = adapter.step(index);
    }
    let mut edits = adapter.edits;
    if edits.is_empty() {
        return tokens;
    }
    edits.sort_by_key(|(range, _)| (range.start, range.end));
    let (mut output, mut input, mut read) = (Vec::with_capacity(tokens.len()), tokens.into_iter(), 0);
    for (range, replacement) in edits {
        output.extend(input.by_ref().take(range.start.saturating_sub(read)));
        input.by_ref().take(range.len()).for_each(drop);
        output.extend(replacement);
        read = range.end;
    }
    output.extend(input);
    output
}

impl Adapter<'_> {
    fn text(&self, index: usize) -> &str {
        self.tokens.get(index).map_or("", tokens::text)
    }

    fn before(&self, index: usize) -> &str {
        index.checked_sub(1).map_or("", |index| self.text(index))
    }

    fn is_name(&self, index: usize) -> bool {
        self.tokens.get(index).is_some_and(is_name)
    }

    fn span(&self, range: Range<usize>) -> Span {
        let ends = [range.start, range.end.saturating_sub(1)];
        Span::union_iter(ends.into_iter().filter_map(|index| self.tokens.get(index)).map(|token| token.span))
    }

    fn replace(&mut self, range: Range<usize>, span: Span, tokens: impl IntoIterator<Item = Token>) {
        self.edits.push((range, tokens.into_iter().map(|token| at(token, span)).collect()));
    }

    /// The index after a token, or after the closing bracket if the token opens one.
    fn skip(&self, mut index: usize) -> usize {
        let mut depth = 0_usize;
        while index < self.tokens.len() {
            fiber::charge(10);
            match self.text(index) {
                "(" | "[" => depth += 1,
                ")" | "]" => depth = depth.saturating_sub(1),
                _ => {}
            }
            index += 1;
            if depth == 0 {
                break;
            }
        }
        index
    }

    /// The first token from `index` on, outside of further brackets, that passes a test.
    fn find(&self, mut index: usize, test: impl Fn(usize) -> bool) -> Option<usize> {
        while index < self.tokens.len() && self.text(index) != ")" {
            if test(index) {
                return Some(index);
            }
            index = self.skip(index);
        }
        None
    }

    /// Handles a token and returns the index of the next one to handle.
    fn step(&mut self, index: usize) -> usize {
        let follows_separator = matches!(self.before(index), "set" | "," | "(");
        let is_target = self.level.lists_targets && follows_separator;
        if is_target && self.is_name(index) && matches!(self.text(index + 1), "[" | ".") {
            return self.target(index);
        }
        match (self.before(index), self.text(index), self.text(index + 1)) {
            (_, bracket @ ("(" | "["), next) => {
                let is_query = matches!(next, "select" | "with" | "table" | "(")
                    || (next == "values" && self.text(index + 2) == "(");
                let lists_targets = bracket == "(" && !is_query && (is_target || self.column_list == Some(index));
                self.around.push(std::mem::replace(&mut self.level, Level { has_update: false, lists_targets }));
            }
            (_, ")" | "]", _) => self.level = self.around.pop().unwrap_or_default(),
            (".", _, _) | ("as", "set" | "from" | "where" | "returning", _) => {}
            (_, "update", _) => self.level.has_update = true,
            (_, "set", _) if self.level.has_update => self.level.lists_targets = true,
            ("distinct", "from", _) => {}
            (_, "where", "current") if self.text(index + 2) == "of" => {
                self.level = Level::default();
                let span = self.span(index + 1..index + 3);
                self.replace(index + 1..index + 3, span, [quoted(CURRENT_OF.into()), Token::Period]);
            }
            (_, "from" | "where" | "returning", _) => self.level = Level::default(),
            (_, "insert", "into") | ("then", "insert", _) => self.insert(index),
            (_, "merge", "into") => self.merge(index),
            ("when" | "not", "matched", "then" | "and") if self.is_merge_clause(index) => {
                self.make_keyword(index, "matched");
            }
            ("not", "matched", "by")
                if self.is_merge_clause(index) && matches!(self.text(index + 2), "source" | "target") =>
            {
                self.make_keyword(index, "matched");
                self.make_keyword(index + 2, if self.text(index + 2) == "source" { "source" } else { "target" });
            }
            ("on", "conflict", "(") => return self.conflict(index + 1),
            _ => {}
        }
        index + 1
    }

    /// `column[1].field`
    fn target(&mut self, start: usize) -> usize {
        let mut end = start + 1;
        loop {
            end = match self.text(end) {
                "[" => self.skip(end),
                "." => (end + 2).min(self.tokens.len()),
                _ => break,
            };
        }
        self.replace(start..end, self.span(start..end), [quoted(EXPRESSION.into())]);
        end
    }

    /// `INSERT [INTO table [AS alias]] [(columns)] [OVERRIDING … VALUE]`, and MERGE's `INSERT DEFAULT VALUES`.
    fn insert(&mut self, start: usize) {
        let mut index = start + 1;
        if self.text(index) == "into" {
            index += 2;
            while matches!(self.text(index), "." | "as") {
                index += 2;
            }
        } else if (self.text(index), self.text(index + 1)) == ("default", "values") {
            let row = [unquoted("values".into()), Token::LParen, unquoted("default".into()), Token::RParen];
            return self.replace(index..index + 2, self.span(index..index + 2), row);
        }
        self.column_list = Some(index);
        let has_list = self.text(index) == "(";
        let clause = if has_list { self.skip(index) } else { index };
        let marker = match (self.text(clause), self.text(clause + 1), self.text(clause + 2)) {
            ("overriding", "system", "value") => OVERRIDING_SYSTEM,
            ("overriding", "user", "value") => OVERRIDING_USER,
            _ => return,
        };
        let (first, opening) = if has_list { (clause - 1, Token::Comma) } else { (clause, Token::LParen) };
        self.replace(first..clause + 3, self.span(clause..clause + 3), [opening, quoted(marker.into()), Token::RParen]);
    }

    /// The words of MERGE are keywords only there, so that they remain names everywhere else.
    fn make_keyword(&mut self, index: usize, word: &str) {
        self.replace(index..index + 1, self.span(index..index + 1), [Token::make_keyword(word)]);
    }

    fn is_merge_clause(&self, matched: usize) -> bool {
        self.is_merge && (self.before(matched) == "when" || self.before(matched - 1) == "when")
    }

    /// `sqlparser` takes a join as the source of MERGE only in parentheses.
    fn merge(&mut self, start: usize) {
        self.is_merge = true;
        self.make_keyword(start, "merge");
        if self.text(start + 2) == "only" {
            self.replace(start + 2..start + 3, Span::empty(), []);
        }
        let Some(using) = self.find(start, |index| self.text(index) == "using") else { return };
        let is_clause = |index: usize| {
            self.text(index) == "when"
                && matches!((self.text(index + 1), self.text(index + 2)), ("matched", _) | ("not", "matched"))
        };
        let (mut has_join, mut on, mut index) = (false, None, using);
        while let Some(found) = self.find(index, |at| is_clause(at) || matches!(self.text(at), "join" | "on")) {
            match self.text(found) {
                "join" => has_join = true,
                "on" => on = Some(found),
                _ => break,
            }
            index = found + 1;
        }
        if let Some(on) = on.filter(|_| has_join) {
            self.replace(using + 1..using + 1, self.span(using + 1..using + 2), [Token::LParen]);
            self.replace(on..on, self.span(on..on + 1), [Token::RParen]);
        }
    }

    /// `(key [COLLATE name] [operator class], …) [WHERE predicate] DO`
    fn conflict(&mut self, open: usize) -> usize {
        let close = self.skip(open) - 1;
        let mut start = open + 1;
        while start < close {
            let end = self.find(start, |index| self.text(index) == ",").unwrap_or(close).min(close);
            let mut name_end = start + usize::from(self.text(start) != "(");
            while self.text(name_end) == "." {
                name_end += 2;
            }
            let is_expression = self.text(name_end) == "(";
            let key_end = if is_expression { self.skip(name_end) } else { name_end }.min(end);
            // Collations and operator classes do not change which values are equal.
            let are_options = (key_end..end).all(|at| self.is_name(at) || matches!(self.text(at), "collate" | "."));
            if are_options && is_expression {
                self.replace(start..end, self.span(start..key_end), [quoted(EXPRESSION.into())]);
            } else if are_options && key_end < end {
                self.replace(key_end..end, Span::empty(), []);
            }
            start = end + 1;
        }
        let is_action = |index: usize| self.text(index) == "do" && self.before(index) != ".";
        let action = (self.text(close + 1) == "where").then(|| self.find(close + 2, is_action)).flatten();
        let Some(action) = action.filter(|action| *action > close + 2) else { return close + 1 };
        let last = [Token::Comma, quoted(PREDICATE.into()), Token::RParen];
        self.replace(close..action, self.span(close + 2..action), last);
        action
    }
}
