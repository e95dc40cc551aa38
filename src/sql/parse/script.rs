//! The statements of a message, one at a time.
//!
//! As in PostgreSQL, a syntax error anywhere in a message is reported before its first statement runs. A tree takes some
//! thousand times the memory of a short statement, so only the first few are kept from that pass; the others are parsed again.

use super::{Parsed, scan::Scanner, source::Source};
use crate::{error::Result, sql::syntax::variables::Variables};
use std::{collections::VecDeque, sync::Arc};

/// Trees are kept for the first statement, and for up to this many that end within this many bytes.
const KEPT_STATEMENTS_MAX: usize = 64;
const KEPT_TEXT_BYTES: usize = 8 << 10;

/// Statements separated by semicolons, without the empty ones. A text that has none counts as one empty statement.
pub struct Script {
    source: Arc<Source>,
    kept: VecDeque<Parsed>,
    /// Where the statements begin that are not kept.
    rest: usize,
    statements: usize,
    taken: usize,
}

impl Script {
    /// Checks the syntax of all statements.
    pub fn new(text: &str) -> Result<Script> {
        Script::with_variables(text, Variables::default())
    }

    /// The same for statements of a function's body.
    pub fn with_variables(text: &str, variables: Variables) -> Result<Script> {
        let mut source = Source::new(text);
        source.variables = variables;
        let source = Arc::new(source);
        let mut script = Script { source: source.clone(), kept: VecDeque::new(), rest: 0, statements: 0, taken: 0 };
        let mut scanner = Scanner::new(source.text(), 0..text.len());
        while let Some(parsed) = Parsed::read(&source, &mut scanner)? {
            script.statements += 1;
            let is_short = script.statements <= KEPT_STATEMENTS_MAX && scanner.offset() <= KEPT_TEXT_BYTES;
            if script.statements == 1 || is_short {
                script.kept.push_back(parsed);
                script.rest = scanner.offset();
            }
        }
        if script.statements == 0 {
            script.kept.push_back(Parsed::empty());
            script.statements = 1;
        }
        Ok(script)
    }

    /// The script of a statement that was the only one in its text.
    pub fn of_one(parsed: Parsed) -> Script {
        Script { source: parsed.source.clone(), kept: VecDeque::from([parsed]), rest: 0, statements: 1, taken: 0 }
    }

    /// How many statements it has in all.
    pub fn statements(&self) -> usize {
        self.statements
    }

    /// Whether [`Script::next`] has parsing to do.
    pub fn must_parse(&self) -> bool {
        self.kept.is_empty() && self.taken < self.statements
    }

    /// The next statement.
    pub fn next(&mut self) -> Result<Option<Parsed>> {
        if self.taken == self.statements {
            return Ok(None);
        }
        self.taken += 1;
        if let Some(parsed) = self.kept.pop_front() {
            return Ok(Some(parsed));
        }
        let text = self.source.text();
        let mut scanner = Scanner::new(text, self.rest..text.len());
        let parsed = Parsed::read(&self.source, &mut scanner)?;
        self.rest = scanner.offset();
        Ok(parsed)
    }
}
