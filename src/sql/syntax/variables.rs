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
    /// The names of the transition tables. Their parameters are the last of `list`, where they have no names.
    pub tables: Vec<String>,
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
    /// The same for a body that is checked at its definition, and does not run.
    Defining,
    /// The same without USAGE: the server has checked the text before storing it.
    Trusted,
    /// The same for a text that the server has generated, which means all rows of its tables.
    Generated,
    /// As when the body was stored.
    Recorded(StoredSql),
}

impl Variables {
    /// For a statement that the server has generated.
    pub fn of_generated() -> Variables {
        Variables { resolution: Resolution::Generated, ..Variables::default() }
    }

    /// The same with transition tables, whose parameters follow the first `count`.
    pub fn with_tables(mut self, count: usize, names: &[String]) -> Variables {
        if !names.is_empty() {
            self.list.truncate(count);
            self.list.resize(count + names.len(), VariableName { label: None, name: String::new() });
            self.tables = names.to_vec();
        }
        self
    }

    /// The number of the parameter that has the rows of a transition table.
    pub fn table(&self, name: &str) -> Option<usize> {
        let place = self.tables.iter().position(|table| table == name)?;
        Some(self.list.len() - self.tables.len() + place)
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
