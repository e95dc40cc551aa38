//! The state of a shell, and the loop that runs a script's statements and prints their results.

#![cfg_attr(not(test), expect(clippy::disallowed_methods, reason = "times statements for the user"))]

use super::{
    command,
    copy::{self, CopyFile},
    output::{Printer, Style},
    pager::Output,
    report,
    script::Script,
    split::{Item, Splitter},
};
use crate::{
    Error, Result,
    base::{limits::MESSAGE_BYTES_MAX, sqlstate::SqlState},
    cli::{
        complain,
        pg::{Connection, Event, Target, Transaction},
        table::{printable, printable_lines},
    },
};
use signal_hook::{consts::SIGINT, flag};
use std::{
    io::{self, ErrorKind, Write},
    sync::{
        Arc,
        atomic::{AtomicBool, Ordering},
    },
    time::Instant,
};

/// How deep scripts may include each other with `\i`.
const INCLUDE_DEPTH_MAX: usize = 16;

/// Why a script ends early. An error has been printed by then.
#[derive(Clone, Copy, PartialEq, Eq)]
pub enum Stop {
    Quit,
    Failed,
    Disconnected,
    Interrupted,
    OutputClosed,
}

/// What ends one statement or command.
pub enum Failure {
    /// An error that is still to be printed.
    Error(Error),
    Stop(Stop),
}

impl From<Error> for Failure {
    fn from(error: Error) -> Failure {
        Failure::Error(error)
    }
}

impl From<io::Error> for Failure {
    fn from(cause: io::Error) -> Failure {
        match cause.kind() {
            // A reader that has gone (`| head`) needs no message, but the rest of the script does not run.
            ErrorKind::BrokenPipe => Failure::Stop(Stop::OutputClosed),
            _ => Failure::Error(Error::io("cannot write the output", cause)),
        }
    }
}

pub type Outcome = std::result::Result<(), Failure>;

/// A connection and the user's settings.
pub struct Shell {
    pub connection: Connection,
    pub target: Target,
    pub style: Style,
    pub timing: bool,
    pub continue_on_error: bool,
    pub has_failed: bool,
    /// The key of `\restrict`, while backslash commands are switched off.
    pub restriction: Option<String>,
    pub out: Output,
    /// The unfinished statement before the running command.
    pub buffer: Option<String>,
    /// The statement that the user ran last.
    pub previous: String,
    /// Whether a user types the input, and what `\e` has made the next one.
    pub is_interactive: bool,
    pub edited: Option<String>,
    /// Ctrl-C sets this flag, or ends the process if it is set already.
    interrupt: Arc<AtomicBool>,
    depth: usize,
}

impl Shell {
    pub fn connect(target: Target, style: Style) -> Result<Shell> {
        let mut connection = Connection::open(&target)?;
        let interrupt = Arc::new(AtomicBool::new(true));
        flag::register_conditional_shutdown(SIGINT, 130, interrupt.clone())
            .and_then(|_| flag::register(SIGINT, interrupt.clone()))
            .map_err(|cause| Error::io("cannot handle Ctrl-C", cause))?;
        connection.cancel_on(interrupt.clone());
        Ok(Shell {
            connection,
            target,
            style,
            timing: false,
            continue_on_error: false,
            has_failed: false,
            restriction: None,
            out: Output::new(interrupt.clone()),
            buffer: None,
            previous: String::new(),
            is_interactive: false,
            edited: None,
            interrupt,
            depth: 0,
        })
    }

    /// Replaces the connection. The old one stays if that fails.
    pub fn reconnect(&mut self, target: Target) -> Result<()> {
        self.connection = Connection::open(&target)?;
        self.connection.cancel_on(self.interrupt.clone());
        self.target = target;
        Ok(())
    }

    /// Ends the session, with a warning if that loses changes.
    pub fn close(self) {
        if self.connection.transaction() != Transaction::Idle && !self.connection.is_lost() {
            complain("The open transaction is rolled back.\n");
        }
    }

    /// Runs a script up to its end or its first error.
    pub fn run(&mut self, mut script: Script) -> std::result::Result<(), Stop> {
        let mut splitter = Splitter::default();
        loop {
            let line = script.next_text().and_then(|line| check_length(&splitter).map(|()| line));
            let Some(line) = line.map_err(|error| self.fail(&error, &script, script.line, ""))? else {
                if script.open_blocks > 0 {
                    let error = command::invalid("the script is cut off: \\if has no \\endif");
                    return Err(self.fail(&error, &script, script.line, ""));
                }
                return splitter.finish().map_or(Ok(()), |item| self.run_item(&item, &mut script));
            };
            for item in splitter.feed(&line, script.line) {
                self.run_item(&item, &mut script)?;
            }
        }
    }

    /// Runs a script from within another.
    pub fn include(&mut self, script: Script) -> Outcome {
        if self.depth >= INCLUDE_DEPTH_MAX {
            return Err(Error::new(SqlState::PROGRAM_LIMIT_EXCEEDED, "scripts include each other too deeply").into());
        }
        self.depth += 1;
        let outcome = self.run(script);
        self.depth -= 1;
        self.interrupt.store(false, Ordering::Relaxed);
        outcome.map_err(Failure::Stop)
    }

    pub fn is_interrupted(&self) -> bool {
        self.interrupt.load(Ordering::Relaxed)
    }

    fn run_item(&mut self, item: &Item, script: &mut Script) -> std::result::Result<(), Stop> {
        // Only while something runs is there anything to cancel; otherwise Ctrl-C ends the process.
        self.interrupt.store(false, Ordering::Relaxed);
        let (line, statement, outcome) = match item {
            Item::Statement(sql, line) => {
                self.previous.clone_from(sql);
                (*line, sql.as_str(), self.execute(sql, script, None))
            }
            Item::Buffer(sql) => {
                self.buffer = Some(sql.clone());
                (script.line, "", Ok(()))
            }
            Item::Command(text) => (script.line, "", command::run(self, text, script)),
        };
        let flushed = self.out.flush().map_err(Failure::from);
        let is_interrupted = self.interrupt.swap(true, Ordering::Relaxed);
        let stop = match outcome.and(flushed) {
            Ok(()) => None,
            Err(Failure::Stop(stop)) => Some(stop),
            Err(Failure::Error(error)) => Some(self.fail(&error, script, line, statement)),
        };
        match stop {
            None | Some(Stop::Failed) if is_interrupted => Err(Stop::Interrupted),
            Some(Stop::Failed) if self.continue_on_error => Ok(()),
            stop => stop.map_or(Ok(()), Err),
        }
    }

    fn fail(&mut self, error: &Error, script: &Script, line: u64, statement: &str) -> Stop {
        self.has_failed = true;
        let place = script.name.as_ref().map_or(String::new(), |name| format!("{}:{line}: ", printable(name)));
        complain(&format!("{place}{}", report::render("ERROR", error, statement)));
        if self.connection.is_lost() { Stop::Disconnected } else { Stop::Failed }
    }

    /// Runs one statement and prints its result. COPY uses `file`, or else the script and standard output.
    pub fn execute(&mut self, sql: &str, script: &mut Script, mut file: Option<CopyFile>) -> Outcome {
        let started = Instant::now();
        let (first_line, is_file) = (script.line, file.is_some());
        self.connection.start(sql)?;
        let (mut printer, mut failure, mut written) = (None, None::<Error>, Ok(()));
        let mut shows_tag = self.style.is_for_people();
        loop {
            let event = self.connection.next().map_err(|lost| match &failure {
                Some(reason) => lost.with_detail(reason.message()),
                None => lost.with_hint("The last statement may or may not have been committed."),
            })?;
            match event {
                Event::Ready => break,
                Event::Failed(error) => failure = failure.or(Some(error)),
                Event::Notice(notice) => complain(&report::render(&notice.severity, &notice.body, sql)),
                Event::CopyIn => failure = copy::send(self, script, file.take())?,
                _ if written.is_err() => {}
                Event::Columns(columns) => printer = Some(Printer::new(self.style, columns)),
                Event::Row(row) => written = printer.as_mut().map_or(Ok(()), |to| to.row(&row, &mut self.out)),
                Event::CopyOut => shows_tag &= file.is_some(),
                Event::CopyData(data) => written = self.write_copy_data(&data, file.as_mut()),
                Event::Complete(tag) => {
                    shows_tag &= printer.is_none() || ["INSERT", "UPDATE", "DELETE"].iter().any(|t| tag.starts_with(t));
                    written = printer.take().map_or(Ok(()), |printer| printer.finish(&mut self.out));
                    written = written.and_then(|()| file.as_mut().map_or(Ok(()), CopyFile::finish));
                    if shows_tag {
                        written = written.and_then(|()| writeln!(self.out, "{}", printable(&tag)));
                    }
                }
            }
            if written.is_err() {
                self.connection.cancel();
            }
        }
        if failure.is_some() && script.line == first_line && !is_file && self.continue_on_error {
            copy::skip_data(sql, script)?;
        }
        written.and_then(|()| self.out.flush())?;
        if self.timing {
            complain(&format!("Time: {:.3} ms\n", started.elapsed().as_secs_f64() * 1000.0));
        }
        failure.map_or(Ok(()), |error| Err(error.into()))
    }

    /// COPY data is exact, unless it goes to a terminal.
    fn write_copy_data(&mut self, data: &[u8], file: Option<&mut CopyFile>) -> io::Result<()> {
        match file {
            Some(file) => file.write(data),
            None if self.style.raw || !self.style.is_terminal => self.out.write_all(data),
            None => self.out.write_all(printable_lines(&String::from_utf8_lossy(data)).as_bytes()),
        }
    }
}

fn check_length(splitter: &Splitter) -> Result<()> {
    if splitter.pending_bytes() <= MESSAGE_BYTES_MAX {
        return Ok(());
    }
    Err(Error::new(SqlState::PROGRAM_LIMIT_EXCEEDED, "the statement is too long")
        .with_hint("Check that every quote and parenthesis before this line is closed."))
}
