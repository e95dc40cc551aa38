//! Workloads of the user's own: weighted scripts in pgbench's format.
//!
//! [`parse`] turns a file into commands, [`check`] has the server prepare them before any load, and a [`Session`] runs them.

pub mod check;
mod expression;
mod functions;
mod parse;
mod session;
mod statement;
#[cfg(test)]
mod tests;
mod value;
mod wire;

pub use session::Session;

use crate::content::mix;
use parse::Script;
use rand::{RngExt, rngs::SmallRng};
use std::{
    collections::BTreeMap,
    io::Read,
    path::{Path, PathBuf},
    sync::Mutex,
};
use value::{Names, Value, Variables};

const SCRIPTS_MAX: usize = 128;
const FILE_BYTES_MAX: u64 = 4 << 20;

/// How statements are sent.
#[derive(Clone, Copy, Debug, PartialEq, Eq, clap::ValueEnum)]
pub enum Protocol {
    /// As text, with the values of variables pasted in
    Simple,
    /// With parameters, parsed each time
    Extended,
    /// With parameters, parsed once for each connection
    Prepared,
}

#[derive(Clone, Default, PartialEq, clap::Args)]
#[group(id = "scripts")]
#[command(next_help_heading = "Scripts")]
pub struct Flags {
    /// A script in pgbench's format, as FILE or FILE@WEIGHT; once for each script
    #[arg(long = "file", short = 'f', value_name = "FILE")]
    files: Vec<String>,
    /// Give a variable its first value
    #[arg(long = "define", short = 'D', value_name = "NAME=VALUE", value_parser = definition)]
    definitions: Vec<(String, String)>,
    /// The value of :scale [default: 1]
    #[arg(long, short, value_name = "N", value_parser = clap::value_parser!(i64).range(1..))]
    scale: Option<i64>,
    /// How statements are sent [default: prepared; simple for load and clean]
    #[arg(long, short = 'M', value_enum)]
    protocol: Option<Protocol>,
}

impl Flags {
    pub fn paths(&self) -> Vec<PathBuf> {
        self.files.iter().filter_map(|argument| Some(weighted(argument).ok()?.0.into())).collect()
    }
}

/// The scripts of a run.
pub struct Scripts {
    scripts: Vec<Script>,
    /// For each script, the sum of the weights up to and including its own.
    thresholds: Vec<u64>,
    names: Names,
    initial: Variables,
    protocol: Protocol,
    /// The `:client_id` of this generator's first client.
    first_client: usize,
    /// The variables of clients that have no connection, so that a counter survives a failover and the steps of a sweep.
    parked: Mutex<BTreeMap<usize, Variables>>,
    /// What a report says about the scripts.
    pub settings: BTreeMap<String, String>,
}

/// One execution of a script. A retry draws the same random numbers.
#[derive(Clone, Debug, PartialEq, Eq)]
pub struct Call {
    pub script: u16,
    client: usize,
    seed: u64,
}

impl Scripts {
    /// Reads and parses the files. `protocol` applies unless the flags name one.
    pub fn read(flags: &Flags, protocol: Protocol, seed: u64, first_client: usize) -> Result<Scripts, String> {
        if !(1..=SCRIPTS_MAX).contains(&flags.files.len()) {
            return Err(format!("the workload script takes 1 to {SCRIPTS_MAX} files: give -f FILE or -f FILE@WEIGHT"));
        }
        let protocol = flags.protocol.unwrap_or(protocol);
        let mut settings = BTreeMap::from([("protocol".to_string(), format!("{protocol:?}").to_lowercase())]);
        let (mut names, mut scripts, mut thresholds) = (Names::new(), Vec::<Script>::new(), Vec::new());
        for argument in &flags.files {
            let (path, weight) = weighted(argument)?;
            let text = read_text(path).map_err(|cause| format!("{path}: {cause}"))?;
            let mut script = parse::script(path, &text, &mut names)?;
            if scripts.iter().any(|other| other.name == script.name) {
                script.name = format!("{}#{}", script.name, scripts.len() + 1);
            }
            settings.insert(format!("script {}", script.name), format!("weight {weight} checksum {}", checksum(&text)));
            thresholds.push(thresholds.last().unwrap_or(&0) + u64::from(weight));
            scripts.push(script);
        }
        if thresholds.last() == Some(&0) {
            return Err("-f: all weights are 0, so there is no script to run".into());
        }
        let mut initial = Variables::default();
        let scale = flags.scale.unwrap_or(1);
        settings.insert(":scale".into(), scale.to_string());
        for (name, value) in [("scale", scale), ("random_seed", seed as i64), ("default_seed", mix(seed) as i64)] {
            initial.set(names.slot(name), Value::Integer(value));
        }
        for (name, text) in &flags.definitions {
            let value = Value::Text(text.as_str().into());
            // Text may be a secret, and reports are passed around.
            let shown = if value.typed().is_ok() { text.clone() } else { "(text)".into() };
            settings.insert(format!(":{name}"), shown);
            initial.set(names.slot(name), value);
        }
        Ok(Scripts { scripts, thresholds, names, initial, protocol, first_client, parked: Mutex::default(), settings })
    }

    /// Chooses a script by weight.
    pub fn next(&self, rng: &mut SmallRng, client: usize) -> Call {
        let drawn = rng.random_range(0..self.thresholds[self.thresholds.len() - 1]);
        let script = self.thresholds.partition_point(|threshold| *threshold <= drawn) as u16;
        Call { script, client, seed: rng.random::<u64>() ^ mix(self.first_client as u64) }
    }

    /// Each script once, in order.
    pub fn each_once(&self, seed: u64) -> impl Iterator<Item = Call> {
        (0..self.scripts.len() as u16).map(move |script| Call {
            script,
            client: 0,
            seed: mix(seed) ^ u64::from(script),
        })
    }

    pub fn names(&self) -> Vec<&str> {
        self.scripts.iter().map(|script| script.name.as_str()).collect()
    }

    fn initial_variables(&self, client: usize) -> Variables {
        let mut variables = self.initial.clone();
        if variables.get(Names::CLIENT_ID).is_none() {
            variables.set(Names::CLIENT_ID, Value::Integer((self.first_client + client) as i64));
        }
        variables
    }
}

fn definition(text: &str) -> Result<(String, String), String> {
    let parts = text.split_once('=').filter(|(name, _)| value::is_name(name));
    parts.map(|(name, value)| (name.into(), value.into())).ok_or_else(|| "give NAME=VALUE, as accounts=1000".into())
}

fn weighted(argument: &str) -> Result<(&str, u32), String> {
    match argument.rsplit_once('@').map(|(path, weight)| (path, weight.parse())) {
        Some((path, Ok(weight))) => Ok((path, weight)),
        Some(_) if !Path::new(argument).exists() => {
            Err(format!("-f {argument}: a weight is a whole number, as in read.sql@9"))
        }
        _ => Ok((argument, 1)),
    }
}

fn read_text(path: &str) -> Result<String, String> {
    let mut bytes = Vec::new();
    let file = std::fs::File::open(if path == "-" { "/dev/stdin" } else { path });
    file.and_then(|file| file.take(FILE_BYTES_MAX + 1).read_to_end(&mut bytes)).map_err(|cause| cause.to_string())?;
    if bytes.len() as u64 > FILE_BYTES_MAX {
        return Err(format!("a script has at most {} MiB", FILE_BYTES_MAX >> 20));
    }
    decode(&bytes)
}

/// Takes UTF-8, or UTF-16 with a byte order mark, with any line ends.
fn decode(bytes: &[u8]) -> Result<String, String> {
    let utf16 = |bytes: &[u8], unit: fn([u8; 2]) -> u16| {
        let (pairs, rest) = bytes.as_chunks();
        let units: Vec<u16> = pairs.iter().copied().map(unit).collect();
        String::from_utf16(&units).ok().filter(|_| rest.is_empty()).ok_or("invalid UTF-16: save the file as UTF-8")
    };
    let text = match bytes {
        [0xff, 0xfe, rest @ ..] => utf16(rest, u16::from_le_bytes)?,
        [0xfe, 0xff, rest @ ..] => utf16(rest, u16::from_be_bytes)?,
        _ => str::from_utf8(bytes).map(String::from).map_err(|cause| {
            let line = bytes[..cause.valid_up_to()].split(|byte| *byte == b'\n').count();
            format!("line {line} is not UTF-8: save the file as UTF-8")
        })?,
    };
    if text.contains('\0') {
        return Err("the file contains NUL bytes: save it as UTF-8 text".into());
    }
    Ok(text.trim_start_matches('\u{feff}').replace("\r\n", "\n").replace('\r', "\n"))
}

fn checksum(text: &str) -> String {
    format!("{:08x}", text.trim().bytes().fold(0, |sum, byte| mix(sum ^ u64::from(byte))) as u32)
}
