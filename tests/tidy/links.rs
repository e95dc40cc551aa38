//! Every link to a page or heading of the manual resolves.
//!
//! A page is checked for its Markdown links. Any other file is checked for names such as `docs/backup.md#restore`, which help
//! texts, hints, comments and alert rules use.

use crate::source::Finding;
use std::{
    collections::BTreeMap,
    fs,
    path::{Component, Path, PathBuf},
};

/// Folders that builds and tools fill. They are skipped, like hidden ones other than `.ci`.
const GENERATED: &[&str] = &["target", "node_modules", "__pycache__", "dist", "test-results", "corpus", "artifacts"];

/// The text of each file by its path from the top of the repository. A file that is not UTF-8 has none.
type Files = BTreeMap<PathBuf, String>;

pub fn check(root: &Path) -> Vec<Finding> {
    let mut files = Files::new();
    let entries = fs::read_dir(root).into_iter().flatten().flatten().map(|entry| entry.file_name());
    for name in entries.filter(|name| name == ".ci" || crate::TOP.iter().any(|top| name == top)) {
        load(root, name.into(), &mut files);
    }
    files.remove(Path::new("tests/tidy/links.rs"));
    broken_links(&files)
}

fn load(root: &Path, path: PathBuf, files: &mut Files) {
    let Ok(entries) = fs::read_dir(root.join(&path)) else {
        let text = fs::read_to_string(root.join(&path)).unwrap_or_default();
        files.insert(path, text);
        return;
    };
    for name in entries.flatten().map(|entry| entry.file_name().to_string_lossy().into_owned()) {
        if !name.starts_with('.') && !GENERATED.contains(&name.as_str()) {
            load(root, path.join(name), files);
        }
    }
}

fn broken_links(files: &Files) -> Vec<Finding> {
    let mut findings = Vec::new();
    for (path, text) in files {
        let is_page = path.extension().is_some_and(|extension| extension == "md");
        let links = if is_page { links_of_page(text) } else { named_pages(text) };
        for (line, link) in links {
            let (file, anchor) = link.split_once('#').unwrap_or((link, ""));
            let target = match file {
                "" => path.clone(),
                _ if is_page => resolve(path, file),
                _ => file.into(),
            };
            let message = match files.get(&target) {
                None => format!("{link}: there is no such file"),
                Some(page) if !anchor.is_empty() && !has_heading(page, anchor) => {
                    format!("{link}: there is no such heading")
                }
                Some(_) => continue,
            };
            findings.push(Finding { path: path.display().to_string(), line, rule: "link", message });
        }
    }
    findings
}

/// The lines outside code blocks, with their numbers.
fn prose(page: &str) -> impl Iterator<Item = (usize, &str)> {
    let mut is_code = false;
    (1..).zip(page.lines()).filter(move |(_, line)| {
        is_code ^= line.trim_start().starts_with("```");
        !is_code
    })
}

/// The targets of a page's links to local files, with their lines.
fn links_of_page(page: &str) -> Vec<(usize, &str)> {
    let mut links = Vec::new();
    for (number, line) in prose(page) {
        let is_in_code = |at: usize| line[..at].matches('`').count() % 2 == 1;
        let starts = line.match_indices("](").filter(|(at, _)| !is_in_code(*at));
        let targets = starts.filter_map(|(at, _)| line[at + 2..].split(')').next());
        links.extend(targets.filter(|target| !target.contains("://")).map(|target| (number, target)));
    }
    links
}

/// The pages that a file names as `docs/NAME.md`, with their anchors and lines.
fn named_pages(text: &str) -> Vec<(usize, &str)> {
    let is_in_name = |c: char| c.is_ascii_alphanumeric() || "/.#_-".contains(c);
    let mut links = Vec::new();
    for (number, line) in (1..).zip(text.lines()) {
        let names = line.match_indices("docs/").filter_map(|(at, _)| line[at..].split(|c| !is_in_name(c)).next());
        links.extend(names.filter(|name| name.contains(".md")).map(|name| (number, name.trim_end_matches('.'))));
    }
    links
}

/// The path that `link` means in the page at `from`.
fn resolve(from: &Path, link: &str) -> PathBuf {
    let mut path = from.with_file_name("");
    for component in Path::new(link).components() {
        match component {
            Component::ParentDir => drop(path.pop()),
            _ => path.push(component),
        }
    }
    path
}

/// A heading's anchor is its text in lower case, with hyphens for spaces and without punctuation.
fn has_heading(page: &str, anchor: &str) -> bool {
    let headings = prose(page).filter_map(|(_, line)| line.strip_prefix('#'));
    headings
        .map(|heading| heading.trim_start_matches('#').trim().to_lowercase().replace(' ', "-"))
        .any(|heading| heading.chars().filter(|c| c.is_alphanumeric() || "-_".contains(*c)).eq(anchor.chars()))
}

#[test]
fn canaries() {
    let found = |path: &str, text: &str| {
        let page = "# The `kv.records` table\n```sh\n# comment\n```\n";
        let files = [("docs/a.md", page), ("LICENSE", ""), (path, text)];
        broken_links(&files.map(|(path, text)| (path.into(), text.into())).into()).len()
    };
    assert_eq!(found("docs/b.md", "# B\n[a](a.md#the-kvrecords-table) [b](#b) [c](../LICENSE) `d[1](e)`"), 0);
    assert_eq!(found("docs/b.md", "[a](c.md) [b](a.md#comment) [c](#b)"), 3);
    assert_eq!(found("README.md", "[a](docs/a.md) [b](a.md) [c](https://example.com/)"), 1);
    assert_eq!(found("src/a.rs", "// See docs/a.md. Or (docs/a.md#the-kvrecords-table), or docs/a.png"), 0);
    assert_eq!(found("alerts.yml", "runbook: docs/a.md#disk\nrunbook: /usr/share/docs/b.md"), 2);
}
