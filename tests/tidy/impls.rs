//! A type with `impl` blocks in many files has many jobs: it must be split into types, not into more files.

use crate::{
    IMPL_FILES_MAX,
    source::{Finding, Source},
};

pub fn check(sources: &[Source]) -> Vec<Finding> {
    let mut findings = Vec::new();
    for (name, max) in IMPL_FILES_MAX {
        let files: Vec<_> = sources.iter().filter_map(|source| Some((source, inherent_impl(source, name)?))).collect();
        if files.len() > *max {
            let message = format!("`{name}` has impl blocks in {} files, and {max} are allowed", files.len());
            findings.extend(files.iter().map(|(source, offset)| source.finding(*offset, "impl", message.clone())));
        }
    }
    findings
}

/// The offset of the first `impl Name {` in the library's live code, with or without a path.
fn inherent_impl(source: &Source, name: &str) -> Option<usize> {
    source.area()?;
    source.live.match_indices("impl ").map(|(offset, _)| offset).find(|offset| {
        let head = source.live[offset + "impl ".len()..].split('{').next().unwrap_or_default().trim();
        !head.contains(char::is_whitespace) && head.rsplit("::").next() == Some(name)
    })
}

#[test]
fn canaries() {
    let breaks = |files: usize, text: &str| {
        let sources: Vec<_> = (0..files).map(|file| Source::new(&format!("src/shard/{file}.rs"), text)).collect();
        !check(&sources).is_empty()
    };
    assert!(breaks(4, "impl Shard {}") && breaks(4, "impl Session {}") && breaks(4, "impl super::Shard {}"));
    assert!(!breaks(3, "impl Shard {}\nimpl Shard {}"));
    assert!(!breaks(4, "impl ShardId {}\nimpl Drop for Shard {}"));
}
