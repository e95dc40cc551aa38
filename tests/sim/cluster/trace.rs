//! What happened in a simulated cluster, for people to read, and what must not have happened.

use distdb::{base::ids::NodeId, env::sim::World};
use std::{
    cell::RefCell,
    collections::{BTreeMap, VecDeque},
    io,
    rc::Rc,
};
use tracing::{
    Dispatch, Level,
    subscriber::{DefaultGuard, NoSubscriber},
};

/// Lines that are kept; older ones go.
const LINES_MAX: usize = 20_000;

thread_local! {
    /// Where log lines of this thread's simulation go.
    static LISTENING: RefCell<Option<Trace>> = const { RefCell::new(None) };
}

/// Shared by all who take part.
#[derive(Clone)]
pub struct Trace(Rc<Inner>);

struct Inner {
    simulation: World,
    /// Whose processes there were, by their numbers.
    processes: RefCell<BTreeMap<u32, NodeId>>,
    lines: RefCell<VecDeque<String>>,
    violations: RefCell<Vec<String>>,
    counts: RefCell<BTreeMap<&'static str, u64>>,
}

impl Trace {
    /// An empty one.
    pub fn new(simulation: World) -> Trace {
        Trace(Rc::new(Inner {
            simulation,
            processes: RefCell::default(),
            lines: RefCell::default(),
            violations: RefCell::default(),
            counts: RefCell::default(),
        }))
    }

    /// Notes something, with the time.
    pub fn note(&self, what: impl Into<String>) {
        let line = format!("{:>10.3} ms  {}", self.0.simulation.now().as_secs_f64() * 1000.0, what.into());
        let mut lines = self.0.lines.borrow_mut();
        if lines.len() == LINES_MAX {
            lines.pop_front();
        }
        lines.push_back(line);
    }

    /// Notes what nodes log, too, until the guard is dropped.
    pub fn listen(&self, level: Level) -> Listening {
        LISTENING.set(Some(self.clone()));
        let second = Dispatch::new(NoSubscriber::new());
        let lines = tracing_subscriber::fmt().with_max_level(level).with_ansi(false).with_target(false).without_time();
        let guard = tracing::subscriber::set_default(lines.with_writer(|| LogLine).finish());
        Listening { _guard: guard, _second: second }
    }

    /// A machine's node runs as this process now.
    pub fn begins(&self, process: u32, node: NodeId) {
        self.0.processes.borrow_mut().insert(process, node);
    }

    /// Notes something that must not be.
    pub fn violation(&self, what: impl Into<String>) {
        let what = what.into();
        self.note(format!("VIOLATION: {what}"));
        self.0.violations.borrow_mut().push(what);
    }

    /// Whether the run has failed already.
    #[cfg(test)]
    pub fn has_violations(&self) -> bool {
        !self.0.violations.borrow().is_empty()
    }

    /// Counts something that happened.
    pub fn count(&self, what: &'static str, times: u64) {
        *self.0.counts.borrow_mut().entry(what).or_default() += times;
    }

    /// How often something has happened so far.
    pub fn counted(&self, what: &str) -> u64 {
        self.0.counts.borrow().get(what).copied().unwrap_or(0)
    }

    /// All of it: the lines, the violations and the counts.
    pub fn take(&self) -> (Vec<String>, Vec<String>, BTreeMap<&'static str, u64>) {
        (self.0.lines.take().into(), self.0.violations.take(), self.0.counts.take())
    }
}

/// See [`Trace::listen`].
pub struct Listening {
    _guard: DefaultGuard,
    /// While a process has a single listener, a thread without one that comes first to a place that logs turns that off for
    /// all threads. With a second one, all are asked.
    _second: Dispatch,
}

impl Drop for Listening {
    fn drop(&mut self) {
        LISTENING.take();
    }
}

/// Takes a line that a node logs.
struct LogLine;

impl io::Write for LogLine {
    fn write(&mut self, bytes: &[u8]) -> io::Result<usize> {
        LISTENING.with_borrow(|trace| {
            let Some(trace) = trace else { return };
            let process = trace.0.simulation.running();
            let node = trace.0.processes.borrow().get(&process).map_or("outside".into(), |node| format!("n{node}"));
            trace.note(format!("    {node} logs {}", String::from_utf8_lossy(bytes).trim()));
        });
        Ok(bytes.len())
    }

    fn flush(&mut self) -> io::Result<()> {
        Ok(())
    }
}
