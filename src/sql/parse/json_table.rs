//! `JSON_TABLE`, as the tokens of a lateral subquery.
//!
//! The rows of a path are the elements of `JSON_QUERY(… WITH WRAPPER)`. A nested path is a left join to them, and each column is a
//! `JSON_VALUE`, `JSON_QUERY` or `JSON_EXISTS` of the element.

use super::{depth, errors, source::Source, tokens};
use crate::{
    base::{fiber, sqlstate::SqlState},
    error::{Error, Result},
};
use sqlparser::tokenizer::{Span, Token, TokenWithSpan};

type Tokens<'t> = &'t [TokenWithSpan];

/// PASSING is repeated for each path that has a variable, so it must be short.
const PASSING_TOKENS_MAX: usize = 100;
const LEVELS_MAX: usize = 32;

/// The index of the first of some words outside of brackets, or the length.
fn find(list: Tokens<'_>, words: &[&str]) -> usize {
    let mut depth = 0_usize;
    let is_wanted = |token: &TokenWithSpan| {
        fiber::charge(10);
        let text = tokens::text(token);
        let is_wanted = depth == 0 && words.contains(&text);
        match text {
            "(" | "[" => depth += 1,
            ")" | "]" => depth = depth.saturating_sub(1),
            _ => {}
        }
        is_wanted
    };
    list.iter().position(is_wanted).unwrap_or(list.len())
}

fn word(list: Tokens<'_>, index: usize) -> &str {
    list.get(index).map_or("", tokens::text)
}

fn has_words(list: Tokens<'_>, words: &[&str]) -> bool {
    list.iter().map(tokens::text).eq(words.iter().copied())
}

/// The index of `COLUMNS (`, since a column of that name may come before.
fn columns_clause(list: Tokens<'_>) -> Option<usize> {
    let mut start = 0;
    loop {
        let found = start + find(list.get(start..)?, &["columns"]);
        if word(list, found + 1) == "(" {
            return Some(found);
        }
        start = found + 1;
    }
}

/// The subquery for what stands in the parentheses of `JSON_TABLE`. `None` if that has no COLUMNS: it calls a user's function.
pub(super) fn subquery(source: &Source, inside: Tokens<'_>, span: Span) -> Result<Option<Vec<TokenWithSpan>>> {
    let Some(columns) = columns_clause(inside) else { return Ok(None) };
    let mut writer = Writer { source, span, passing: &[], fails: false, output: Vec::new() };
    let (document, rest) = inside[..columns].split_at(find(&inside[..columns], &[","]));
    let (path, passing) = rest.split_at(find(rest, &["passing"]));
    let (mut list, behaviour) = writer.column_list(&inside[columns..])?;
    if passing.len() > PASSING_TOKENS_MAX || passing.iter().any(|token| tokens::text(token) == "json_table") {
        let error = Error::new(SqlState::STATEMENT_TOO_COMPLEX, "the PASSING clause of JSON_TABLE is too complex");
        return Err(error.with_hint("Compute the values in a subquery."));
    }
    (writer.passing, writer.fails) = (passing, has_words(behaviour, &["error", "on", "error"]));
    let is_empty_on_error =
        has_words(behaviour, &["empty", "on", "error"]) || has_words(behaviour, &["empty", "array", "on", "error"]);
    if !(behaviour.is_empty() || writer.fails || is_empty_on_error) {
        return Err(writer.mistake(behaviour));
    }
    let mut paths = vec![path.get(1..).unwrap_or_default()];
    writer.words("lateral ( select");
    while let Some(nested) = writer.columns(list, paths.len())? {
        let columns = columns_clause(nested).ok_or_else(|| writer.mistake(nested))?;
        let (inner, rest) = writer.column_list(&nested[columns..])?;
        if !rest.is_empty() {
            return Err(writer.mistake(rest));
        }
        if paths.len() == LEVELS_MAX {
            return Err(depth::too_deep());
        }
        paths.push(&nested[1 + usize::from(word(nested, 1) == "path")..columns]);
        list = inner;
    }
    // The comma after the last column.
    writer.output.pop();
    for (path, level) in paths.into_iter().zip(1..) {
        writer.rows(document, path, level);
    }
    writer.words(")");
    Ok(Some(writer.output))
}

struct Writer<'t> {
    source: &'t Source,
    /// Of the tokens that are not the user's.
    span: Span,
    passing: Tokens<'t>,
    /// ERROR ON ERROR, for the paths of the rows.
    fails: bool,
    output: Vec<TokenWithSpan>,
}

impl<'t> Writer<'t> {
    fn mistake(&self, at: Tokens<'_>) -> Error {
        errors::at_location(self.source, at.first().map_or(self.span, |token| token.span).start)
    }

    fn words(&mut self, text: &str) {
        for word in text.split(' ') {
            let token = match word {
                "(" => Token::LParen,
                ")" => Token::RParen,
                "," => Token::Comma,
                _ => tokens::unquoted(word.to_owned()),
            };
            let mut span = self.span;
            // The deparser tells column references apart by where they start, and a position ignores the line.
            if word.starts_with("json_table_") {
                span.start.line += self.output.len() as u64;
            }
            self.output.push(tokens::at(token, span));
        }
    }

    /// What is in the parentheses of `COLUMNS (…)`, and what follows them.
    fn column_list(&self, clause: Tokens<'t>) -> Result<(Tokens<'t>, Tokens<'t>)> {
        let inside = &clause[2..];
        let (list, rest) = inside.split_at(find(inside, &[")"]));
        Ok((list, rest.get(1..).ok_or_else(|| self.mistake(clause))?))
    }

    fn path(&mut self, path: Tokens<'_>) {
        self.words(",");
        self.output.extend_from_slice(path);
        let has_one_dollar = |text: &str| text.matches('$').count() == 1 && text.starts_with("$.");
        if !matches!(path, [TokenWithSpan { token: Token::SingleQuotedString(text), .. }] if has_one_dollar(text)) {
            self.output.extend_from_slice(self.passing);
        }
    }

    /// The item of FROM that has the rows of a path.
    fn rows(&mut self, document: Tokens<'_>, path: Tokens<'_>, level: usize) {
        if level == 1 {
            self.words("from jsonb_array_elements ( json_query (");
            self.output.extend_from_slice(document);
        } else {
            self.words(&format!("left join lateral jsonb_array_elements ( json_query ( json_table_item_{}", level - 1));
        }
        // The name of a path has no use.
        self.path(match path {
            [path @ .., before, name] if tokens::text(before) == "as" && tokens::is_name(name) => path,
            _ => path,
        });
        self.words(if self.fails { "with wrapper error on error" } else { "with wrapper" });
        self.words(&format!(
            ") ) with ordinality as json_table_{level} ( json_table_item_{level} , json_table_row_{level} )"
        ));
        if level > 1 {
            self.words("on true");
        }
    }

    /// Writes the columns of a list, each with a comma, and gives its NESTED clause.
    fn columns(&mut self, mut list: Tokens<'t>, level: usize) -> Result<Option<Tokens<'t>>> {
        let mut nested = None;
        loop {
            let (column, rest) = list.split_at(find(list, &[","]));
            let has_path = column.get(1).is_some_and(|it| matches!(it.token, Token::SingleQuotedString(_)));
            if word(column, 0) != "nested" || !(has_path || word(column, 1) == "path") {
                self.column(column, level)?;
            } else if nested.replace(column).is_some() {
                let error = Error::unsupported("JSON_TABLE with several NESTED paths in one list");
                return Err(error.with_hint("Write a JSON_TABLE for each, and combine them with UNION ALL."));
            }
            let Some(rest) = rest.get(1..) else { return Ok(nested) };
            list = rest;
        }
    }

    fn column(&mut self, column: Tokens<'_>, level: usize) -> Result<()> {
        const AFTER_TYPE: [&str; 9] = ["empty", "exists", "format", "path", "keep", "omit", "default", "null", "error"];
        let [name @ TokenWithSpan { token: Token::Word(key), .. }, rest @ ..] = column else {
            return Err(self.mistake(column));
        };
        if has_words(rest, &["for", "ordinality"]) {
            self.words(&format!("cast ( json_table_row_{level} as integer ) as"));
        } else {
            let wrapper = Some(find(rest, &["with", "without"])).filter(|at| word(rest, at + 1) != "time");
            let end = find(rest, &AFTER_TYPE).min(wrapper.unwrap_or(usize::MAX));
            let (data_type, rest) = rest.split_at(end);
            let (is_test, has_format) =
                (word(rest, 0) == "exists", word(rest, 0) == "format" && word(rest, 1) == "json");
            let rest = &rest[usize::from(is_test) + 2 * usize::from(has_format)..];
            let default =
                [tokens::at(Token::SingleQuotedString(format!("$.{}", serde_json::json!(key.value))), name.span)];
            let (path, clauses) = match rest {
                [keyword, path, clauses @ ..] if tokens::text(keyword) == "path" => {
                    (std::slice::from_ref(path), clauses)
                }
                _ => (&default[..], rest),
            };
            let is_json = has_format
                || matches!(word(data_type, 0), "json" | "jsonb")
                || matches!(word(clauses, 0), "with" | "without" | "keep" | "omit");
            let function = if is_json { "json_query" } else { "json_value" };
            self.words(if is_test { "cast ( json_exists" } else { function });
            self.words(&format!("( json_table_item_{level}"));
            self.path(path);
            if is_test {
                self.output.extend_from_slice(clauses);
                self.words(") as");
                self.output.extend_from_slice(data_type);
            } else {
                self.words("returning");
                self.output.extend(data_type.iter().chain(clauses).cloned());
            }
            self.words(") as");
        }
        self.output.push(name.clone());
        self.words(",");
        Ok(())
    }
}
