//! The binder names every field of a syntax tree node that it takes apart. A rest pattern would drop a clause silently, also
//! one that a later version of the parser adds.

use crate::source::{Finding, Source};

const BINDER: [&str; 2] = ["src/sql/bind/", "src/sql/builtin/type_names.rs"];

pub fn check(source: &Source) -> Vec<Finding> {
    if !BINDER.iter().any(|path| source.path.starts_with(path)) {
        return Vec::new();
    }
    let live = source.live.as_str();
    let imported = imported_from_ast(live);
    let (mut open, mut findings) = (Vec::new(), Vec::new());
    for (at, byte) in live.bytes().enumerate() {
        match byte {
            b'{' | b'(' | b'[' => open.push(at),
            b'}' | b')' | b']' => drop(open.pop()),
            b'.' if is_rest(live, at) => {
                let path = open.last().map_or("", |&bracket| path_before(live, bracket));
                let first = path.split("::").next().unwrap_or_default();
                if ["ast", "sqlparser"].contains(&first) || imported.contains(&first) {
                    let message = format!("`{path}` is taken apart with `..`: honour or refuse each of its fields");
                    findings.push(source.finding(at, "pattern", message));
                }
            }
            _ => {}
        }
    }
    findings
}

/// Whether `..` stands here as a whole element of a list, and not in a range or before the base of a struct expression.
fn is_rest(live: &str, at: usize) -> bool {
    live[at..].starts_with("..")
        && live[..at].trim_end().ends_with(['{', '(', ','])
        && live[at + 2..].trim_start().starts_with(['}', ')', ','])
}

fn is_in_path(c: char) -> bool {
    c.is_alphanumeric() || matches!(c, '_' | ':')
}

fn path_before(live: &str, bracket: usize) -> &str {
    let before = live[..bracket].trim_end();
    &before[before.trim_end_matches(is_in_path).len()..]
}

/// The names that `use sqlparser…` declarations bring into scope. Of `Expr as E` that is `E`.
fn imported_from_ast(live: &str) -> Vec<&str> {
    let declarations = live.match_indices("use ").filter_map(|(at, _)| live[at + 4..].split(';').next());
    let of_ast = declarations.filter(|path| path.starts_with("sqlparser") || path.starts_with("ast::"));
    let items = of_ast.flat_map(|path| path.split([',', '{', '}']));
    items.filter_map(|item| item.trim().rsplit([' ', ':']).next()).filter(|name| !name.is_empty()).collect()
}

#[test]
fn canaries() {
    let found = |path: &str, text: &str| check(&Source::new(path, text)).len();
    let binder = |text: &str| found("src/sql/bind/a.rs", text);
    assert_eq!(binder("fn a() { let ast::Truncate { table_names, .. } = t; }"), 1);
    assert_eq!(binder("fn a() { matches!(e, ast::Expr::Cast { kind: Some(_), .. } | ast::Set::Values(..)) }"), 2);
    assert_eq!(
        binder("use sqlparser::ast::{Query as Q, Select};\nfn a() { let (Q { .. }, Select { a, .. }) = b; }"),
        2
    );
    assert_eq!(binder("fn a() { let ast::Query { with: [first, ..], body: Logical::Scan { .. } } = q; &x[..]; }"), 0);
    assert_eq!(binder("use ast::Expr as E;\nfn a() { let (E::Cast { .. }, Expr::Call { .. }) = b; }"), 1);
    assert_eq!(binder("fn a() -> ast::Ident { ast::Ident { value, ..other } }"), 0);
    assert_eq!(found("src/sql/parse/a.rs", "fn a() { let ast::Query { .. } = q; }"), 0);
}
