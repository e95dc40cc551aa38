//! Conditionals, loops and RETURN.

use super::{CASE_OPERAND, Parser, syntax};
use crate::{
    base::sqlstate::SqlState,
    error::{Error, Result},
    sql::syntax::program::{Action, Declared, LoopKind, Rows, Target, Variable},
};

impl Parser<'_> {
    pub(super) fn conditional(&mut self) -> Result<Action> {
        let mut branches = Vec::new();
        while branches.is_empty() || self.accept("elsif") || self.accept("elseif") {
            let condition = self.expression(&["then"])?;
            self.require("then")?;
            branches.push((condition, self.steps(&["elsif", "elseif", "else", "end"])?));
        }
        let otherwise = Some(if self.accept("else") { self.steps(&["end"])? } else { Vec::new() });
        self.require("end")?;
        self.require("if").map(|()| Action::Choose { operand: None, branches, otherwise })
    }

    pub(super) fn case(&mut self) -> Result<Action> {
        let (outer, mut operand, mut branches) = (self.scope.len(), None, Vec::new());
        if self.peek(0) != "when" {
            let value = self.expression(&["when"])?;
            operand = Some((self.declare(&None, Variable { name: CASE_OPERAND.into(), ..Variable::default() }), value));
        }
        while branches.is_empty() || self.peek(0) == "when" {
            self.require("when")?;
            let tokens = [self.until(&["then"])?];
            let condition = match operand {
                Some(_) => self.sql(&format!("SELECT \"{CASE_OPERAND}\" IN ("), &tokens, ")")?,
                None => self.sql("SELECT ", &tokens, "")?,
            };
            self.require("then")?;
            branches.push((condition, self.steps(&["when", "else", "end"])?));
        }
        let otherwise = self.accept("else").then(|| self.steps(&["end"])).transpose()?;
        self.scope.truncate(outer);
        self.require("end")?;
        self.require("case").map(|()| Action::Choose { operand, branches, otherwise })
    }

    pub(super) fn repetition(&mut self, label: Option<String>) -> Result<Action> {
        let outer = self.scope.len();
        let kind = if self.accept("while") {
            LoopKind::While(self.expression(&["loop"])?)
        } else if self.accept("for") {
            self.for_head(&label)?
        } else if self.accept("foreach") {
            self.foreach_head()?
        } else {
            LoopKind::Always
        };
        self.require("loop")?;
        self.enclosing.push((label.clone(), true));
        let body = self.steps(&["end"])?;
        self.enclosing.pop();
        self.scope.truncate(outer);
        self.require("end")?;
        self.require("loop")?;
        self.end_label(&label)?;
        Ok(Action::Loop { label, kind: Box::new(kind), body })
    }

    fn for_head(&mut self, label: &Option<String>) -> Result<LoopKind> {
        let start = self.at;
        let name = self.name()?;
        if self.accept("in") {
            if let Some(cursor) = self.bound_cursor_here() {
                self.at += 1;
                let arguments = self.cursor_arguments(cursor)?;
                let slot = self.declare(label, Variable { name, declared: Declared::Implicit, ..Variable::default() });
                return Ok(LoopKind::Cursor { into: vec![Target { slot, fields: Vec::new() }], cursor, arguments });
            }
            let is_reverse = self.accept("reverse");
            let first = self.until(&["..", "loop"])?;
            if self.accept("..") {
                let (from, to) = (self.sql("SELECT ", &[first], "")?, self.expression(&["by", "loop"])?);
                let by = self.accept("by").then(|| self.expression(&["loop"])).transpose()?;
                let slot = self.declare(label, Variable { name, ..Variable::default() });
                return Ok(LoopKind::Range { slot, is_reverse, from, to, by });
            }
        }
        self.at = start;
        let into = self.list(Self::target)?;
        self.require("in")?;
        Ok(LoopKind::Query { into, rows: self.rows(&["loop"])? })
    }

    fn bound_cursor_here(&self) -> Option<usize> {
        let token = self.tokens.get(self.at).filter(|token| token.is_name())?;
        let slot = self.find(std::slice::from_ref(&token.value))?.slot;
        self.variables[slot].cursor.as_ref().map(|_| slot)
    }

    fn foreach_head(&mut self) -> Result<LoopKind> {
        let (into, mut slice) = (self.list(Self::target)?, 0);
        if self.accept("slice") {
            let Ok(dimensions) = self.peek(0).parse() else { return self.unexpected() };
            (slice, self.at) = (dimensions, self.at + 1);
        }
        self.require("in")?;
        self.require("array")?;
        Ok(LoopKind::Elements { into, slice, array: self.expression(&["loop"])? })
    }

    /// A query, or `EXECUTE text [USING values]`.
    pub(super) fn rows(&mut self, ends: &[&str]) -> Result<Rows> {
        if !self.accept("execute") {
            let query = self.until(ends)?;
            return self.sql("", &[query], "").map(Rows::Static);
        }
        let (text, mut using) = (self.expression(&[ends, &["using"]].concat())?, Vec::new());
        if self.accept("using") {
            using = self.list(|parser| parser.expression(&[ends, &[","]].concat()))?;
        }
        Ok(Rows::Dynamic { text, using })
    }

    pub(super) fn leave(&mut self, continues: bool) -> Result<Action> {
        let label = (!matches!(self.peek(0), ";" | "when")).then(|| self.name()).transpose()?;
        let left = self.enclosing.iter().rfind(|(own, is_loop)| if label.is_some() { *own == label } else { *is_loop });
        match (left, &label) {
            (None, Some(label)) => {
                let message = "attached to any block or loop enclosing this statement";
                return Err(syntax(format!("there is no label \"{label}\" {message}")));
            }
            (None, None) if continues => return Err(syntax("CONTINUE cannot be used outside a loop")),
            (None, None) => return Err(syntax("EXIT cannot be used outside a loop, unless it has a label")),
            (Some((_, false)), Some(label)) if continues => {
                return Err(syntax(format!("block label \"{label}\" cannot be used in CONTINUE")));
            }
            _ => {}
        }
        let condition = self.accept("when").then(|| self.expression(&[])).transpose()?;
        Ok(Action::Leave { continues, label, condition })
    }

    pub(super) fn return_statement(&mut self) -> Result<Action> {
        let header = self.header;
        let mismatch = |message: &str| Err(Error::new(SqlState::DATATYPE_MISMATCH, message));
        if matches!(self.peek(0), "next" | "query") && !header.returns_set {
            return mismatch(&format!("cannot use RETURN {} in a non-SETOF function", self.peek(0).to_uppercase()));
        }
        if self.accept("query") {
            return self.rows(&[]).map(Action::ReturnQuery);
        }
        let (is_next, has_value) = (self.accept("next"), self.peek(0) != ";");
        match (is_next, has_value) {
            (true, true) if header.has_outputs => {
                mismatch("RETURN NEXT cannot have a parameter in function with OUT parameters")
            }
            (true, false) if header.has_outputs => Ok(Action::ReturnNext(None)),
            (true, _) => self.expression(&[]).map(Some).map(Action::ReturnNext),
            (false, _) if header.returns_value => self.expression(&[]).map(Some).map(Action::Return),
            (false, false) => Ok(Action::Return(None)),
            _ if header.returns_set => mismatch("RETURN cannot have a parameter in function returning set"),
            _ if header.has_outputs => mismatch("RETURN cannot have a parameter in function with OUT parameters"),
            _ => mismatch("RETURN cannot have a parameter in function returning void"),
        }
    }
}
