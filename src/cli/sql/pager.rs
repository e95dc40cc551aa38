//! Standard output, which goes to a pager once a result outgrows the screen.

use crate::{
    cli::{complain, login::variable},
    env::shutdown,
};
use std::{
    io::{self, BufWriter, Stdout, Write},
    process::{Child, ChildStdin, Command, Stdio},
    sync::{
        Arc,
        atomic::{AtomicBool, Ordering},
    },
    time::Duration,
};

const POLL_INTERVAL: Duration = Duration::from_millis(20);
/// With these options `less` scrolls sideways instead of wrapping, and leaves its last page on the screen.
const DEFAULT_PAGER: &str = "if command -v less >/dev/null; then LESS=${LESS--FSX} less; else more; fi";

/// Columns and rows of a terminal.
pub type Size = (usize, usize);

enum State {
    /// The output so far fits on the screen, and ends at this column and row.
    Holding(Vec<u8>, Size),
    /// Without its input once the user has quit the pager.
    Paging(Child, Option<BufWriter<ChildStdin>>),
    Direct,
}

/// A flush ends a result, and waits until the user quits its pager.
pub struct Output {
    stdout: BufWriter<Stdout>,
    /// `None` unless the shell is interactive.
    pub screen: Option<Size>,
    pub is_pager_on: bool,
    state: State,
    interrupt: Arc<AtomicBool>,
}

impl Output {
    pub fn new(interrupt: Arc<AtomicBool>) -> Output {
        let state = State::Holding(Vec::new(), (0, 0));
        Output { stdout: BufWriter::new(io::stdout()), screen: None, is_pager_on: true, state, interrupt }
    }

    /// Waits for a program that has the terminal. A Ctrl-C meanwhile is meant for that program.
    pub fn wait_for(&self, mut child: Child) -> io::Result<bool> {
        loop {
            self.interrupt.store(false, Ordering::Relaxed);
            if let Some(status) = child.try_wait()? {
                return Ok(status.success());
            }
            shutdown::pause(POLL_INTERVAL);
        }
    }
}

impl Write for Output {
    fn write(&mut self, data: &[u8]) -> io::Result<usize> {
        match (&mut self.state, self.screen.filter(|_| self.is_pager_on)) {
            (State::Holding(held, end), Some(screen)) => {
                if fits(data, end, screen) {
                    return held.write(data);
                }
                let held = std::mem::take(held);
                self.state = start_pager().unwrap_or(State::Direct);
                self.write_all(&held)?;
                self.write(data)
            }
            (State::Paging(_, input), _) => {
                // To cancel would undo an UPDATE … RETURNING, or fail the transaction.
                if input.as_mut().is_some_and(|input| input.write_all(data).is_err()) {
                    *input = None;
                    complain("Discarding the rest of the output. Ctrl-C cancels the statement.\n");
                }
                Ok(data.len())
            }
            _ => self.stdout.write(data),
        }
    }

    fn flush(&mut self) -> io::Result<()> {
        match std::mem::replace(&mut self.state, State::Holding(Vec::new(), (0, 0))) {
            State::Holding(held, _) => self.stdout.write_all(&held)?,
            State::Paging(pager, input) => {
                drop(input);
                self.wait_for(pager)?;
            }
            State::Direct => {}
        }
        self.stdout.flush()
    }
}

/// Moves `end` over the data, as long as it stays on the screen with a row left for the prompt.
fn fits(data: &[u8], end: &mut Size, screen: Size) -> bool {
    String::from_utf8_lossy(data).chars().all(|character| {
        let width = unicode_width::UnicodeWidthChar::width(character).unwrap_or(1).max(1);
        *end = if character == '\n' { (0, end.1 + 1) } else { (end.0 + width, end.1) };
        end.0 <= screen.0 && end.1 < screen.1
    })
}

fn start_pager() -> io::Result<State> {
    let pager = variable("PAGER").unwrap_or_else(|| DEFAULT_PAGER.into());
    // The trap keeps sh waiting for the pager after a Ctrl-C. If there is no such pager, the rows are still printed.
    let script = format!("trap : INT; {pager}\n[ $? != 127 ] || exec cat");
    let mut child = Command::new("sh").arg("-c").arg(script).stdin(Stdio::piped()).spawn()?;
    let input = child.stdin.take().map(BufWriter::new);
    Ok(State::Paging(child, input))
}
