//! The names that a statement in a function's body has for its parameters.

use crate::catalog::StoredSql;

/// A variable or argument. Its place in [`Variables::list`] is the number of its parameter.
#[derive(Clone, Debug)]
pub struct VariableName {
    /// The name of its function or the label of its block.
    pub label: Option<String>,
    pub name: String,
}

/// What a name means that is both a column and a variable.
#[derive(Clone, Copy, Debug, Default, PartialEq, Eq)]
pub enum Conflict {
    #[default]
    UseColumn,
    UseVariable,
    Error,
}

/// The variables of a statement.
#[derive(Clone, Debug, Default)]
pub struct Variables {
    /// Later ones hide earlier ones.
    pub list: Vec<VariableName>,
    pub conflict: Conflict,
    /// How its other names find their objects.
    pub resolution: Resolution,
}

/// How the names of a statement are resolved.
#[derive(Clone, Debug, Default)]
pub enum Resolution {
    /// Through the search path. The role needs USAGE on each schema.
    #[default]
    Checked,
    /// The same without USAGE: the server has generated the text, or has checked it before storing it.
    Trusted,
    /// As when the body was stored.
    Recorded(StoredSql),
}

/// Begins the name of a variable that stands for a transition table. No client can write it.
const TABLE_MARK: &str = "\0table ";

impl Variables {
    /// For a statement that the server has generated.
    pub fn of_generated() -> Variables {
        Variables { resolution: Resolution::Trusted, ..Variables::default() }
    }

    /// The same with transition tables, whose parameters follow the first `count`.
    pub fn with_tables(mut self, count: usize, names: &[String]) -> Variables {
        if !names.is_empty() {
            self.list.resize(count, VariableName { label: None, name: String::new() });
            self.list
                .extend(names.iter().map(|name| VariableName { label: None, name: format!("{TABLE_MARK}{name}") }));
        }
        self
    }

    /// The number of the parameter that has the rows of a transition table.
    pub fn table(&self, name: &str) -> Option<usize> {
        self.list.iter().position(|variable| variable.name.strip_prefix(TABLE_MARK) == Some(name))
    }

    /// The variable that a dotted name begins with, and how many parts of the name that takes.
    pub fn find(&self, names: &[String]) -> Option<(usize, usize)> {
        let parts = |variable: &VariableName| match names {
            [label, name, ..] if variable.label.as_ref() == Some(label) && variable.name == *name => Some(2),
            [name, ..] if variable.name == *name => Some(1),
            _ => None,
        };
        self.list.iter().enumerate().rev().find_map(|(number, variable)| Some((number, parts(variable)?)))
    }
}
