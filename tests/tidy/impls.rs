//! A type with `impl` blocks in many files has many jobs: it must be split into types, not into more files.

use crate::{IMPL_FILES_MAX, paths::named, ratchet::Measure, source::Source};
use std::collections::{BTreeMap, BTreeSet};

/// The types of the library that are over the limit, each named with the file that defines it.
pub fn measure(sources: &[Source]) -> Vec<Measure> {
    let library = || sources.iter().filter(|source| source.area().is_some());
    let mut definitions = BTreeMap::<String, Vec<&str>>::new();
    for source in library() {
        for pair in named(&source.live).windows(2).filter(|pair| matches!(pair[0].path.as_str(), "struct" | "enum")) {
            definitions.entry(pair[1].path.clone()).or_default().push(&source.path);
        }
    }
    let mut files = BTreeMap::<(&str, String), usize>::new();
    for source in library() {
        for name in implemented_types(source) {
            // Of several types with one name, the block belongs to the nearest.
            let shared = |path: &&str| path.split('/').zip(source.path.split('/')).take_while(|(a, b)| a == b).count();
            let nearest = definitions.get(&name).into_iter().flatten().copied().max_by_key(shared);
            *files.entry((nearest.unwrap_or("src"), name)).or_default() += 1;
        }
    }
    let over = files.into_iter().filter(|(_, value)| *value > IMPL_FILES_MAX);
    over.map(|((path, name), value)| Measure {
        kind: "impl",
        name: format!("{path}::{name}"),
        path: path.into(),
        line: 1,
        value,
        limit: IMPL_FILES_MAX,
    })
    .collect()
}

/// The types that a file's live code has inherent `impl` blocks of.
fn implemented_types(source: &Source) -> BTreeSet<String> {
    let of_block = |(offset, _)| {
        let (before, rest) = source.live.split_at(offset);
        if !before.trim_end().chars().next_back().is_none_or(|last| "{};]".contains(last)) {
            return None;
        }
        match without_generics(rest.split('{').next()?).split_whitespace().collect::<Vec<_>>()[..] {
            ["impl", path] | ["impl", path, "where", ..] => path.rsplit("::").next().map(String::from),
            _ => None,
        }
    };
    source.live.match_indices("impl").filter_map(of_block).collect()
}

fn without_generics(head: &str) -> String {
    let (mut kept, mut depth) = (String::new(), 0);
    for next in head.replace("->", "").chars() {
        match next {
            '<' => depth += 1,
            '>' => depth -= 1,
            _ if depth == 0 => kept.push(next),
            _ => {}
        }
    }
    kept
}

#[test]
fn canaries() {
    let breaks = |files: usize, text: &str| {
        let sources: Vec<_> = (0..files).map(|file| Source::new(&format!("src/shard/{file}.rs"), text)).collect();
        !measure(&sources).is_empty()
    };
    for text in ["impl Any {}", "impl super::Any {}", "impl Any<'_> {}", "impl<F: Fn() -> u8> Any<F> where F: Copy {}"]
    {
        assert!(breaks(4, text), "{text}");
    }
    assert!(!breaks(3, "impl Shard {}\nimpl Shard {}"));
    assert!(!breaks(4, "impl Drop for Shard {}\nfn a() -> impl Future {}"));
    assert!(!breaks(4, "struct Options;\nimpl Options {}"), "four types with one name");
}
