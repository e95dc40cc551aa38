//! The value of `--cpus`.

use super::{Machine, invalid};
use crate::{Error, Result};
use std::{collections::BTreeSet, fmt, str::FromStr};

/// The size of an affinity mask.
const CPUS_MAX: usize = 1024;

/// The CPUs that a node pins its shards to. It is parsed from, and printed as, `auto`, `none` or a list such as `0,4-7`.
#[derive(Clone, Debug, Default, PartialEq, Eq)]
pub enum Cpus {
    /// The first CPUs that the process may use. A member of a cluster begins at a later one, by its node number. Nothing is pinned
    /// under a CPU quota.
    #[default]
    Auto,
    /// The kernel places the shards.
    Unpinned,
    /// Shard n runs on the nth of these CPUs. Further shards begin again at the first.
    List(Vec<usize>),
}

impl Cpus {
    pub(super) const HINT: &str = "Give the number of each CPU once, such as 4-7 or 0,2,4; or none; or auto.";

    /// The CPU of a shard, if this is a list.
    pub fn of_shard(&self, shard: usize) -> Option<usize> {
        let Cpus::List(cpus) = self else { return None };
        cpus.get(shard.checked_rem(cpus.len())?).copied()
    }

    /// The cores of a new node without `--cores`.
    pub(crate) fn default_cores(&self, machine: &Machine) -> usize {
        match self {
            Cpus::List(cpus) => cpus.len().clamp(1, machine.default_cores()),
            Cpus::Auto | Cpus::Unpinned => machine.default_cores(),
        }
    }

    /// Why no machine can honour this value.
    pub(super) fn flaw(&self) -> Option<String> {
        let Cpus::List(cpus) = self else { return None };
        let mut seen = BTreeSet::new();
        match cpus.iter().find(|cpu| !seen.insert(**cpu)) {
            Some(cpu) => Some(format!("CPU {cpu} is listed twice")),
            None => cpus.is_empty().then(|| "the list is empty".into()),
        }
    }
}

impl FromStr for Cpus {
    type Err = Error;

    fn from_str(text: &str) -> Result<Cpus> {
        match text.trim().to_ascii_lowercase().as_str() {
            "auto" => Ok(Cpus::Auto),
            "none" => Ok(Cpus::Unpinned),
            list => parse_list(list)
                .map(Cpus::List)
                .ok_or_else(|| invalid(format!("\"{text}\" is not a list of CPUs")).with_hint(Cpus::HINT)),
        }
    }
}

fn parse_list(text: &str) -> Option<Vec<usize>> {
    let number = |text: &str| text.trim().parse::<usize>().ok().filter(|cpu| *cpu < CPUS_MAX);
    let mut cpus = Vec::new();
    for range in text.split(',') {
        let (first, last) = range.split_once('-').unwrap_or((range, range));
        let (first, last) = (number(first)?, number(last)?);
        cpus.extend(first..=last);
        if first > last || cpus.len() > CPUS_MAX {
            return None;
        }
    }
    Some(cpus)
}

impl fmt::Display for Cpus {
    fn fmt(&self, f: &mut fmt::Formatter<'_>) -> fmt::Result {
        let cpus = match self {
            Cpus::Auto => return f.write_str("auto"),
            Cpus::Unpinned => return f.write_str("none"),
            Cpus::List(cpus) => cpus,
        };
        let ranges = cpus.chunk_by(|cpu, next| cpu.checked_add(1) == Some(*next)).map(|range| match range {
            [first, .., last] => format!("{first}-{last}"),
            single => String::from_iter(single.iter().map(usize::to_string)),
        });
        f.write_str(&Vec::from_iter(ranges).join(","))
    }
}
