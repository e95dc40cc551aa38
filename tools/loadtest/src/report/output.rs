//! Prints and saves reports, and reads saved ones.

use super::{Report, hdr, html, text};
use serde::Serialize;
use serde_json::Value;
use std::{
    fs::{File, OpenOptions},
    io::{BufReader, ErrorKind, Read, Write},
    path::{Path, PathBuf},
};

const SAVED_BYTES_MAX: u64 = 1 << 30;

#[derive(Default, PartialEq, clap::Args)]
#[command(next_help_heading = "Reports")]
pub struct Output {
    /// Write the results here as JSON (- for standard output, instead of text)
    #[arg(long, value_name = "FILE")]
    json: Option<PathBuf>,
    /// Write a report with plots here
    #[arg(long, value_name = "FILE")]
    html: Option<PathBuf>,
    /// Write the latencies of each interval here, as an HdrHistogram log
    #[arg(long, value_name = "FILE")]
    pub hdr_log: Option<PathBuf>,
}

/// What a command reports.
pub trait Document: Serialize {
    fn text(&self) -> String;
    fn html(&self) -> String;
    /// At least one.
    fn runs(&self) -> &[Report];
}

impl Document for Report {
    fn text(&self) -> String {
        text::render(self)
    }

    fn html(&self) -> String {
        html::render(self)
    }

    fn runs(&self) -> &[Report] {
        std::slice::from_ref(self)
    }
}

impl Output {
    /// Fails if a report could not be saved, or would replace another or one of the `inputs`.
    pub fn check(&self, inputs: &[PathBuf]) -> Result<(), String> {
        let identity = |path: &PathBuf| path.canonicalize().or_else(|_| std::path::absolute(path)).ok();
        let mut taken: Vec<_> = inputs.iter().map(identity).collect();
        for path in self.json.iter().filter(|path| !is_stdout(path)).chain(&self.html).chain(&self.hdr_log) {
            check_writable(path)?;
            if taken.contains(&identity(path)) && (path.is_file() || !path.exists()) {
                return Err(format!("{} is named twice: give each report a file of its own", path.display()));
            }
            taken.push(identity(path));
        }
        Ok(())
    }

    /// Writes and prints the reports. One that fails does not keep the others from being written.
    pub fn publish(&self, document: &impl Document) -> Result<(), String> {
        let json = || serde_json::to_string_pretty(document).map(|json| json + "\n").map_err(|cause| cause.to_string());
        let json_file = self.json.as_deref().filter(|path| !is_stdout(path));
        let outcomes = [
            json_file.map_or(Ok(()), |path| write_file(path, &json()?)),
            self.html.as_deref().map_or(Ok(()), |path| write_file(path, &document.html())),
            self.hdr_log.as_deref().map_or(Ok(()), |path| write_file(path, &hdr::render(document.runs())?)),
            match self.json.as_deref().is_some_and(is_stdout) {
                true => print(&json()?),
                false => print(&format!("{}\n", document.text().trim())),
            },
        ];
        outcomes.into_iter().collect()
    }
}

/// A file that `--json` wrote. It has at least one run, and each run at least one target.
pub struct Saved {
    pub name: String,
    pub runs: Vec<Report>,
}

impl Saved {
    pub fn read(path: &Path) -> Result<Saved, String> {
        let name = path.display().to_string();
        let file = File::open(path).map_err(|cause| format!("cannot read {name}: {cause}"))?;
        let runs = serde_json::from_reader(BufReader::new(file.take(SAVED_BYTES_MAX))).and_then(|mut json: Value| {
            let runs = json.get_mut("runs").map(Value::take);
            serde_json::from_value::<Vec<Report>>(runs.unwrap_or_else(|| Value::Array(vec![json])))
        });
        let runs = runs.map_err(|cause| format!("{name} is not a run that loadtest --json has saved: {cause}"))?;
        if runs.is_empty() || runs.iter().any(|run| run.targets.is_empty()) {
            return Err(format!("{name} has no results"));
        }
        Ok(Saved { name, runs })
    }
}

fn is_stdout(path: &Path) -> bool {
    path == Path::new("-")
}

/// A reader that has gone, as after `| head`, is no error.
fn print(text: &str) -> Result<(), String> {
    match std::io::stdout().write_all(text.as_bytes()) {
        Err(cause) if cause.kind() != ErrorKind::BrokenPipe => Err(format!("cannot write to standard output: {cause}")),
        _ => Ok(()),
    }
}

/// Fails before the run if its report could not be saved. Leaves the file as it was.
pub fn check_writable(path: &Path) -> Result<(), String> {
    let checked = match std::fs::metadata(path) {
        // Opening and closing a named pipe would end its reader.
        Ok(metadata) if !metadata.is_file() && !metadata.is_dir() => Ok(()),
        Ok(_) => OpenOptions::new().append(true).open(path).map(drop),
        Err(_) if path.is_symlink() => Ok(()),
        Err(_) => std::fs::File::create_new(path).and_then(|_| std::fs::remove_file(path)),
    };
    checked.map_err(|cause| format!("cannot write {}: {cause}", path.display()))
}

fn write_file(path: &Path, text: &str) -> Result<(), String> {
    std::fs::write(path, text).map_err(|cause| format!("cannot write {}: {cause}", path.display()))
}
