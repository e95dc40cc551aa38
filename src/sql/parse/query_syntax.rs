//! Adapts the tokens of query clauses that `sqlparser` lacks.
//!
//! Each such clause becomes a marker, a quoted name that no client can write, in a place where `sqlparser` takes a name.

use super::{
    markers::{COLUMNS, COUNT_IN_LIMIT, CYCLE, DISTINCT_SETS, EXCLUDE, ROWS_FROM, SEARCH_BREADTH, SEARCH_DEPTH},
    tokens::{self, at, is_name, quoted, unquoted},
};
use crate::base::fiber;
use sqlparser::tokenizer::{Token, TokenWithSpan};
use std::ops::Range;

/// The work of looking at a token, in the units of [`fiber::charge`].
const TOKEN_UNITS: usize = 10;

/// An open parenthesis.
#[derive(Clone, Copy)]
struct Open {
    index: usize,
    kind: Kind,
}

#[derive(Clone, Copy, PartialEq, Eq)]
enum Kind {
    Plain,
    RowsFrom,
    /// Column definitions within ROWS FROM.
    Columns,
    GroupingSets,
    /// GROUPING SETS within another, which means the same as its items do there.
    NestedSets,
}

struct Adapter<'t> {
    tokens: &'t [TokenWithSpan],
    /// Replacements that do not overlap.
    edits: Vec<(Range<usize>, Vec<Token>)>,
    open: Vec<Open>,
    /// Where the parenthesis that closed last was opened.
    last_opened: usize,
}

/// The tokens with markers in place of the clauses that `sqlparser` lacks.
pub fn adapt(tokens: Vec<TokenWithSpan>) -> Vec<TokenWithSpan> {
    let mut adapter = Adapter { tokens: &tokens, edits: Vec::new(), open: Vec::new(), last_opened: 0 };
    let mut index = 0;
    while index < tokens.len() {
        fiber::charge(TOKEN_UNITS);
        index = adapter.step(index).max(index + 1);
    }
    let mut edits = adapter.edits;
    if edits.is_empty() {
        return tokens;
    }
    edits.sort_by_key(|(range, _)| (range.start, range.end));
    let (mut output, mut read) = (Vec::with_capacity(tokens.len()), 0);
    for (range, replacement) in edits {
        let span = tokens[range.start.min(tokens.len() - 1)].span;
        output.extend_from_slice(tokens.get(read..range.start).unwrap_or_default());
        output.extend(replacement.into_iter().map(|token| at(token, span)));
        read = read.max(range.end);
    }
    output.extend_from_slice(tokens.get(read..).unwrap_or_default());
    output
}

fn word(text: &str) -> Token {
    unquoted(text.to_owned())
}

fn marker(text: &str) -> Token {
    quoted(text.to_owned())
}

impl Adapter<'_> {
    fn text(&self, index: usize) -> &str {
        self.tokens.get(index).map_or("", tokens::text)
    }

    fn is_name(&self, index: usize) -> bool {
        self.tokens.get(index).is_some_and(is_name)
    }

    fn replace(&mut self, range: Range<usize>, tokens: impl IntoIterator<Item = Token>) {
        self.edits.push((range, tokens.into_iter().collect()));
    }

    fn inside(&self) -> Kind {
        self.open.last().map_or(Kind::Plain, |open| open.kind)
    }

    /// The index after one or more names with a separator between them.
    fn after_names(&self, mut index: usize, separator: &str) -> Option<usize> {
        while self.is_name(index) && self.text(index + 1) == separator {
            fiber::charge(TOKEN_UNITS);
            index += 2;
        }
        self.is_name(index).then_some(index + 1)
    }

    /// Handles a token. Gives the index of the next one to handle if it has handled several.
    fn step(&mut self, index: usize) -> usize {
        let handled = match (self.text(index.wrapping_sub(1)), self.text(index), self.text(index + 1)) {
            (_, "(", _) => self.opening(index, Kind::Plain),
            (_, ")", _) => self.closing(index),
            (_, ",", _) if self.inside() == Kind::Columns => self.column_definition(index + 1),
            (")" | "ordinality", "as", "(") => self.column_definitions(index),
            ("from" | "join" | "lateral" | "," | "(", "rows", "from") => self.rows_from(index),
            ("row" | "preceding" | "following", "exclude", _) => self.exclusion(index),
            ("group", "by", "distinct") => {
                self.replace(index + 1..index + 2, [marker(DISTINCT_SETS), Token::Comma]);
                None
            }
            (_, "grouping", "sets") if self.text(index + 2) == "(" => self.grouping_sets(index),
            (")", "search", "depth" | "breadth") => self.search(index),
            (")", "cycle", _) => self.cycle(index),
            _ => None,
        };
        handled.unwrap_or(0)
    }

    fn opening(&mut self, index: usize, kind: Kind) -> Option<usize> {
        self.open.push(Open { index, kind });
        // `sqlparser` takes none of its keywords for the name of the window that another one builds on.
        let is_window = self.text(index.wrapping_sub(1)) == "over";
        if is_window && self.names_window(index + 1) && !self.text(index + 1).is_empty() {
            self.replace(index + 1..index + 2, [marker(self.text(index + 1))]);
        }
        Some(index + 1)
    }

    fn names_window(&self, index: usize) -> bool {
        self.is_name(index) && !matches!(self.text(index), "partition" | "rows" | "range" | "groups")
    }

    fn closing(&mut self, index: usize) -> Option<usize> {
        let open = self.open.pop()?;
        self.last_opened = open.index;
        if open.kind == Kind::NestedSets {
            self.replace(index..index + 1, []);
        }
        let fetch = open.index.wrapping_sub(2);
        if self.text(fetch) == "fetch" && [index + 2, index + 3].map(|at| self.text(at)) == ["with", "ties"] {
            self.replace(fetch..fetch + 1, [word("limit")]);
            self.replace(fetch + 1..open.index, []);
            let count = Token::Placeholder(COUNT_IN_LIMIT.to_owned());
            self.replace(index + 1..index + 1, [word("fetch"), self.tokens[fetch + 1].token.clone(), count]);
        }
        None
    }

    fn grouping_sets(&mut self, index: usize) -> Option<usize> {
        let is_nested = matches!(self.inside(), Kind::GroupingSets | Kind::NestedSets);
        if is_nested {
            self.replace(index..index + 3, []);
        }
        self.opening(index + 2, if is_nested { Kind::NestedSets } else { Kind::GroupingSets })
    }

    /// `ROWS FROM (function(`, unlike a column named rows before a FROM clause.
    fn rows_from(&mut self, index: usize) -> Option<usize> {
        let after_name = self.after_names(index + 3, ".")?;
        if (self.text(index + 2), self.text(after_name)) != ("(", "(") || self.text(index + 3) == "values" {
            return None;
        }
        self.replace(index..index + 2, [marker(ROWS_FROM)]);
        self.opening(index + 2, Kind::RowsFrom)
    }

    /// `function(…) AS (name type, …)`. Without ROWS FROM, the function's name is the alias that `sqlparser` wants.
    fn column_definitions(&mut self, index: usize) -> Option<usize> {
        let is_statement = matches!(self.text(index + 2), "values" | "insert" | "update" | "delete" | "merge");
        if is_statement
            || !self.is_name(index + 2)
            || matches!(self.text(index + 3), "," | ")" | "") && !self.is_name(index + 3)
        {
            return None;
        }
        if self.inside() == Kind::RowsFrom {
            self.replace(index..index + 1, [Token::Comma, marker(COLUMNS)]);
            self.opening(index + 1, Kind::Columns);
            return self.column_definition(index + 2);
        }
        let name = match self.text(self.last_opened.wrapping_sub(1)) {
            "from" => self.after_names(self.last_opened + 1, ".")? - 1,
            _ => self.last_opened.checked_sub(1).filter(|&name| self.is_name(name))?,
        };
        self.replace(index + 1..index + 1, [self.tokens[name].token.clone()]);
        None
    }

    fn column_definition(&mut self, name: usize) -> Option<usize> {
        self.is_name(name).then(|| {
            self.replace(name + 1..name + 1, [Token::RArrow, word("null"), Token::DoubleColon]);
            name + 1
        })
    }

    fn exclusion(&mut self, index: usize) -> Option<usize> {
        let end = match (self.text(index + 1), self.text(index + 2)) {
            ("current", "row") | ("no", "others") => index + 3,
            ("group" | "ties", _) => index + 2,
            _ => return None,
        };
        let first = self.open.last().filter(|_| self.text(end) == ")")?.index + 1;
        let first = first + usize::from(self.names_window(first));
        let excluded = marker(&format!("{EXCLUDE}{}", self.text(index + 1)));
        match self.text(first) {
            "partition" => self.replace(first + 2..first + 2, [excluded, Token::Comma]),
            _ => self.replace(first..first, [word("partition"), word("by"), excluded]),
        }
        self.replace(index..end, []);
        Some(end)
    }

    /// `SEARCH order FIRST BY columns SET column`
    fn search(&mut self, index: usize) -> Option<usize> {
        let set = self.after_names(index + 4, ",")?;
        if [index + 2, index + 3, set].map(|at| self.text(at)) != ["first", "by", "set"] || !self.is_name(set + 1) {
            return None;
        }
        let name = if self.text(index + 1) == "depth" { SEARCH_DEPTH } else { SEARCH_BREADTH };
        self.clause(index..set + 2, name, (index + 4..set, &[set + 1]), vec![word("null")]);
        (self.text(set + 2) == "cycle").then(|| self.cycle(set + 2)).flatten().or(Some(set + 2))
    }

    /// `CYCLE columns SET column [TO value DEFAULT value] USING column`
    fn cycle(&mut self, index: usize) -> Option<usize> {
        /// Tokens of the two values, which are constants.
        const VALUE_TOKENS_MAX: usize = 32;
        let set = self.after_names(index + 1, ",").filter(|&set| self.text(set) == "set" && self.is_name(set + 1))?;
        let find = |word: &str| (set + 2..set + VALUE_TOKENS_MAX).find(|&at| self.text(at) == word);
        let using = find("using").filter(|&using| self.is_name(using + 1))?;
        let values = match find("default").filter(|&default| default < using && self.text(set + 2) == "to") {
            Some(default) => (set + 3..using)
                .map(|at| if at == default { Token::Comma } else { self.tokens[at].token.clone() })
                .collect(),
            None if using == set + 2 => vec![word("true"), Token::Comma, word("false")],
            None => return None,
        };
        self.clause(index..using + 2, CYCLE, (index + 1..set, &[set + 1, using + 1]), values);
        Some(using + 2)
    }

    /// Writes a clause of a WITH query as one more WITH query: `, name (listed, added) AS (VALUES (values))`.
    fn clause(
        &mut self,
        range: Range<usize>,
        name: &str,
        (listed, added): (Range<usize>, &[usize]),
        values: Vec<Token>,
    ) {
        let mut tokens = vec![Token::Comma, marker(name), Token::LParen];
        tokens.extend(listed.map(|at| self.tokens[at].token.clone()));
        tokens.extend(added.iter().flat_map(|&at| [Token::Comma, self.tokens[at].token.clone()]));
        tokens.extend([Token::RParen, word("as"), Token::LParen, word("values"), Token::LParen]);
        tokens.extend(values.into_iter().chain([Token::RParen, Token::RParen]));
        self.replace(range, tokens);
    }
}
