//! The rows of the function `distdb_dump`, which a node makes and `distdb dump` carries out.

/// The prepared statement that inserts a row which is to get siblings, and notes its context.
pub const BEGIN_SIBLINGS: &str = "begin_siblings";
/// The prepared statement that writes one sibling with that context.
pub const ADD_SIBLING: &str = "add_sibling";
/// What a warning begins with in the script, where it is a comment.
pub const WARNING_PREFIX: &str = "-- Warning: ";

/// What the client does with a step.
#[derive(Clone, Copy, PartialEq, Eq, PartialOrd, Ord)]
pub enum Action {
    /// Runs the query before it takes the snapshot.
    Lock,
    /// Shows the statement, which is a text about something that a restore does not bring back.
    Warn,
    /// Prints the statement.
    Print,
    /// The same for a type or schema. No lock keeps it from changing the text of values or the table that a name means,
    /// so the client checks at the end that the step is still the same. Its query is not run.
    PrintChecked,
    /// Prints the statement that the query returns. Of release 0.4, one with the [`WARNING_PREFIX`] is also shown.
    PrintResult,
    /// Prints the statement, and the COPY data of the query.
    Copy,
    /// The same for a query whose rows begin with `_versions` if they have siblings, and else with NULL.
    CopySiblings,
}

impl Action {
    /// Its name in the result of the function.
    pub fn name(self) -> &'static str {
        match self {
            Action::Lock => "lock",
            Action::Warn => "warn",
            Action::Print => "print",
            Action::PrintChecked => "print checked",
            Action::PrintResult => "print result",
            Action::Copy => "copy",
            Action::CopySiblings => "copy siblings",
        }
    }

    /// The action of a name.
    pub fn named(name: &str) -> Option<Action> {
        use Action as A;
        let all = [A::Lock, A::Warn, A::Print, A::PrintChecked, A::PrintResult, A::Copy, A::CopySiblings];
        all.into_iter().find(|action| action.name() == name)
    }
}

/// One row of the function.
#[derive(PartialEq, Eq, PartialOrd, Ord)]
pub struct Step {
    pub action: Action,
    /// For the restore, without a semicolon.
    pub statement: String,
    /// For the dumped database.
    pub query: String,
}

impl Step {
    /// A step that only prints a statement.
    pub fn print(statement: String) -> Step {
        Step { action: Action::Print, statement, query: String::new() }
    }
}
