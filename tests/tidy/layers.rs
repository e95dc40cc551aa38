//! The layers inside `sql` and `coordinator`. For each pair of modules, the files that import against them are counted.

use crate::{
    LAYERS, WITHOUT_SYNTAX,
    paths::named,
    ratchet::Measure,
    source::{Finding, Source},
};
use std::collections::BTreeMap;

/// The names of a path from the crate's root.
type Path = Vec<String>;

/// Every module must be in a layer, or its imports would go unchecked.
pub fn check(source: &Source) -> Option<Finding> {
    let [folder, module, ..] = &module_of(source)?[..] else { return None };
    let message = format!("`{folder}::{module}` is in no layer: add it to LAYERS in tests/tidy.rs");
    layer(folder, module).is_none().then(|| source.finding(0, "layer", message))
}

pub fn measure(sources: &[Source]) -> Vec<Measure> {
    let imports: Vec<Import> = sources.iter().flat_map(imports).collect();
    let aliases: Vec<(Path, &Path)> = imports.iter().filter_map(|it| Some((it.alias()?, &it.to))).collect();
    let mut measures = BTreeMap::<String, Measure>::new();
    for import in imports.iter().filter(|import| import.alias().is_none()) {
        let target = aliases.iter().find(|(alias, _)| import.to.starts_with(alias)).map_or(&import.to, |(_, to)| *to);
        let (folder, from, to) = (&import.from[0], &import.from[1], &target[1]);
        let is_upward = layer(folder, from).is_some_and(|own| layer(folder, to).or(layer(folder, "mod")) > Some(own));
        if is_upward || matches!(to.as_str(), "syntax" | "parse") && WITHOUT_SYNTAX.contains(&from.as_str()) {
            let name = format!("{folder}::{from}->{to}");
            let empty = Measure { kind: "layer", name: name.clone(), path: String::new(), line: 0, value: 0, limit: 0 };
            let measure = measures.entry(name).or_insert(empty);
            measure.value += usize::from(measure.path != import.source.file);
            (measure.path, measure.line) = (import.source.file.clone(), import.source.line(import.offset));
        }
    }
    measures.into_values().collect()
}

/// A path that a file names within its own folder.
struct Import<'a> {
    source: &'a Source,
    offset: usize,
    from: Path,
    to: Path,
}

impl Import<'_> {
    /// The second path that it gives an item in the folder's root. Such an import does not count. Each use of the second path counts
    /// as an import from the item's real module.
    fn alias(&self) -> Option<Path> {
        (self.from.len() == 1).then(|| self.from.iter().chain(self.to.last()).cloned().collect())
    }
}

fn imports(source: &Source) -> Vec<Import<'_>> {
    let Some(from) = module_of(source) else { return Vec::new() };
    let mut imports = Vec::new();
    for found in named(&source.live) {
        let is_relevant = match from.len() {
            // A module of the crate below is re-exported under its own name.
            1 => found.imported && !found.path.starts_with("distdb_"),
            _ => found.path.starts_with("crate::") || found.path.starts_with("super::"),
        };
        if is_relevant
            && let to = resolve(&from, &found.path)
            && to.len() > 1
            && to[0] == from[0]
        {
            imports.push(Import { source, offset: found.offset, from: from.clone(), to });
        }
    }
    imports
}

fn resolve(module: &[String], written: &str) -> Path {
    let mut path = module.to_vec();
    for name in written.split("::") {
        match name {
            "crate" => path.clear(),
            "super" => _ = path.pop(),
            "self" => {}
            name => path.push(name.into()),
        }
    }
    path
}

/// `None` for tests, and outside the folders that have layers.
fn module_of(source: &Source) -> Option<Path> {
    let stem = source.path.strip_prefix("src/")?.trim_end_matches(".rs").trim_end_matches("/mod");
    let has_layers = LAYERS.iter().any(|(folder, _)| source.area() == Some(folder));
    (has_layers && !source.is_test()).then(|| stem.split('/').map(String::from).collect())
}

fn layer(folder: &str, module: &str) -> Option<usize> {
    LAYERS.iter().find(|(name, _)| *name == folder)?.1.iter().position(|modules| modules.contains(&module))
}

#[test]
fn canaries() {
    let found = |files: &[(&str, &str)]| {
        let sources = Vec::from_iter(files.iter().map(|(path, text)| Source::new(&format!("src/{path}.rs"), text)));
        Vec::from_iter(measure(&sources).iter().map(|it| format!("{} {}", it.name, it.value))).join(", ")
    };
    let upward = "use crate::sql::bind::{A, B};";
    assert_eq!(found(&[("sql/expr/a", upward), ("sql/expr/b", upward)]), "sql::expr->bind 2");
    assert_eq!(found(&[("sql/edit/a", upward), ("sql/expr/tests", upward)]), "");
    assert_eq!(found(&[("sql/parse/a", "fn a() { super::super::plan::b() }")]), "sql::parse->plan 1");
    assert_eq!(found(&[("sql/optimize/mod", "use super::{parse, plan};")]), "sql::optimize->parse 1");
    let root = ("coordinator/mod", "pub use session::Session; pub use state::Startup;");
    assert_eq!(
        found(&[root, ("coordinator/dml/mod", "use super::{Session, Startup};")]),
        "coordinator::dml->session 1"
    );
    assert_eq!(found(&[root, ("coordinator/dml/mod", "use super::Coordinator;")]), "coordinator::dml->Coordinator 1");
    assert!(check(&Source::new("src/sql/helpers.rs", "fn a() {}")).is_some());
    assert!(check(&Source::new("src/sql/bind/helpers.rs", "fn a() {}")).is_none());
}
