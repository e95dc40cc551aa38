//! The grammar of PL/pgSQL. It finds where each expression and SQL statement ends, checks its syntax, and notes which variables it
//! may name.

mod blocks;
mod control;
mod statements;

use super::{
    Script, errors,
    scan::{Kind, Lexeme, Quoting, Scanner},
    strings,
};
use crate::{
    base::{fiber, sqlstate::SqlState},
    error::{Error, Result},
    sql::{
        names,
        syntax::{
            program::{Program, Sql, Target, Variable},
            variables::{Conflict, VariableName, Variables},
        },
    },
};
use std::{collections::BTreeSet, ops::Range};

/// Statements within statements.
const NESTING_MAX: usize = 100;
/// The length of a body. All of its tokens are in memory at once.
const BODY_BYTES_MAX: usize = 8 << 20;

/// What a body must know of its function.
#[derive(Default)]
pub struct Header<'a> {
    pub name: &'a str,
    /// Names of its parameters; empty where there is none.
    pub parameters: Vec<&'a str>,
    /// RETURN takes a value.
    pub returns_value: bool,
    pub returns_set: bool,
    pub has_outputs: bool,
}

/// Parses a body.
pub fn parse(text: &str, header: &Header<'_>) -> Result<Program> {
    if text.len() > BODY_BYTES_MAX {
        return Err(Error::new(SqlState::PROGRAM_LIMIT_EXCEEDED, "the PL/pgSQL body is too long")
            .with_hint(format!("Split it into parts of at most {} MiB.", BODY_BYTES_MAX >> 20)));
    }
    let mut parser = Parser {
        text,
        header,
        tokens: tokens(text).map_err(Error::without_position)?,
        at: 0,
        variables: Vec::new(),
        scope: Vec::new(),
        shadowing: Vec::new(),
        enclosing: Vec::new(),
        conflict: Conflict::Error,
        statements: 0,
        depth: 0,
    };
    parser.program().map_err(|error| {
        let line = parser.line();
        error
            .without_position()
            .with_context(format!("compilation of PL/pgSQL function \"{}\" near line {line}", header.name))
    })
}

struct Token<'t> {
    lexeme: Lexeme<'t>,
    /// The text of a name after folding, or else as written.
    value: String,
    line: u32,
}

fn tokens(text: &str) -> Result<Vec<Token<'_>>> {
    let (mut scanner, mut tokens) = (Scanner::new(text, 0..text.len()), Vec::new());
    let (mut line, mut counted) = (1, 0);
    while let Some(lexeme) = scanner.next()? {
        line += text.get(counted..lexeme.start).unwrap_or_default().matches('\n').count() as u32;
        counted = lexeme.start;
        let value = match lexeme.kind {
            Kind::Word => names::cut(lexeme.text.to_ascii_lowercase()),
            Kind::QuotedName => names::cut(strings::name(lexeme.text)?),
            Kind::String(_) | Kind::DollarString(_) => String::new(),
            _ => lexeme.text.to_owned(),
        };
        tokens.push(Token { lexeme, value, line });
    }
    Ok(tokens)
}

impl Token<'_> {
    fn is_name(&self) -> bool {
        matches!(self.lexeme.kind, Kind::Word | Kind::QuotedName | Kind::Parameter)
    }
}

struct Parser<'t> {
    text: &'t str,
    header: &'t Header<'t>,
    tokens: Vec<Token<'t>>,
    at: usize,
    variables: Vec<Variable>,
    /// The names that are visible, innermost last, with their slots.
    scope: Vec<(VariableName, usize)>,
    shadowing: Vec<String>,
    /// The labels of the blocks and loops around, and whether each is a loop.
    enclosing: Vec<(Option<String>, bool)>,
    conflict: Conflict,
    statements: usize,
    depth: usize,
}

impl Parser<'_> {
    fn program(&mut self) -> Result<Program> {
        let (header, label) = (self.header, Some(self.header.name.to_owned()));
        for (slot, name) in header.parameters.iter().enumerate() {
            self.declare(&label, Variable { name: (*name).to_owned(), ..Variable::default() });
            self.scope.push((VariableName { label: None, name: format!("${}", slot + 1) }, slot));
        }
        let found = self.declare(&label, Variable { name: "found".into(), ..Variable::default() });
        while self.accept("#") {
            if matches!(self.peek(0), "print_strict_params" | "option") {
                return Err(Error::unsupported(format_args!("#{}", self.peek(0))).with_hint("Leave it out."));
            }
            self.require("variable_conflict")?;
            self.conflict = match self.peek(0) {
                "error" => Conflict::Error,
                "use_variable" => Conflict::UseVariable,
                "use_column" => Conflict::UseColumn,
                _ => return self.unexpected(),
            };
            self.at += 1;
        }
        let label = self.label()?;
        let block = self.block(label)?;
        self.accept(";");
        if self.at < self.tokens.len() {
            return self.unexpected();
        }
        let may_end_transaction =
            self.tokens.iter().any(|token| matches!(&*token.value, "commit" | "rollback" | "call"));
        let (variables, shadowing) = (std::mem::take(&mut self.variables), std::mem::take(&mut self.shadowing));
        Ok(Program { variables, found, block, may_end_transaction, shadowing })
    }

    /// The keyword or symbol that is so many tokens ahead; empty for any other token.
    fn peek(&self, ahead: usize) -> &str {
        self.word_at(self.at + ahead)
    }

    fn word_at(&self, at: usize) -> &str {
        self.tokens.get(at).filter(|token| token.lexeme.kind != Kind::QuotedName).map_or("", |token| &token.value)
    }

    fn line(&self) -> u32 {
        self.tokens.get(self.at).or(self.tokens.last()).map_or(1, |token| token.line)
    }

    fn accept(&mut self, word: &str) -> bool {
        let found = self.peek(0) == word;
        self.at += usize::from(found);
        found
    }

    fn require(&mut self, word: &str) -> Result<()> {
        if self.accept(word) { Ok(()) } else { self.unexpected() }
    }

    fn unexpected<T>(&self) -> Result<T> {
        Err(match self.tokens.get(self.at) {
            Some(token) => errors::near(self.text, token.lexeme.start..token.lexeme.end(), "syntax error"),
            None => syntax("syntax error at end of input"),
        })
    }

    fn name(&mut self) -> Result<String> {
        let Some(token) = self.tokens.get(self.at).filter(|token| token.is_name()) else { return self.unexpected() };
        self.at += 1;
        Ok(token.value.clone())
    }

    fn dotted_name(&mut self) -> Result<Vec<String>> {
        let mut parts = vec![self.name()?];
        while self.accept(".") {
            parts.push(self.name()?);
        }
        Ok(parts)
    }

    /// A string literal, if one is next.
    fn string(&mut self) -> Result<Option<String>> {
        let Some(Token { lexeme, .. }) = self.tokens.get(self.at) else { return Ok(None) };
        let value = match lexeme.kind {
            Kind::String(quoting @ (Quoting::Plain | Quoting::Escapes)) => strings::string(lexeme.text, quoting)?,
            Kind::DollarString(tag) => lexeme.text.get(tag..lexeme.text.len() - tag).unwrap_or_default().to_owned(),
            _ => return Ok(None),
        };
        self.at += 1;
        Ok(Some(value))
    }

    /// Adds a variable to the innermost scope.
    fn declare(&mut self, label: &Option<String>, variable: Variable) -> usize {
        let slot = self.variables.len();
        self.scope.push((VariableName { label: label.clone(), name: variable.name.clone() }, slot));
        self.variables.push(variable);
        slot
    }

    /// The variable or field that a name means.
    fn find(&self, names: &[String]) -> Option<Target> {
        fiber::charge(20 * self.scope.len());
        let near = self.scope.iter().filter(|(variable, _)| names.iter().take(2).any(|name| *name == variable.name));
        let (list, slots): (Vec<VariableName>, Vec<usize>) = near.cloned().unzip();
        let (number, parts) = Variables { list, ..Variables::default() }.find(names)?;
        Some(Target { slot: slots[number], fields: names[parts..].to_vec() })
    }

    /// A variable or field that can be assigned to.
    fn target(&mut self) -> Result<Target> {
        let names = self.dotted_name()?;
        let target =
            self.find(&names).ok_or_else(|| syntax(format!("\"{}\" is not a known variable", names.join("."))))?;
        match &self.variables[target.slot] {
            Variable { is_constant: true, name, .. } => {
                Err(Error::new(SqlState::ERROR_IN_ASSIGNMENT, format!("variable \"{name}\" is declared CONSTANT")))
            }
            _ => Ok(target),
        }
    }

    /// One or more items, separated by commas.
    fn list<T>(&mut self, mut item: impl FnMut(&mut Self) -> Result<T>) -> Result<Vec<T>> {
        let mut items = vec![item(self)?];
        while self.accept(",") {
            items.push(item(self)?);
        }
        Ok(items)
    }

    /// Skips to one of these words outside brackets and CASE, or to a semicolon, and gives the tokens before it.
    fn until(&mut self, ends: &[&str]) -> Result<Range<usize>> {
        let (start, mut depth) = (self.at, 0_usize);
        while self.at < self.tokens.len() {
            let is_field = self.at > start && matches!(self.word_at(self.at - 1), "." | "as");
            match self.peek(0) {
                ";" if depth == 0 => break,
                ";" => return Err(syntax("mismatched parentheses at or near \";\"")),
                word if is_field && word.starts_with(char::is_alphabetic) => {}
                word if depth == 0 && ends.contains(&word) => break,
                "(" | "[" | "case" => depth += 1,
                ")" | "]" | "end" => depth = depth.saturating_sub(1),
                _ => {}
            }
            self.at += 1;
        }
        if self.at == start || self.at == self.tokens.len() { self.unexpected() } else { Ok(start..self.at) }
    }

    fn text_of(&self, tokens: Range<usize>) -> &str {
        let tokens = self.tokens.get(tokens).unwrap_or_default();
        let bytes = tokens.first().zip(tokens.last()).map(|(first, last)| first.lexeme.start..last.lexeme.end());
        bytes.and_then(|bytes| self.text.get(bytes)).unwrap_or_default()
    }

    /// An expression that ends at one of these words.
    fn expression(&mut self, ends: &[&str]) -> Result<Sql> {
        let tokens = self.until(ends)?;
        self.sql("SELECT ", &[tokens], "")
    }

    /// The statement that consists of these tokens, between two pieces of text.
    fn sql(&mut self, before: &str, pieces: &[Range<usize>], after: &str) -> Result<Sql> {
        let mut text = before.to_owned();
        let mut words = BTreeSet::from([CASE_OPERAND]);
        for piece in pieces {
            text.push_str(&self.with_bracketed_rows(piece.clone()));
            text.push(' ');
            words.extend(self.tokens[piece.clone()].iter().filter(|token| token.is_name()).map(|token| &*token.value));
        }
        let text = text.trim_end().to_owned() + after;
        Script::new(&text)?;
        // `$n` is parameter n of the statement, so the function's come first.
        let numbered = if words.iter().any(|word| word.starts_with('$')) { self.header.parameters.len() } else { 0 };
        let unnamed = (0..numbered).map(|slot| (VariableName { label: None, name: String::new() }, slot));
        fiber::charge(50 * self.scope.len());
        let named = self.scope.iter().filter(|(variable, _)| words.contains(&*variable.name)).cloned();
        let (list, slots) = unnamed.chain(named).unzip();
        self.statements += 1;
        let variables = Variables { list, conflict: self.conflict, ..Variables::default() };
        Ok(Sql { number: self.statements - 1, text, slots, variables })
    }

    /// The text of tokens, with `(variable).*` for `variable.*`, which would be taken for a table's columns.
    fn with_bracketed_rows(&self, tokens: Range<usize>) -> String {
        let (mut text, mut rest) = (String::new(), tokens.start);
        for at in tokens.clone().filter(|at| self.word_at(at + 1) == "." && self.word_at(at + 2) == "*") {
            let before = if at > tokens.start { self.word_at(at - 1) } else { "" };
            let is_alias = |other: usize| self.word_at(other) == self.word_at(at) && self.is_alias(other);
            if before == "." || self.find(&[self.tokens[at].value.clone()]).is_none() || tokens.clone().any(is_alias) {
                continue;
            }
            // As the only argument of a function it is the whole row.
            let is_argument = before == "(" && self.word_at(at + 3) == ")" && self.is_function(at.saturating_sub(2));
            let star = if is_argument { "" } else { ".*" };
            text += &format!("{} ({}){star} ", self.text_of(rest..at), self.tokens[at].lexeme.text);
            rest = at + 3;
        }
        text + self.text_of(rest..tokens.end)
    }

    fn is_alias(&self, at: usize) -> bool {
        let before = self.word_at(at.saturating_sub(1));
        let is_after_name =
            self.tokens.get(at.wrapping_sub(1)).is_some_and(Token::is_name) && super::keywords::is_name(before);
        self.word_at(at + 1) != "." && (is_after_name || matches!(before, "from" | "join" | "as"))
    }

    fn is_function(&self, at: usize) -> bool {
        let word = self.word_at(at);
        self.tokens[at].is_name() && super::keywords::is_name(word) && !matches!(word, "row" | "values")
    }
}

/// The variable that holds the operand of a simple CASE.
const CASE_OPERAND: &str = "case operand";

fn syntax(message: impl Into<String>) -> Error {
    Error::new(SqlState::SYNTAX_ERROR, message)
}
