//! Files are damaged, one at a time, in all the ways in which devices and people do that; wrong data is never served, and
//! what notices it names the file. `DISTDB_DAMAGES` says how many to try, `DISTDB_CRASH_SEED` where to begin.

use crate::{amount, on_all_cores, seed};
use distdb::base::generate::Random;
use distdb_sim::damage::{Damage, End, Ended, Notice};
use std::{collections::BTreeMap, path::Path, sync::Mutex};

/// How many times the files of one history are damaged.
const PER_HISTORY: u64 = 40;

/// What a file is, by its name.
fn kind(path: &Path) -> &'static str {
    let name = path.file_name().and_then(|name| name.to_str()).unwrap_or_default();
    match name {
        name if name.ends_with(".table") => "table",
        name if name.starts_with("segment") => "log",
        _ => "manifest",
    }
}

/// Who noticed, or what is wrong with that.
fn judge(path: &Path, damage: Damage, notice: Notice) -> Result<&'static str, String> {
    let (who, said) = match notice {
        Notice::Start(said) => ("the start", said),
        Notice::Read(said) => ("a read", said),
        Notice::Scrub(said) => ("the scrubber", said),
        Notice::Nobody if kind(path) == "table" => return Err("nobody noticed".into()),
        Notice::Nobody => return Ok("nobody: it did not matter"),
        Notice::Wrong(violations) => return Err(violations.join("\n")),
    };
    // Where a file is gone or an old one, others of the core show that something is missing beside them.
    let place = match damage {
        Damage::PageStale | Damage::CutOff | Damage::Missing | Damage::Stale => path.ancestors().nth(2).unwrap_or(path),
        _ => path,
    };
    match said.contains(&*place.to_string_lossy()) {
        true => Ok(who),
        false => Err(format!("{who} does not name {place:?}: {said}")),
    }
}

/// Damages the files of one node so many times, and counts who noticed what. Nodes end in all ways, by turns.
fn damage_one(seed: u64, times: u64, tally: &Mutex<BTreeMap<(&str, Damage, &str), u64>>) -> Vec<String> {
    let end = End::ALL[seed as usize % End::ALL.len()];
    let (ended, mut random) = (Ended::new(seed, end).unwrap(), Random::new(seed, 900));
    let (files, mut wrong) = (ended.files(), Vec::new());
    for _ in 0..times {
        let path = &files[random.below(files.len() as u64) as usize];
        let damage = Damage::ALL[random.below(Damage::ALL.len() as u64) as usize];
        let Some((place, notice)) = ended.damage(path, damage, &mut random) else { continue };
        match judge(path, damage, notice) {
            Ok(who) => *tally.lock().unwrap().entry((kind(path), damage, who)).or_default() += 1,
            Err(why) => wrong.push(format!("seed {seed}, {end:?}, {damage:?} of {} {place}: {why}", path.display())),
        }
    }
    wrong
}

#[test]
fn damage_is_found_and_never_served() {
    let damages = amount("DISTDB_DAMAGES", 100, 2000);
    let (tally, wrong) = (Mutex::default(), Mutex::new(Vec::new()));
    on_all_cores(|history| {
        let wanted = history * PER_HISTORY < damages;
        if wanted {
            let found = damage_one(seed() + history, PER_HISTORY, &tally);
            wrong.lock().unwrap().extend(found);
        }
        wanted
    });
    for ((kind, damage, who), times) in tally.into_inner().unwrap() {
        println!("{times:>6} {kind:<9} {:<14} noticed by {who}", format!("{damage:?}"));
    }
    let wrong = wrong.into_inner().unwrap();
    assert!(wrong.is_empty(), "{}", wrong.join("\n"));
}
