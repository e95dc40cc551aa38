//! The interactive loop: line editing, history and the prompt.

use super::{
    complete::Names,
    pager::Size,
    script::Script,
    shell::{Shell, Stop},
    split::Splitter,
};
use crate::{
    Error, Result,
    base::sqlstate::SqlState,
    cli::{
        complain,
        pg::{Target, Transaction},
        table::printable,
    },
};
use rustyline::{
    Behavior, CompletionType, Config, Context, Editor, Helper,
    completion::Completer,
    error::ReadlineError,
    highlight::Highlighter,
    hint::Hinter,
    history::FileHistory,
    validate::{ValidationContext, ValidationResult, Validator},
};
use std::{
    cell::OnceCell,
    io::{self, IsTerminal},
    path::PathBuf,
    process::ExitCode,
};

const HISTORY_ENTRIES_MAX: usize = 2000;

/// Reads and runs input until the user quits.
pub fn run(mut shell: Shell, mut history: Option<PathBuf>) -> Result<ExitCode> {
    let mut editor = editor().map_err(terminal_error)?;
    if let Some(path) = &history {
        // There is no file at first; other problems are reported when the first entry is saved.
        let _ = editor.load_history(path);
    }
    complain(&format!("Connected to {}. End statements with ; and type \\? for help.\n", shell.target.address()));
    shell.is_interactive = true;
    loop {
        editor.set_helper(Some(SqlHelper { target: shell.target.clone(), names: OnceCell::new() }));
        let input = match shell.edited.take() {
            Some(text) if Splitter::is_complete(&text) => Ok(text),
            Some(text) => editor.readline_with_initial(&prompt(&shell), (&text, "")),
            None => editor.readline(&prompt(&shell)),
        };
        shell.out.screen = screen_size();
        shell.style.width = shell.out.screen.map_or(shell.style.width, |(columns, _)| columns);
        let text = match input {
            Ok(text) => text,
            Err(ReadlineError::Interrupted) => continue,
            Err(ReadlineError::Eof) => break,
            Err(ReadlineError::Io(cause)) if cause.kind() == io::ErrorKind::InvalidData => {
                complain("The input is not UTF-8.\n");
                continue;
            }
            Err(cause) => return Err(terminal_error(cause)),
        };
        let saved = if may_hold_password(&text) { Ok(false) } else { editor.add_history_entry(text.trim_end()) };
        if let Some(path) = &history
            && let Err(cause) = saved.and_then(|_| editor.append_history(path))
        {
            complain(&format!("The history is not saved in {}: {cause}\n", path.display()));
            history = None;
        }
        match shell.run(Script::from_text(alias(&text).map_or(text, String::from))) {
            Err(Stop::Quit | Stop::OutputClosed) => break,
            Err(Stop::Disconnected) => match shell.reconnect(shell.target.clone()) {
                Ok(()) => complain("Connected again. The transaction and settings of the old session are gone.\n"),
                Err(error) if error.state() == SqlState::INVALID_PASSWORD => return Err(error),
                Err(_) => complain("The node does not answer. The next statement fails and tries to connect again.\n"),
            },
            _ => {}
        }
    }
    shell.close();
    Ok(ExitCode::SUCCESS)
}

/// `None` unless standard output is a terminal that knows its size.
pub fn screen_size() -> Option<Size> {
    let (columns, rows) = io::stdout().is_terminal().then(editor)?.ok()?.dimensions()?;
    (rows < u16::MAX).then_some((usize::from(columns), usize::from(rows)))
}

/// Whether the word PASSWORD comes before a string, as in `ALTER ROLE`. Such input is kept out of the history.
fn may_hold_password(text: &str) -> bool {
    let text = text.to_ascii_lowercase();
    text.split("password").skip(1).any(|rest| {
        let rest = rest.trim_start();
        ["'", "e'", "u&'", "$", "--", "/*"].iter().any(|start| rest.starts_with(start))
    })
}

fn editor() -> rustyline::Result<Editor<SqlHelper, FileHistory>> {
    let config = Config::builder()
        .max_history_size(HISTORY_ENTRIES_MAX)?
        .history_ignore_space(true)
        .completion_type(CompletionType::List)
        // The prompt stays on the terminal when standard output is redirected.
        .behavior(Behavior::PreferTerm);
    Editor::with_config(config.build())
}

fn prompt(shell: &Shell) -> String {
    let mark = match shell.connection.transaction() {
        _ if shell.connection.is_lost() => "?",
        Transaction::Idle => "",
        Transaction::Open => "*",
        Transaction::Failed => "!",
    };
    format!("{}{mark}> ", printable(&shell.target.database))
}

/// The command for a word that new users try first.
fn alias(text: &str) -> Option<&'static str> {
    match text.trim().trim_end_matches(';').to_ascii_lowercase().as_str() {
        "quit" | "exit" => Some("\\q"),
        "help" => Some("\\?"),
        _ => None,
    }
}

fn terminal_error(cause: ReadlineError) -> Error {
    Error::io("cannot use the terminal", io::Error::other(cause))
}

/// Completes and validates one input.
struct SqlHelper {
    target: Target,
    /// Loaded at the first Tab of each input, so it is never older than that.
    names: OnceCell<Names>,
}

impl Completer for SqlHelper {
    type Candidate = String;

    fn complete(&self, text: &str, cursor: usize, _: &Context<'_>) -> rustyline::Result<(usize, Vec<String>)> {
        Ok(self.names.get_or_init(|| Names::load(&self.target).unwrap_or_default()).complete(text, cursor))
    }
}

impl Validator for SqlHelper {
    fn validate(&self, context: &mut ValidationContext) -> rustyline::Result<ValidationResult> {
        let is_complete = alias(context.input()).is_some() || Splitter::is_complete(context.input());
        Ok(if is_complete { ValidationResult::Valid(None) } else { ValidationResult::Incomplete })
    }
}

impl Hinter for SqlHelper {
    type Hint = String;
}

impl Highlighter for SqlHelper {}

impl Helper for SqlHelper {}
