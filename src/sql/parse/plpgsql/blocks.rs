//! Blocks: declarations, bodies and exception handlers.

use super::{NESTING_MAX, Parser, syntax};
use crate::{
    base::{fiber, sqlstate::SqlState},
    error::{Error, Result},
    sql::{
        names,
        syntax::{
            conditions,
            program::{Block, Declared, Handler, Step, Variable},
            variables::VariableName,
        },
    },
};

impl Parser<'_> {
    /// `<<label>>`, if it is next.
    pub(super) fn label(&mut self) -> Result<Option<String>> {
        if !self.accept("<<") {
            return Ok(None);
        }
        let label = self.name()?;
        self.require(">>").map(|()| Some(label))
    }

    /// The label that may follow END.
    pub(super) fn end_label(&mut self, label: &Option<String>) -> Result<()> {
        if self.at == self.tokens.len() || self.peek(0) == ";" {
            return Ok(());
        }
        match (self.name()?, label) {
            (end, Some(label)) if end == *label => Ok(()),
            (end, Some(label)) => Err(syntax(format!("end label \"{end}\" differs from block's label \"{label}\""))),
            (end, None) => Err(syntax(format!("end label \"{end}\" specified for unlabeled block"))),
        }
    }

    pub(super) fn block(&mut self, label: Option<String>) -> Result<Block> {
        let (outer, mut declared) = (self.scope.len(), Vec::new());
        if self.peek(0) == "declare" {
            while self.peek(0) != "begin" {
                if !self.accept("declare") {
                    declared.extend(self.declaration(&label, outer)?);
                }
            }
        }
        self.require("begin")?;
        self.enclosing.push((label.clone(), false));
        let body = self.steps(&["end", "exception"])?;
        let (mut handlers, error_slot) = (Vec::new(), self.variables.len());
        if self.accept("exception") {
            for name in ["sqlstate", "sqlerrm"] {
                self.declare(&label, Variable { name: name.into(), is_constant: true, ..Variable::default() });
            }
            while handlers.is_empty() || self.peek(0) == "when" {
                handlers.push(self.handler()?);
            }
        }
        self.require("end")?;
        self.end_label(&label)?;
        self.enclosing.pop();
        self.scope.truncate(outer);
        Ok(Block { label, declared, body, handlers, error_slot })
    }

    /// Statements up to one of these words.
    pub(super) fn steps(&mut self, ends: &[&str]) -> Result<Vec<Step>> {
        if self.depth == NESTING_MAX {
            return Err(Error::new(SqlState::STATEMENT_TOO_COMPLEX, "PL/pgSQL statements are nested too deeply")
                .with_hint("Move the inner ones into a function of their own."));
        }
        self.depth += 1;
        let mut steps = Vec::new();
        while !ends.contains(&self.peek(0)) {
            steps.push(Step { line: self.line(), action: fiber::recurse(|| self.action())? });
            self.require(";")?;
        }
        self.depth -= 1;
        Ok(steps)
    }

    fn handler(&mut self) -> Result<Handler> {
        self.require("when")?;
        let mut conditions = Vec::new();
        while conditions.is_empty() || self.accept("or") {
            conditions.push(if self.accept("others") { None } else { Some(self.condition()?.0) });
        }
        self.require("then")?;
        Ok(Handler { conditions, body: self.steps(&["when", "end"])? })
    }

    /// A condition's name or `SQLSTATE 'code'`, and how it was written.
    pub(super) fn condition(&mut self) -> Result<(SqlState, String)> {
        if !self.accept("sqlstate") {
            let name = self.name()?;
            return Ok((conditions::named(&name)?, name));
        }
        let Some(code) = self.string()? else { return self.unexpected() };
        Ok((conditions::coded(&code).ok_or_else(|| syntax("invalid SQLSTATE code"))?, code))
    }

    /// The slot of the variable; `None` for an alias. The block's own names begin at `outer` in the scope.
    fn declaration(&mut self, label: &Option<String>, outer: usize) -> Result<Option<usize>> {
        let name = self.name()?;
        if self.scope[outer..].iter().any(|(variable, _)| variable.name == name) {
            return Err(syntax(format!("duplicate declaration at or near \"{name}\"")));
        }
        if self.scope[..outer].iter().any(|(variable, _)| variable.name == name) {
            self.shadowing.push(name.clone());
        }
        if self.peek(0) == "alias" && self.peek(1) == "for" {
            self.at += 2;
            let names = self.dotted_name()?;
            let message = || format!("variable \"{}\" does not exist", names.join("."));
            let found = self.find(&names).filter(|target| target.fields.is_empty());
            let target = found.ok_or_else(|| Error::new(SqlState::UNDEFINED_OBJECT, message()))?;
            self.scope.push((VariableName { label: label.clone(), name }, target.slot));
            return self.require(";").map(|()| None);
        }
        let mut variable = Variable { name, ..Variable::default() };
        self.scroll_option();
        if self.accept("cursor") {
            self.bound_cursor(&mut variable)?;
        } else {
            self.typed_variable(&mut variable)?;
        }
        self.require(";")?;
        Ok(Some(self.declare(label, variable)))
    }

    /// Cursors go forward only, whatever is declared; other directions are refused where they are fetched.
    pub(super) fn scroll_option(&mut self) {
        self.at += usize::from(self.peek(0) == "no" && self.peek(1) == "scroll");
        self.accept("scroll");
    }

    fn typed_variable(&mut self, variable: &mut Variable) -> Result<()> {
        variable.is_constant = self.accept("constant");
        variable.declared = self.declared_type(&["not", "default", ":=", "=", "collate"])?;
        if self.accept("collate") {
            variable.collation = Some(crate::sql::syntax::name::QualifiedName::from_parts(self.dotted_name()?)?);
        }
        variable.is_not_null = self.accept("not");
        if variable.is_not_null {
            self.require("null")?;
        }
        if self.accept("default") || self.accept(":=") || self.accept("=") {
            variable.default = Some(self.expression(&[])?);
        } else if variable.is_not_null {
            let message =
                format!("variable \"{}\" must have a default value, since it's declared NOT NULL", variable.name);
            return Err(Error::new(SqlState::NULL_VALUE_NOT_ALLOWED, message));
        }
        Ok(())
    }

    fn bound_cursor(&mut self, variable: &mut Variable) -> Result<()> {
        let (outer, mut arguments) = (self.scope.len(), Vec::new());
        if self.accept("(") {
            arguments = self.list(|parser| {
                let (name, declared) = (parser.name()?, parser.declared_type(&[",", ")"])?);
                Ok(parser.declare(&Some(variable.name.clone()), Variable { name, declared, ..Variable::default() }))
            })?;
            self.require(")")?;
        }
        if !self.accept("is") {
            self.require("for")?;
        }
        let query = self.until(&[])?;
        variable.cursor = Some((self.sql("", &[query], "")?, arguments));
        variable.declared = Declared::Named("refcursor".into());
        self.scope.truncate(outer);
        Ok(())
    }

    fn declared_type(&mut self, ends: &[&str]) -> Result<Declared> {
        let tokens = self.until(ends)?;
        if tokens
            .clone()
            .any(|at| self.word_at(at) == "%" && at + 2 < tokens.end && matches!(self.word_at(at + 2), "[" | "array"))
        {
            return Err(Error::unsupported("an array of %TYPE or %ROWTYPE").with_hint("Name the type."));
        }
        if tokens.len() < 3 || self.word_at(tokens.end - 2) != "%" {
            return Ok(Declared::Named(self.text_of(tokens).to_owned()));
        }
        self.at = tokens.start;
        let mut parts = self.dotted_name()?;
        let quoted = |parts: &[String]| parts.iter().map(|part| names::quote(part)).collect::<Vec<_>>().join(".");
        self.require("%")?;
        if self.accept("rowtype") {
            return Ok(Declared::Named(quoted(&parts)));
        }
        self.require("type")?;
        match (self.find(&parts), parts.pop()) {
            (Some(mut target), _) => Ok(Declared::Like(target.slot, target.fields.pop())),
            (None, Some(column)) if !parts.is_empty() => Ok(Declared::Column(quoted(&parts), column)),
            _ => Err(syntax(format!("invalid type name \"{}\"", self.text_of(tokens)))),
        }
    }
}
