//! The simple statements.

use super::{Parser, syntax};
use crate::{
    error::{Error, Result},
    sql::syntax::program::{Action, Diagnostic, Raise, Rows, Sql, Target},
};

/// Items of GET STACKED DIAGNOSTICS, and the options of RAISE that set them.
const STACKED: [(&str, &str, Diagnostic); 10] = [
    ("returned_sqlstate", "errcode", Diagnostic::State),
    ("message_text", "message", Diagnostic::Message),
    ("pg_exception_detail", "detail", Diagnostic::Detail),
    ("pg_exception_hint", "hint", Diagnostic::Hint),
    ("pg_exception_context", "", Diagnostic::ErrorContext),
    ("column_name", "column", Diagnostic::Column),
    ("constraint_name", "constraint", Diagnostic::Constraint),
    ("pg_datatype_name", "datatype", Diagnostic::DataType),
    ("table_name", "table", Diagnostic::Table),
    ("schema_name", "schema", Diagnostic::Schema),
];

impl Parser<'_> {
    /// One statement, without its semicolon.
    pub(super) fn action(&mut self) -> Result<Action> {
        let label = self.label()?;
        match self.peek(0) {
            "declare" | "begin" => return self.block(label).map(Action::Block),
            "loop" | "while" | "for" | "foreach" => return self.repetition(label),
            _ if label.is_some() => return self.unexpected(),
            _ if matches!(self.peek(1), ":=" | "=" | "." | "[") && self.peek(0) != "select" => {
                return self.assignment();
            }
            _ => {}
        }
        let word = self.peek(0).to_owned();
        self.at += 1;
        match word.as_str() {
            "if" => self.conditional(),
            "case" => self.case(),
            "exit" => self.leave(false),
            "continue" => self.leave(true),
            "return" => self.return_statement(),
            "raise" => self.raise(),
            "assert" => {
                let condition = self.expression(&[","])?;
                Ok(Action::Assert { condition, message: self.accept(",").then(|| self.expression(&[])).transpose()? })
            }
            "perform" => self.expression(&[]).map(Action::Perform),
            "execute" => self.execute(),
            "call" => self.call(),
            "get" => self.diagnostics(),
            "open" => self.open(),
            "fetch" | "move" => self.fetch(word == "fetch"),
            "close" => Ok(Action::Close(self.cursor()?)),
            "null" => Ok(Action::Null),
            "commit" | "rollback" => {
                let has_clause = self.accept("and");
                let chains = has_clause && !self.accept("no");
                if has_clause {
                    self.require("chain")?;
                }
                Ok(Action::EndTransaction { commits: word == "commit", chains })
            }
            _ => {
                self.at -= 1;
                self.statement()
            }
        }
    }

    fn assignment(&mut self) -> Result<Action> {
        let (target, mut subscripts) = (self.target()?, Vec::new());
        while self.accept("[") {
            subscripts.push(self.expression(&["]", ":"])?);
            if !self.accept("]") || self.peek(0) == "." {
                return Err(Error::unsupported("assignment to a slice or to a field of an element")
                    .with_hint("Assign a whole element or the whole value."));
            }
        }
        if !self.accept(":=") {
            self.require("=")?;
        }
        Ok(Action::Assign { target, subscripts, value: self.expression(&[])? })
    }

    /// A SQL statement, which may have an INTO clause anywhere.
    fn statement(&mut self) -> Result<Action> {
        let (start, all) = (self.at, self.until(&[])?);
        let is_clause = |at: &usize| self.word_at(*at) == "into" && !matches!(self.word_at(at - 1), "insert" | "merge");
        let Some(clause) = (start + 1..all.end).find(is_clause) else {
            return Ok(Action::Run {
                rows: Rows::Static(self.sql("", &[all], "")?),
                into: Vec::new(),
                is_strict: false,
            });
        };
        self.at = clause + 1;
        let (is_strict, into) = (self.accept("strict"), self.list(Self::target)?);
        let pieces = [start..clause, self.at..all.end];
        self.at = all.end;
        Ok(Action::Run { rows: Rows::Static(self.sql("", &pieces, "")?), into, is_strict })
    }

    fn execute(&mut self) -> Result<Action> {
        let text = self.expression(&["into", "using"])?;
        let (mut using, mut into, mut is_strict) = (Vec::new(), Vec::new(), false);
        loop {
            if into.is_empty() && self.accept("into") {
                (is_strict, into) = (self.accept("strict"), self.list(Self::target)?);
            } else if using.is_empty() && self.accept("using") {
                using = self.list(|parser| parser.expression(&[",", "into"]))?;
            } else {
                return Ok(Action::Run { rows: Rows::Dynamic { text, using }, into, is_strict });
            }
        }
    }

    fn call(&mut self) -> Result<Action> {
        let (start, mut arguments) = (self.at - 1, Vec::new());
        self.dotted_name()?;
        self.require("(")?;
        if self.peek(0) != ")" {
            arguments = self.list(|parser| {
                let name = parser.argument_name()?;
                let first = parser.at;
                let target = parser.target().ok().filter(|_| matches!(parser.peek(0), "," | ")"));
                parser.at = first;
                parser.until(&[",", ")"]).map(|_| (name, target))
            })?;
        }
        self.require(")")?;
        let tokens = start..self.at;
        Ok(Action::Call { call: self.sql("", &[tokens], "")?, arguments })
    }

    fn argument_name(&mut self) -> Result<Option<String>> {
        if !matches!(self.peek(1), "=>" | ":=") {
            return Ok(None);
        }
        let name = self.name()?;
        self.at += 1;
        Ok(Some(name))
    }

    fn raise(&mut self) -> Result<Action> {
        if self.peek(0) == ";" {
            return Ok(Action::RaiseAgain);
        }
        let mut raise = Raise::default();
        if !self.accept("exception") {
            let severities = ["DEBUG", "LOG", "INFO", "NOTICE", "WARNING"];
            raise.severity = severities.into_iter().find(|name| name.eq_ignore_ascii_case(self.peek(0)));
            self.at += usize::from(raise.severity.is_some());
        }
        if let Some(format) = self.string()? {
            if self.accept(",") {
                raise.arguments = self.list(|parser| parser.expression(&[",", "using"]))?;
            }
            let pieces = pieces_of(&format);
            if pieces.len() != raise.arguments.len() + 1 {
                let amount = if pieces.len() > raise.arguments.len() { "few" } else { "many" };
                return Err(syntax(format!("too {amount} parameters specified for RAISE")));
            }
            raise.format = Some(pieces);
        } else if self.peek(0) != "using" {
            raise.condition = Some(self.condition()?);
        }
        if self.accept("using") {
            raise.options = self.list(Self::raise_option)?;
        }
        Ok(Action::Raise(Box::new(raise)))
    }

    fn raise_option(&mut self) -> Result<(Diagnostic, Sql)> {
        let name = self.name()?;
        let found = STACKED.iter().find(|(_, option, _)| *option == name);
        let (.., item) =
            found.ok_or_else(|| syntax(format!("unrecognized RAISE statement option at or near \"{name}\"")))?;
        if !self.accept(":=") {
            self.require("=")?;
        }
        Ok((*item, self.expression(&[","])?))
    }

    fn diagnostics(&mut self) -> Result<Action> {
        let is_stacked = !self.accept("current") && self.accept("stacked");
        self.require("diagnostics")?;
        let item = |parser: &mut Self| {
            let target = parser.target()?;
            if !parser.accept(":=") {
                parser.require("=")?;
            }
            let name = parser.name()?;
            let found = match name.as_str() {
                _ if is_stacked => STACKED.iter().find(|(item, ..)| *item == name).map(|(.., item)| *item),
                "row_count" => Some(Diagnostic::RowCount),
                "pg_context" => Some(Diagnostic::Context),
                "pg_routine_oid" => {
                    return Err(Error::unsupported("PG_ROUTINE_OID").with_hint("PG_CONTEXT names the routine."));
                }
                _ => None,
            };
            let area = if is_stacked { "STACKED" } else { "CURRENT" };
            let refusal =
                || syntax(format!("diagnostics item {} is not allowed in GET {area} DIAGNOSTICS", name.to_uppercase()));
            Ok((target, found.ok_or_else(refusal)?))
        };
        self.list(item).map(Action::Diagnostics)
    }

    fn cursor(&mut self) -> Result<usize> {
        let Target { slot, fields } = self.target()?;
        if fields.is_empty() { Ok(slot) } else { Err(syntax("cursor variable must be a simple variable")) }
    }

    fn open(&mut self) -> Result<Action> {
        let cursor = self.cursor()?;
        if self.variables[cursor].cursor.is_some() {
            return Ok(Action::Open { cursor, arguments: self.cursor_arguments(cursor)?, rows: None });
        }
        self.scroll_option();
        self.require("for")?;
        Ok(Action::Open { cursor, arguments: Vec::new(), rows: Some(self.rows(&[])?) })
    }

    /// The arguments of a bound cursor, in the order of its declaration.
    pub(super) fn cursor_arguments(&mut self, cursor: usize) -> Result<Vec<Sql>> {
        let mut given = Vec::new();
        if self.accept("(") {
            given = self.list(|parser| Ok((parser.argument_name()?, parser.expression(&[",", ")"])?)))?;
            self.require(")")?;
        }
        let variable = &self.variables[cursor];
        let slots = variable.cursor.as_ref().map_or(&[][..], |(_, slots)| slots);
        let mut placed = Vec::with_capacity(given.len());
        for (position, (name, value)) in given.into_iter().enumerate() {
            let named = |name: String| slots.iter().position(|slot| self.variables[*slot].name == name);
            placed.push((name.map_or(Some(position), named), value));
        }
        placed.sort_by_key(|(position, _)| *position);
        if !placed.iter().map(|(position, _)| *position).eq((0..slots.len()).map(Some)) {
            return Err(syntax(format!("the arguments do not match those of cursor \"{}\"", variable.name)));
        }
        Ok(placed.into_iter().map(|(_, value)| value).collect())
    }

    fn fetch(&mut self, has_targets: bool) -> Result<Action> {
        let _ = self.accept("next") || self.accept("forward");
        let _ = self.accept("from") || self.accept("in");
        if !matches!(self.peek(1), "into" | ";" | ".") {
            return Err(Error::unsupported("this direction of FETCH or MOVE in PL/pgSQL").with_hint("Use NEXT."));
        }
        let (cursor, mut into) = (self.cursor()?, Vec::new());
        if has_targets {
            self.require("into")?;
            into = self.list(Self::target)?;
        }
        Ok(Action::Fetch { cursor, into })
    }
}

/// The text between the placeholders of a RAISE format.
fn pieces_of(format: &str) -> Vec<String> {
    let (mut pieces, mut piece, mut letters) = (Vec::new(), String::new(), format.chars().peekable());
    while let Some(letter) = letters.next() {
        match letter != '%' || letters.next_if_eq(&'%').is_some() {
            true => piece.push(letter),
            false => pieces.push(std::mem::take(&mut piece)),
        }
    }
    pieces.push(piece);
    pieces
}
