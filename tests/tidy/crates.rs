//! Crates: which one a file belongs to, which module it is, and how large a crate may grow.

use crate::{
    CRATE_LINES_MAX, CRATES,
    source::{Finding, Source},
};
use std::collections::BTreeMap;

/// The path that a file would have if all modules were in one crate, such as `src/env/mod.rs` for `src/storage/env/mod.rs`.
pub fn module_path(file: &str) -> String {
    let Some((name, rest)) = file.strip_prefix("src/").and_then(|rest| rest.split_once('/')) else {
        return file.into();
    };
    let Some((_, modules)) = CRATES.iter().find(|(listed, _)| *listed == name) else { return file.into() };
    match (name, rest) {
        (_, "lib.rs") | ("base", "error.rs") => format!("src/{rest}"),
        ("exec", _) => format!("src/sql/{rest}"),
        ("optimizer", _) => format!("src/sql/optimize/{rest}"),
        _ if modules.iter().any(|module| rest.starts_with(&format!("{module}/"))) => format!("src/{rest}"),
        _ => file.into(),
    }
}

/// The folder of the library crate that compiles a file.
fn crate_folder(file: &str) -> Option<&str> {
    let name = file.strip_prefix("src/").or(file.starts_with("tests/sim/").then_some(""))?.split('/').next()?;
    Some(match CRATES.iter().any(|(listed, _)| *listed == name) {
        true => &file[.."src/".len() + name.len()],
        false if name.is_empty() => "tests/sim",
        false => "src",
    })
}

pub fn check(sources: &[Source]) -> Vec<Finding> {
    let mut lines = BTreeMap::<&str, usize>::new();
    for source in sources {
        if let Some(folder) = crate_folder(&source.file) {
            *lines.entry(folder).or_default() += source.text.lines().count();
        }
    }
    let large = lines.into_iter().filter(|(_, lines)| *lines > CRATE_LINES_MAX);
    let finding = |(folder, lines)| Finding {
        path: format!("{folder}/lib.rs"),
        line: 1,
        rule: "crate",
        message: format!("the crate has {lines} lines, and may have {CRATE_LINES_MAX}: move a layer to another crate"),
    };
    large.map(finding).collect()
}

#[test]
fn canaries() {
    for (file, expected) in [
        ("src/storage/env/mod.rs", "src/env/mod.rs"),
        ("src/storage/storage/log/mod.rs", "src/storage/log/mod.rs"),
        ("src/exec/expr/mod.rs", "src/sql/expr/mod.rs"),
        ("src/base/error.rs", "src/error.rs"),
        ("src/shard/lib.rs", "src/lib.rs"),
        ("src/node/mod.rs", "src/node/mod.rs"),
    ] {
        assert_eq!(module_path(file), expected);
    }
    let half = "\n".repeat(CRATE_LINES_MAX / 2 + 1);
    let breaks = |files: [&str; 2]| !check(&files.map(|file| Source::new(file, &half))).is_empty();
    assert!(breaks(["src/shard/kv/a.rs", "src/shard/txn/tests.rs"]));
    assert!(breaks(["src/node/a.rs", "src/config.rs"]));
    assert!(breaks(["tests/sim/a.rs", "tests/sim/cluster/b.rs"]));
    assert!(!breaks(["src/exec/a.rs", "src/sql/b.rs"]));
}
