//! Only the parser knows the marker names that carry clauses through `sqlparser`. Other code calls `sql/parse/markers.rs`.

use crate::source::{Finding, Source};

const PARSER: &str = "src/sql/parse/";
const ADAPTER: &str = "src/sql/parse/markers.rs";

pub fn check(sources: &[Source]) -> Vec<Finding> {
    let adapter = sources.iter().find(|source| source.path == ADAPTER).expect("the parser has an adapter for markers");
    let (mut markers, mut findings) = (Vec::new(), Vec::new());
    for (offset, literal) in &adapter.literals {
        let line = adapter.code[..*offset].rsplit('\n').next().unwrap_or_default();
        let Some((visibility, _)) = line.split_once("const ") else { continue };
        markers.push(literal.as_str());
        if !matches!(visibility, "" | "pub(super) ") {
            findings.push(adapter.finding(*offset, "marker", "a marker name is at most `pub(super)`"));
        }
    }
    for source in sources.iter().filter(|source| source.area().is_some() && !source.path.starts_with(PARSER)) {
        let copies = source.literals.iter().filter(|(_, text)| markers.iter().any(|marker| text.starts_with(marker)));
        let message = "only the parser knows this marker name: call a function of `parse::markers`";
        findings.extend(copies.map(|(offset, _)| source.finding(*offset, "marker", message)));
    }
    findings
}

#[test]
fn canaries() {
    let found = |visibility: &str, path: &str, literal: &str| {
        let adapter = Source::new(ADAPTER, &format!("{visibility} const KEY: &str = \"\\0key\";"));
        check(&[adapter, Source::new(path, &format!("fn a() {{ b(\"{literal}\") }}"))]).len()
    };
    assert_eq!(found("pub(super)", "src/sql/bind/a.rs", "\\0key"), 1);
    assert_eq!(found("pub(super)", "src/sql/bind/a.rs", "key"), 0);
    assert_eq!(found("pub(super)", "src/sql/parse/a.rs", "\\0key"), 0);
    assert_eq!(found("pub", "src/sql/bind/a.rs", "key"), 1);
}
