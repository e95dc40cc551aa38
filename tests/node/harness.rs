//! A node as a child process, in a folder and on ports of its own.

use postgres::{Client, NoTls};
use std::{
    io::{BufRead, BufReader, Read, Write},
    net::{TcpListener, TcpStream, UdpSocket},
    path::{Path, PathBuf},
    process::{Child, Command, Stdio},
    sync::{Arc, Mutex, mpsc},
    thread::{self, JoinHandle},
    time::{Duration, Instant},
};
use tempfile::TempDir;

/// How long a node may take to start or to stop. Nothing is measured by it: it ends a test that would hang, with the log.
const PATIENCE: Duration = Duration::from_secs(300);
/// Ports of tests: below those that the system gives to sockets that ask for none, so nobody gets one between here and the
/// start of its node.
const PORTS: std::ops::Range<u16> = 10_000..32_000;
/// Those that the clusters in `tests/formats` remember.
const FIXTURE_PORTS: std::ops::Range<u16> = 23_900..23_940;

/// A folder that outlives the processes that use it.
pub struct Folder {
    directory: TempDir,
    /// The value of `--defaults` for its nodes.
    defaults: Option<&'static str>,
}

impl Folder {
    /// Its nodes have the defaults of `distdb start`.
    pub fn new() -> Folder {
        Folder { directory: TempDir::new().expect("a temporary folder"), defaults: None }
    }

    /// Its nodes have the defaults `distdb`. Even a small table then lies on all cores, so statements must cross between them.
    pub fn hashed() -> Folder {
        Folder { defaults: Some("distdb"), ..Folder::new() }
    }

    /// These flags, and the folder's defaults unless they name others.
    pub fn flags<'a>(&self, flags: &[&'a str]) -> Vec<&'a str> {
        let defaults = self.defaults.filter(|_| !flags.contains(&"--defaults"));
        flags.iter().copied().chain(defaults.into_iter().flat_map(|name| ["--defaults", name])).collect()
    }

    pub fn path(&self) -> &Path {
        self.directory.path()
    }

    /// Starts a node here and waits until it serves.
    pub fn start(&self) -> Node {
        self.start_with(&[]).unwrap_or_else(|output| panic!("the node did not start:\n{output}"))
    }

    /// The same, where the cores speak to each other as nodes do.
    pub fn start_encoded(&self) -> Node {
        let started = Node::start_under("DISTDB_ENCODE_ALL=1", self.path().join("data"), &self.flags(&[]));
        started.unwrap_or_else(|output| panic!("the node did not start:\n{output}"))
    }

    /// Starts a node with more flags; what it printed, if it ended instead of serving.
    pub fn start_with(&self, flags: &[&str]) -> Result<Node, String> {
        Node::start(self.path().join("data"), &self.flags(flags))
    }
}

/// A running node.
pub struct Node {
    child: Child,
    /// What a driver connects with.
    pub door: String,
    pub pg_port: u16,
    pub http_port: u16,
    log: Arc<Mutex<String>>,
    reader: Option<JoinHandle<()>>,
}

/// A port that nobody has now, and that no other test of this process gets.
pub fn free_port() -> u16 {
    free_ports(1)
}

/// Whether nobody has a port now, for TCP or UDP.
pub fn is_free(port: u16) -> bool {
    TcpListener::bind(("127.0.0.1", port)).is_ok() && UdpSocket::bind(("127.0.0.1", port)).is_ok()
}

/// [`PORTS`], or the range that `DISTDB_TEST_PORTS=FIRST-LAST` gives.
fn ports() -> std::ops::Range<u16> {
    let Ok(given) = std::env::var("DISTDB_TEST_PORTS") else { return PORTS };
    let (first, last) = given.split_once('-').expect("FIRST-LAST");
    first.parse().expect("a port")..last.parse::<u16>().expect("a port") + 1
}

/// The first of so many ports in a row.
pub fn free_ports(count: u16) -> u16 {
    static NEXT: Mutex<Option<u16>> = Mutex::new(None);
    let ports = ports();
    let mut next = NEXT.lock().expect("no test panics here");
    // Test processes that run at the same time begin far apart.
    let mut first =
        next.unwrap_or_else(|| ports.start + (std::process::id().wrapping_mul(7919) as u16) % ports.len() as u16);
    loop {
        if first + count > ports.end {
            first = ports.start;
        }
        let end = first + count;
        *next = Some(end);
        if (first..end).all(|port| !FIXTURE_PORTS.contains(&port) && is_free(port)) {
            return first;
        }
        first = end;
    }
}

impl Node {
    /// Starts a node on a folder; what it printed, if it ended instead of serving.
    pub fn start(data: PathBuf, flags: &[&str]) -> Result<Node, String> {
        Node::start_under("", data, flags)
    }

    /// The same, under limits as a shell sets them.
    pub fn start_under(limits: &str, data: PathBuf, flags: &[&str]) -> Result<Node, String> {
        Node::start_by(&format!("{limits} exec"), data, flags)
    }

    /// The same, by the words of a shell that stand before the program's name.
    pub fn start_by(words: &str, data: PathBuf, flags: &[&str]) -> Result<Node, String> {
        let (pg_port, http_port) = (free_port(), free_port());
        let socket_dir = flags.iter().skip_while(|flag| **flag != "--socket-dir").nth(1);
        let door = format!("host={} port={pg_port} user=test dbname=distdb", socket_dir.unwrap_or(&"127.0.0.1"));
        let wal = data.join("wal").display().to_string();
        let own = [
            ("--memory", "256MiB".to_string()),
            ("--cores", "2".to_string()),
            ("--wal-dir", wal),
            ("--pg-port", pg_port.to_string()),
            ("--http-port", http_port.to_string()),
            ("--port", free_ports(2).to_string()),
        ];
        let own = own.iter().filter(|(flag, _)| !flags.contains(flag));
        let mut child = Command::new("sh")
            .args(["-c", &format!("{words} \"$0\" \"$@\""), env!("CARGO_BIN_EXE_distdb")])
            .arg("start")
            .arg("--data-dir")
            .arg(&data)
            .args(own.flat_map(|(flag, value)| [*flag, value]))
            .args(flags)
            .env_remove("RUST_LOG")
            .stderr(Stdio::piped())
            .stdout(Stdio::null())
            .spawn()
            .expect("the binary starts");
        let (serves, hangs) = mpsc::channel::<()>();
        let process = child.id();
        let watchdog = thread::spawn(move || {
            if hangs.recv_timeout(PATIENCE) == Err(mpsc::RecvTimeoutError::Timeout) {
                signal("-KILL", process);
            }
        });
        let mut lines = BufReader::new(child.stderr.take().expect("a pipe"));
        let log = Arc::new(Mutex::new(String::new()));
        loop {
            let mut line = String::new();
            if lines.read_line(&mut line).expect("text on stderr") == 0 {
                drop(serves);
                watchdog.join().expect("the watchdog");
                child.wait().expect("its end");
                return Err(log.lock().unwrap().clone());
            }
            log.lock().unwrap().push_str(&line);
            if line.contains("serving:") {
                break;
            }
        }
        drop(serves);
        watchdog.join().expect("the watchdog");
        let keep = log.clone();
        let reader = thread::spawn(move || {
            for line in lines.lines().map_while(Result::ok) {
                let mut log = keep.lock().unwrap();
                log.push_str(&line);
                log.push('\n');
            }
        });
        Ok(Node { child, door, pg_port, http_port, log, reader: Some(reader) })
    }

    /// A driver's connection to the database `distdb`.
    pub fn connect(&self) -> Client {
        self.try_connect().expect("a connection")
    }

    pub fn try_connect(&self) -> Result<Client, postgres::Error> {
        Client::connect(&self.door, NoTls)
    }

    /// A bare connection.
    pub fn socket(&self) -> TcpStream {
        let stream = TcpStream::connect(("127.0.0.1", self.pg_port)).expect("a connection");
        stream.set_read_timeout(Some(std::time::Duration::from_secs(20))).expect("a timeout");
        stream
    }

    /// The status line and body of a page.
    pub fn http(&self, method: &str, path: &str) -> (String, String) {
        let mut stream = TcpStream::connect(("127.0.0.1", self.http_port)).expect("a connection");
        write!(stream, "{method} {path} HTTP/1.1\r\nHost: localhost\r\nConnection: close\r\n\r\n").expect("a request");
        let mut text = String::new();
        stream.read_to_string(&mut text).expect("an answer");
        let (head, body) = text.split_once("\r\n\r\n").expect("a head and a body");
        (head.lines().next().unwrap_or_default().to_string(), body.to_string())
    }

    /// Ends the process without warning, as a power cut of the process alone.
    pub fn kill(mut self) {
        self.child.kill().expect("SIGKILL");
        self.child.wait().expect("its end");
    }

    /// Asks it to stop; gives the exit code and the log.
    pub fn terminate(mut self) -> (Option<i32>, String) {
        self.signal("-TERM");
        let asked = Instant::now();
        let code = loop {
            if let Some(status) = self.child.try_wait().expect("its state") {
                break status.code();
            }
            assert!(asked.elapsed() < PATIENCE, "the node does not stop");
            thread::sleep(Duration::from_millis(10));
        };
        if let Some(reader) = self.reader.take() {
            reader.join().expect("the log");
        }
        let log = self.log.lock().unwrap().clone();
        (code, log)
    }

    /// Waits until it ends by itself; gives the exit code.
    pub fn wait(mut self) -> Option<i32> {
        self.child.wait().expect("its end").code()
    }

    /// Sends the process a signal, as `-STOP`.
    pub fn signal(&self, name: &str) {
        signal(name, self.child.id());
    }

    /// The most memory that it has had at once.
    pub fn resident_bytes_max(&self) -> u64 {
        let status = std::fs::read_to_string(format!("/proc/{}/status", self.child.id())).expect("a running process");
        let bytes = |name: &str| {
            let line = status.lines().find_map(|line| line.strip_prefix(name)).expect("a figure");
            line.trim().trim_end_matches(" kB").parse::<u64>().expect("a number") << 10
        };
        // The program's own code is no part of `--memory`, and its size depends on the build.
        bytes("VmHWM:").saturating_sub(bytes("RssFile:"))
    }

    /// Whether the process still runs.
    pub fn is_alive(&mut self) -> bool {
        self.child.try_wait().expect("its state").is_none()
    }
}

pub fn signal(name: &str, process: u32) {
    let status = Command::new("kill").args([name, &process.to_string()]).status().expect("kill");
    assert!(status.success(), "kill {name} {process}");
}

impl Drop for Node {
    fn drop(&mut self) {
        // A failed assertion must not leave a process behind.
        let _ = self.child.kill();
        let _ = self.child.wait();
        if std::thread::panicking() {
            eprintln!("--- log of the node ---\n{}", self.log.lock().map(|log| log.clone()).unwrap_or_default());
        }
    }
}

/// A startup packet for the database `distdb`.
pub fn startup() -> Vec<u8> {
    let mut body = 196_608i32.to_be_bytes().to_vec();
    for word in ["user", "test", "database", "distdb", ""] {
        body.extend_from_slice(word.as_bytes());
        body.push(0);
    }
    let mut packet = ((body.len() + 4) as i32).to_be_bytes().to_vec();
    packet.extend(body);
    packet
}

/// A message with its right length.
pub fn message(kind: u8, body: &[u8]) -> Vec<u8> {
    let mut bytes = vec![kind];
    bytes.extend_from_slice(&((body.len() + 4) as i32).to_be_bytes());
    bytes.extend_from_slice(body);
    bytes
}

/// Whether a text is among the bytes.
pub fn contains(answer: &[u8], text: &str) -> bool {
    answer.windows(text.len()).any(|window| window == text.as_bytes())
}
