//! Tests that Cargo would never run, because it builds their target without the test harness.

use crate::{
    CRATES,
    source::{Finding, Source},
};
use std::{fs, path::Path};

/// The benchmarks, the examples and the server's program.
const PROGRAMS: &[&str] = &["benches/", "tools/examples/", "src/main.rs"];

pub fn check(root: &Path, sources: &[Source]) -> Vec<Finding> {
    let manifest = |folder: &str| fs::read_to_string(root.join(folder).join("Cargo.toml")).unwrap_or_default();
    let folders = CRATES.iter().map(|(name, _)| format!("src/{name}/"));
    let untested: Vec<String> = folders.filter(|folder| is_untested(&manifest(folder))).collect();
    sources.iter().flat_map(|source| check_file(source, &untested)).collect()
}

fn is_untested(manifest: &str) -> bool {
    manifest.lines().any(|line| line.replace(' ', "").starts_with("test=false"))
}

fn check_file(source: &Source, untested: &[String]) -> Vec<Finding> {
    let mut places = untested.iter().map(String::as_str).chain(PROGRAMS.iter().copied());
    if !places.any(|place| source.file.starts_with(place)) {
        return Vec::new();
    }
    let message = "Cargo never runs the tests of this target: move it to tests/sim/units";
    source.code.match_indices("#[test]").map(|(at, _)| source.finding(at, "unrun", message)).collect()
}

#[test]
fn canaries() {
    assert!(is_untested("[lib]\ndoctest = false\ntest = false\n") && !is_untested("[lib]\ndoctest = false\n"));
    let found = |file| check_file(&Source::new(file, "#[test]\nfn a() {}"), &["src/optimizer/".into()]).len();
    assert_eq!(["src/optimizer/a/tests.rs", "benches/a.rs", "src/main.rs", "src/sql/a.rs"].map(found), [1, 1, 1, 0]);
}
