//! The command line.

use crate::{
    engines::Name,
    rows::VALUE_BYTES_MIN,
    workload::{WORKLOADS, Workload},
};
use clap::{Parser, builder::PossibleValuesParser, builder::TypedValueParser};
use std::path::PathBuf;

const EXAMPLES: &str = "\
Examples:
  compare                                            everything; takes about a quarter of an hour
  compare --engines distdb,rocksdb --workloads read-random,scan-100
  compare --value-bytes 1024 --records 200000 --json result.json

Every engine gets the same rows and requests, the same memory for caches and memtables, the same filters and compression,
and a process of its own for each workload. Engines without direct I/O have their files dropped from the page cache all the
time where data are to be larger than memory; LMDB, which lives in the page cache, is left out there. Measure on a machine
that does nothing else.

What is not the same:
  Writes are acknowledged before they are on the device, except in sync-1, sync-16 and sync-64. If the process ends, distdb,
  RocksDB and fjall lose the last 5 ms; what is older distdb has on the device, and the others in the page cache, so a power
  cut costs them more. LMDB loses nothing with the process, and may be broken after a power cut. redb loses up to 10000 rows.
  Scans give as many rows that lie side by side. Those of distdb are the next ones of the same partition, for it splits keys
  by their hash; those of the others are the next ones of all. distdb could not give these without a merge of its partitions.";

/// Runs the same workloads over distdb's storage engine, as a library, and over other engines, and shows them side by side.
#[derive(Debug, Parser)]
#[command(name = "compare", after_help = EXAMPLES, after_long_help = format!("{}\n{EXAMPLES}", workloads()))]
pub struct Options {
    /// Engines to run, separated by commas [default: all but library and ordered]
    #[arg(long, value_enum, value_delimiter = ',', hide_default_value = true, default_values_t = Name::usual())]
    pub engines: Vec<Name>,

    /// Workloads to run, separated by commas; --help says what they do [default: all]
    #[arg(long, value_parser = workload(), value_delimiter = ',', hide_possible_values = true)]
    pub workloads: Vec<&'static Workload>,

    /// Rows in the database
    #[arg(long, default_value_t = 1_000_000, value_parser = clap::value_parser!(u32).range(1000..=1_000_000_000))]
    pub records: u32,

    /// Bytes of each value; keys have 16
    #[arg(long, default_value_t = 100, value_parser = value_bytes)]
    pub value_bytes: usize,

    /// How long each workload runs; those that fill run until all rows are written
    #[arg(long, default_value_t = 5.0, value_parser = seconds)]
    pub seconds: f64,

    /// How often the engines take turns in each workload but the fills; --json has every turn
    #[arg(long, default_value_t = 1, value_parser = clap::value_parser!(u16).range(1..))]
    pub turns: u16,
    /// Cores that each engine may use
    #[arg(long, default_value_t = 2, value_parser = cores)]
    pub cores: usize,

    /// Where databases are made, in a folder of their own that is removed at the end; it should lie on a real disk
    #[arg(long, default_value = "target")]
    pub folder: PathBuf,

    /// Store all figures in this file
    #[arg(long, value_name = "FILE")]
    pub json: Option<PathBuf>,

    /// What this program tells itself when it starts itself for one workload on one engine.
    #[arg(long, hide = true)]
    pub trial: Option<String>,
}

impl Options {
    /// The workloads to run, in their order, with the one that others need.
    pub fn workloads(&self) -> Vec<&'static Workload> {
        let is_wanted = |workload: &Workload| {
            let is_named = self.workloads.iter().any(|named| named.name == workload.name);
            let loads = workload.name == crate::workload::LOADING;
            self.workloads.is_empty() || is_named || loads && self.workloads.iter().any(|named| !named.fills())
        };
        WORKLOADS.iter().filter(|workload| is_wanted(workload)).collect()
    }

    /// The same with each as often as it runs.
    pub fn runs(&self) -> Vec<&'static Workload> {
        let times = |workload: &Workload| if workload.fills() { 1 } else { usize::from(self.turns) };
        self.workloads().into_iter().flat_map(|workload| std::iter::repeat_n(workload, times(workload))).collect()
    }
}

fn workloads() -> String {
    let lines = WORKLOADS.iter().map(|workload| format!("  {:<16} {}\n", workload.name, workload.about));
    format!("Workloads:\n{}", lines.collect::<String>())
}

fn workload() -> impl TypedValueParser<Value = &'static Workload> {
    let names = PossibleValuesParser::new(WORKLOADS.iter().map(|workload| workload.name));
    names.try_map(|name| Workload::named(&name).ok_or("no such workload"))
}

fn value_bytes(text: &str) -> Result<usize, String> {
    const VALUE_BYTES_MAX: usize = 64 << 10;
    let range = VALUE_BYTES_MIN..=VALUE_BYTES_MAX;
    let bytes = text.parse().ok().filter(|bytes| range.contains(bytes));
    bytes.ok_or_else(|| format!("give a number from {VALUE_BYTES_MIN} to {VALUE_BYTES_MAX}"))
}

fn seconds(text: &str) -> Result<f64, String> {
    let seconds = text.parse().ok().filter(|seconds| (0.1..=86_400.0).contains(seconds));
    seconds.ok_or_else(|| "give a number from 0.1 to 86400".into())
}

fn cores(text: &str) -> Result<usize, String> {
    let there = std::thread::available_parallelism().map_or(1, usize::from);
    let cores = text.parse().ok().filter(|cores| (1..=there).contains(cores));
    cores.ok_or_else(|| format!("give a number from 1 to {there}, which is what this machine has"))
}

#[cfg(test)]
mod tests {
    use super::*;

    fn names(arguments: &[&str]) -> Vec<&'static str> {
        let options = Options::parse_from([&["compare"], arguments].concat());
        options.workloads().iter().map(|workload| workload.name).collect()
    }

    #[test]
    fn what_needs_rows_gets_them_first() {
        assert_eq!(names(&[]).len(), WORKLOADS.len());
        assert_eq!(names(&["--workloads", "fill-random"]), ["fill-random"]);
        assert_eq!(names(&["--workloads", "ycsb-a,read-random"]), ["fill-random-100", "read-random", "ycsb-a"]);
    }
}
