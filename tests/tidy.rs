//! Guards the form of the tree: who may import whom, what may be called where, how long things may grow.
//!
//! It reads the sources as text and depends on nothing, so that it also works when the library does not compile:
//! `CARGO_MANIFEST_DIR=. rustc --test --edition 2024 tests/tidy.rs -o target/tidy && target/tidy`.
//! Every rule has a canary beside it: a snippet that breaks the rule and must be found. The rows below are the design;
//! changing them is a decision that needs a reason. What is over a limit today is in `tidy/exceptions.txt`, each with its
//! reason; limits there only shrink (`TIDY_UPDATE=1 cargo test --test tidy` lowers them after you shortened something).
//! Start at [`the_tree_is_tidy`].

#[path = "tidy/calls.rs"]
mod calls;
#[path = "tidy/crates.rs"]
mod crates;
#[path = "tidy/impls.rs"]
mod impls;
#[path = "tidy/imports.rs"]
mod imports;
#[path = "tidy/layers.rs"]
mod layers;
#[path = "tidy/length.rs"]
mod length;
#[path = "tidy/links.rs"]
mod links;
#[path = "tidy/markers.rs"]
mod markers;
#[path = "tidy/marks.rs"]
mod marks;
#[path = "tidy/paths.rs"]
mod paths;
#[path = "tidy/patterns.rs"]
mod patterns;
#[path = "tidy/place.rs"]
mod place;
#[path = "tidy/ratchet.rs"]
mod ratchet;
#[path = "tidy/source.rs"]
mod source;
#[path = "tidy/unrun.rs"]
mod unrun;
#[path = "tidy/words.rs"]
mod words;

use source::{Finding, Source};
use std::path::Path;

/// The crates below `src`, and the modules that each has folders for. A crate without any holds the files of one module.
/// Cargo keeps the order between crates. All other rules see the modules as those of one crate: see [`crates::module_path`].
pub const CRATES: &[(&str, &[&str])] = &[
    ("base", &[]),
    ("catalog", &["catalog", "cluster", "replication"]),
    ("storage", &["env", "observe", "storage", "transport"]),
    ("exec", &[]),
    ("optimizer", &[]),
    ("sql", &[]),
    ("shard", &["txn", "tablet", "rpc", "control", "kv", "fragment", "shard"]),
    ("coordinator", &[]),
];

/// The most lines of a crate, with its tests. The compiler's memory and the time of an edit loop grow with them.
pub const CRATE_LINES_MAX: usize = 75_000;

/// Modules that only tests call. Tests of higher crates need them too, so they cannot be behind `cfg(test)`.
pub const TEST_SUPPORT: &[&str] = &[
    "base::generate",
    "base::golden",
    "coordinator::for_tests",
    "sql::optimize::for_tests",
    "replication::raft::round_trip",
    "rpc::codec::testing",
];

/// A top-level module, and the row it stands on. It imports from lower rows only.
pub const ROWS: &[(&str, u8)] = &[
    ("base", 0),
    ("error", 0),
    ("env", 1),
    ("observe", 1),
    ("storage", 2),
    ("transport", 2),
    ("replication", 2),
    ("cluster", 2),
    ("catalog", 2),
    ("sql", 3),
    ("txn", 3),
    ("tablet", 4),
    ("rpc", 5),
    ("control", 6),
    ("kv", 7),
    ("fragment", 7),
    ("shard", 8),
    ("coordinator", 9),
    ("server", 10),
    ("client", 10),
    ("node", 11),
    ("config", 11),
    ("cli", 12),
    ("main", 12),
];

/// Folders of the data layer, which serves SQL and the key-value calls alike and so never imports `sql`.
pub const WITHOUT_SQL: &[&str] = &["tablet", "control", "kv"];

/// The layers inside a folder, lowest first. A module imports from its own layer and from lower ones. `mod` stands for what the
/// folder's `mod.rs` defines.
pub const LAYERS: &[(&str, &[&[&str]])] = &[
    (
        "sql",
        &[
            &["inverted"],
            &["actor", "keywords", "names", "settings", "bounds", "modify", "mutation", "record", "statistics"],
            &["syntax"],
            &["parse"],
            &["expr", "plan"],
            &["execute", "optimize", "point", "spans", "routing", "policy_reads"],
            &["statement", "program", "define", "utility", "copy"],
            &["builtin"],
            &["resolve"],
            &["bind", "keys"],
            &["deparse", "explain"],
            &["system", "edit", "access", "routines", "types"],
            &["prepare", "prelude", "own_rows", "mod"],
        ],
    ),
    (
        "coordinator",
        &[
            &["state"],
            &["execution"],
            &["changes", "dml", "jobs"],
            &["ddl", "vacuum", "partitions", "backup"],
            &["routines"],
            &["session", "verify"],
            &["key_value", "monitor", "access", "lost_writes", "index_rebuilds", "row_expiry", "mod"],
        ],
    ),
];

/// Modules of `sql` that deal in plans, and so never import `syntax` or `parse`.
pub const WITHOUT_SYNTAX: &[&str] = &["expr", "plan", "execute", "optimize", "point", "spans", "routing"];

/// The most files that may have inherent `impl` blocks of one type.
pub const IMPL_FILES_MAX: usize = 3;

/// Folders that are fed and answer: no time, disk, network, randomness or spawned task, so never `env`.
pub const PURE: &[&str] = &["base", "error", "replication", "cluster", "catalog", "sql"];

/// Folders that may use less than their row would let them: only these.
pub const ONLY: &[(&str, &[&str], &str)] = &[
    (
        "server",
        &["base", "error", "env", "observe", "transport", "coordinator"],
        "the doors reach the database through `coordinator`",
    ),
    (
        "client",
        &["base", "error", "env", "observe", "transport"],
        "the driver is a peer: it knows the wire, not the server",
    ),
    (
        "cli",
        &["base", "error", "env", "observe", "client", "node", "config"],
        "the command line starts a node or is a client of a running one",
    ),
    ("main", &["cli"], "main.rs hands over to `cli` and does nothing else"),
];

/// What may lie at the top of the repository, dot-files aside.
pub const TOP: &[&str] = &[
    "Cargo.toml",
    "Cargo.lock",
    "Dockerfile",
    "LICENSE",
    "README.md",
    "build.rs",
    "compose.yaml",
    "src",
    "proto",
    "benches",
    "docs",
    "tests",
    "tools",
];

#[test]
fn the_tree_is_tidy() {
    let root = Path::new(env!("CARGO_MANIFEST_DIR"));
    let sources = source::load(root);
    assert!(sources.len() > 20, "tidy found only {} sources below {}", sources.len(), root.display());
    let mut findings: Vec<Finding> = place::check_tree(root, &sources);
    for source in &sources {
        findings.extend(imports::check(source));
        findings.extend(layers::check(source));
        findings.extend(calls::check(source));
        findings.extend(marks::check(source));
        findings.extend(patterns::check(source));
    }
    findings.extend(crates::check(&sources));
    findings.extend(unrun::check(root, &sources));
    findings.extend(links::check(root));
    findings.extend(words::check(&sources));
    findings.extend(markers::check(&sources));
    findings.extend(ratchet::check(root, &measure(&sources)));
    findings.sort_by(|a, b| (&a.path, a.line).cmp(&(&b.path, b.line)));
    let report: Vec<String> = findings.iter().map(Finding::to_string).collect();
    assert!(report.is_empty(), "\n{}\n\n{} finding(s) in {} files", report.join("\n"), report.len(), sources.len());
}

/// All that may be over a limit with a reason.
fn measure(sources: &[Source]) -> Vec<ratchet::Measure> {
    let of_files = sources.iter().flat_map(|source| length::measure(source).into_iter().chain(calls::panics(source)));
    of_files.chain(impls::measure(sources)).chain(layers::measure(sources)).collect()
}
