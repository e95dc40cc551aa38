//! Adapts tokens to `sqlparser`'s grammar of queries and DDL, where the dialect has no hook.
//!
//! Spellings that it lacks become ones that it has, words that it would take for another database's clause become plain names, and
//! mistakes that would leave no trace in the tree are refused.

use super::{depth, errors, json_table, keywords, source::Source, tokens};
use crate::{
    base::{fiber, limits::STATEMENT_DEPTH_MAX},
    error::{Error, Result},
};
use sqlparser::{
    keywords::Keyword,
    tokenizer::{Location, Span, Token, TokenWithSpan},
};
use std::collections::{BTreeSet, VecDeque};

/// The work of passing a token on, in the units of [`fiber::charge`].
const TOKEN_UNITS: usize = 30;

/// The joins inside one pair of parentheses.
#[derive(Default)]
struct Joins {
    count: usize,
    /// Those whose ON or USING has not come: the index of their right side, and `count` there.
    open: Vec<(usize, usize)>,
}

struct Rewriter<'s> {
    source: &'s Source,
    input: VecDeque<TokenWithSpan>,
    output: Vec<TokenWithSpan>,
    labels: BTreeSet<Location>,
    joins: Joins,
    joins_around: Vec<Joins>,
}

/// Gives the new tokens, and the places where a reserved word may stand for a name.
pub fn tokens(source: &Source, tokens: Vec<TokenWithSpan>) -> Result<(Vec<TokenWithSpan>, BTreeSet<Location>)> {
    if super::roles::is_access_statement(|at| tokens.get(at)) {
        return Ok((tokens, BTreeSet::new()));
    }
    let mut rewriter = Rewriter {
        source,
        output: Vec::with_capacity(tokens.len()),
        input: tokens.into(),
        labels: BTreeSet::new(),
        joins: Joins::default(),
        joins_around: Vec::new(),
    };
    while let Some(token) = rewriter.input.front() {
        fiber::charge(TOKEN_UNITS);
        if let Token::Word(word) = &token.token {
            source.note_word(&word.value);
        }
        match &token.token {
            Token::Word(word) if word.quote_style.is_none() => rewriter.word()?,
            _ => rewriter.punctuation()?,
        }
    }
    Ok((rewriter.output, rewriter.labels))
}

impl Rewriter<'_> {
    /// The text of a token that is still to come; 0 is the current one.
    fn ahead(&self, count: usize) -> &str {
        self.input.get(count).map_or("", tokens::text)
    }

    /// The text of a token that was passed on; 1 is the last. It is empty for a word that is known to be a name.
    fn behind(&self, count: usize) -> &str {
        match self.output.len().checked_sub(count).and_then(|index| self.output.get(index)) {
            Some(token) if !self.labels.contains(&token.span.start) => tokens::text(token),
            _ => "",
        }
    }

    fn first(&self) -> &str {
        self.output.first().map_or("", tokens::text)
    }

    fn span(&self, ahead: usize) -> Span {
        self.input.get(ahead).map_or(Span::empty(), |token| token.span)
    }

    fn pass(&mut self) {
        self.output.extend(self.input.pop_front());
    }

    fn skip(&mut self, count: usize) {
        self.input.drain(..count.min(self.input.len()));
    }

    fn refuse(&self, ahead: usize) -> Result<()> {
        Err(errors::at_location(self.source, self.span(ahead).start))
    }

    fn punctuation(&mut self) -> Result<()> {
        match self.ahead(0) {
            "(" if self.ahead(1) == "*" && self.ahead(2) == ")" && !self.follows_name() => return self.refuse(1),
            "(" if self.opens_source_of_insert() => {
                let close = self.closing(0);
                self.input.remove(close);
                self.skip(1);
                return Ok(());
            }
            "*" if self.behind(1) == "." && self.is_row_an_operand() => {
                self.bracket_row();
                return Ok(());
            }
            "(" | "[" => self.joins_around.push(std::mem::take(&mut self.joins)),
            ")" | "]" => self.joins = self.joins_around.pop().unwrap_or_default(),
            "," => self.joins.open.clear(),
            _ => {}
        }
        self.pass();
        Ok(())
    }

    /// `sqlparser` takes the parentheses of `INSERT INTO t (VALUES …)` for a list of columns.
    fn opens_source_of_insert(&self) -> bool {
        if self.behind(2) != "into"
            || !matches!((self.ahead(1), self.ahead(2)), ("values", "(") | ("with" | "table", _))
        {
            return false;
        }
        let close = self.closing(0);
        close + 1 == self.input.len() || matches!(self.ahead(close + 1), "on" | "returning")
    }

    fn is_row_an_operand(&self) -> bool {
        self.ahead(1) == "is" || self.input.get(1).is_some_and(|next| next.token == Token::DoubleColon)
    }

    /// Passes on the `*` of `t.*::text` or `t.* IS NULL`, with parentheses around the row. Without them `sqlparser` ends an item of
    /// the select list, or an argument, at the star.
    fn bracket_row(&mut self) {
        let is_word = |back: usize| {
            let token = self.output.len().checked_sub(back).map(|index| &self.output[index].token);
            matches!(token, Some(Token::Word(_)))
        };
        let parts = (1..=3).take_while(|part| self.behind(2 * part - 1) == "." && is_word(2 * part)).count();
        let (first, span) = (self.output.len() - 2 * parts, self.span(0));
        self.pass();
        if parts > 0 {
            self.output.insert(first, tokens::at(Token::LParen, self.output[first].span));
            self.output.push(tokens::at(Token::RParen, span));
        }
    }

    fn follows_name(&self) -> bool {
        self.output.last().is_some_and(tokens::is_name)
    }

    fn word(&mut self) -> Result<()> {
        if self.is_name_here() {
            self.pass_name();
            return Ok(());
        }
        let next_is_name = self.input.get(1).is_some_and(tokens::is_name);
        match (self.behind(1), self.ahead(0), self.ahead(1)) {
            (_, "table", _) if next_is_name && self.begins_query() => self.table(),
            (_, "table", "only") if self.begins_query() => self.table(),
            ("as", _, _) => self.pass(),
            ("select", "distinct", "from") => return self.refuse(1),
            ("limit", "all", "limit" | "fetch") => return self.refuse(1),
            // There is no inheritance.
            ("from" | "update" | "join" | "using" | "," | "on", "only", _) if next_is_name => self.skip(1),
            ("from" | "update" | "join" | "using" | ",", "only", "(") => self.only_in_parentheses(),
            // They differ only with grouping sets.
            ("by", "all" | "distinct", _) if self.behind(2) == "group" => self.skip(1),
            ("for", "no", "key") if self.ahead(2) == "update" => self.skip(2),
            ("for", "key", "share") => self.skip(1),
            (_, "for", "read") if self.ahead(2) == "only" => self.skip(3),
            (_, "national", "character" | "char") => self.skip(1),
            (_, "insert", next) if self.output.is_empty() && next != "into" => return self.refuse(1),
            (_, "fetch", _) if !self.output.is_empty() => return self.fetch(),
            ("from" | "join" | "lateral" | ",", "xmltable", "(") => return Err(Error::unsupported("XMLTABLE")),
            ("from" | "join" | "lateral" | "using" | "," | "(", "json_table", "(") => return self.json_table(),
            (_, "join", _) => return self.join(),
            (_, "on" | "using", _) => self.join_condition(),
            _ => self.pass(),
        }
        Ok(())
    }

    /// Whether the current word is a name here, though it may be a keyword elsewhere.
    fn is_name_here(&self) -> bool {
        match (self.behind(1), self.ahead(0), self.ahead(1)) {
            (".", _, _) | ("authorization", "current_user" | "current_role" | "session_user", _) => true,
            ("from", "current_schema" | "current_user" | "session_user" | "current_catalog", _) => true,
            ("from", "left" | "right", "(") => true,
            (_, word, ".") => keywords::is_name(word),
            (before, "global" | "local", _) => before != "create",
            (_, "partition", next) => !matches!(next, "by" | "of"),
            (_, "cube" | "rollup" | "unnest", next) => next != "(",
            (_, "filter", next) => next != "(" || self.ahead(2) != "where",
            ("drop", "index", _) => self.first() == "alter",
            ("lateral", "view", _) => true,
            _ => false,
        }
    }

    fn pass_name(&mut self) {
        if let Some(TokenWithSpan { token: Token::Word(word), span }) = self.input.front_mut() {
            if !keywords::is_name(&word.value) {
                self.labels.insert(span.start);
            }
            word.keyword = Keyword::NoKeyword;
        }
        self.pass();
    }

    fn begins_query(&self) -> bool {
        match self.behind(1) {
            _ if self.first() == "reindex" => false,
            "for" if (self.behind(4), self.behind(3)) == ("create", "publication") => false,
            "(" | ")" | "union" | "intersect" | "except" | "all" | "distinct" | "as" | "for" => true,
            "into" => false,
            _ if [2, 4].into_iter().any(|at| (self.behind(at + 1), self.behind(at)) == ("insert", "into")) => true,
            _ => self.output.is_empty() || matches!(self.first(), "explain" | "insert"),
        }
    }

    /// `TABLE t` is `SELECT * FROM t`.
    fn table(&mut self) {
        let span = self.span(0);
        self.skip(1);
        let select = [tokens::unquoted("select".to_owned()), Token::Mul, tokens::unquoted("from".to_owned())];
        self.output.extend(select.map(|token| tokens::at(token, span)));
    }

    fn json_table(&mut self) -> Result<()> {
        let (close, span) = (self.closing(1), self.span(0));
        let has_alias = self.ahead(close + 1) == "as" || self.input.get(close + 1).is_some_and(tokens::is_name);
        let inside: Vec<TokenWithSpan> = self.input.range(2..close).cloned().collect();
        let Some(subquery) = json_table::subquery(self.source, &inside, span)?.filter(|_| close < self.input.len())
        else {
            self.pass();
            return Ok(());
        };
        self.output.pop_if(|token| tokens::text(token) == "lateral");
        self.skip(close + 1);
        if !has_alias {
            self.input.push_front(tokens::at(tokens::unquoted("json_table".to_owned()), span));
        }
        subquery.into_iter().rev().for_each(|token| self.input.push_front(token));
        Ok(())
    }

    /// `ONLY (t)` is `t`.
    fn only_in_parentheses(&mut self) {
        let close = if self.ahead(3) == "." { 5 } else { 3 };
        if self.ahead(close) == ")" {
            self.input.remove(close);
            self.skip(2);
        } else {
            self.pass();
        }
    }

    /// How far ahead the parenthesis closes that opens so far ahead.
    fn closing(&self, opening: usize) -> usize {
        let mut depth = 0_usize;
        let closes = |token: &TokenWithSpan| {
            fiber::charge(TOKEN_UNITS);
            match token.token {
                Token::LParen => depth += 1,
                Token::RParen => depth = depth.saturating_sub(1),
                _ => {}
            }
            depth == 0
        };
        self.input.iter().skip(opening).position(closes).map_or(self.input.len(), |found| opening + found)
    }

    /// `sqlparser` takes every word after FETCH as optional, and only a literal as the count: another count becomes a LIMIT.
    fn fetch(&mut self) -> Result<()> {
        if !matches!(self.ahead(1), "first" | "next") {
            return self.refuse(1);
        }
        let is_signed = self.input.get(2).is_some_and(|token| matches!(token.token, Token::Plus | Token::Minus));
        let rows = match (self.ahead(2), self.ahead(3)) {
            ("row" | "rows", _) => 2,
            ("(", _) => self.closing(2) + 1,
            (_, "(") => self.closing(3) + 1,
            _ => 3 + usize::from(is_signed),
        };
        match (self.ahead(rows), self.ahead(rows + 1), self.ahead(rows + 2)) {
            ("row" | "rows", "only", _) if rows > 3 => {
                self.input.drain(rows..rows + 2);
                self.output.push(tokens::at(tokens::unquoted("limit".to_owned()), self.span(0)));
                self.skip(2);
            }
            ("row" | "rows", "only", _) | ("row" | "rows", "with", "ties") => self.pass(),
            ("row" | "rows", _, _) => return self.refuse(rows + 1),
            _ => return self.refuse(rows),
        }
        Ok(())
    }

    fn join(&mut self) -> Result<()> {
        let before = (1..=3).map(|count| self.behind(count));
        let mut kinds = before.skip_while(|word| matches!(*word, "outer" | "inner" | "left" | "right" | "full"));
        let has_condition = !matches!(kinds.next(), Some("cross" | "natural"));
        self.pass();
        self.joins.count += 1;
        if has_condition {
            self.joins.open.push((self.output.len(), self.joins.count));
        }
        if self.joins.open.len() > STATEMENT_DEPTH_MAX { Err(depth::too_deep()) } else { Ok(()) }
    }

    /// Puts the inner join of `a JOIN b JOIN c ON x ON y` in parentheses. `sqlparser` could nest it itself, but does not count that
    /// recursion.
    fn join_condition(&mut self) {
        if let Some((right_side, count)) = self.joins.open.pop()
            && count < self.joins.count
            && let Some(first) = self.output.get(right_side)
        {
            self.output.insert(right_side, tokens::at(Token::LParen, first.span));
            self.output.push(tokens::at(Token::RParen, self.span(0)));
        }
        self.pass();
    }
}
