//! What a document must have for a path to find anything in it, as a search of a GIN index.

use super::parse::{self, Node, Predicate, Step};
use crate::{
    base::fiber,
    sql::{
        expr::Comparison,
        inverted::{Search, json::Path},
    },
};

/// The documents for which `@?` may hold, or `@@` with `is_match`.
pub(crate) fn search(text: &str, is_match: bool, has_members: bool) -> Search {
    let Ok(path) = parse::parse(text) else { return Search::All };
    let scope = Scope { current: None, has_members };
    match &path.root {
        Node::Predicate(predicate) if is_match => scope.holds(predicate),
        root => scope.exists(root),
    }
}

#[derive(Clone, Copy)]
struct Scope {
    /// Where `@` is, if that is known.
    current: Option<Path>,
    has_members: bool,
}

impl Scope {
    /// Where the items of a node are, if that is known. Adds what its filters need to `needs`.
    fn follow(self, node: &Node, needs: &mut Vec<Search>) -> Option<Path> {
        let (input, step) = match node {
            Node::Root => return Some(Path::TOP),
            Node::Current => return self.current,
            Node::Access(input, step) => (fiber::recurse(|| self.follow(input, needs)), step),
            _ => return None,
        };
        match step {
            Step::Member(name) => input.map(|path| path.member(name)),
            Step::AnyElement | Step::Elements(_) => input,
            Step::Filter(condition) => {
                needs.push(Scope { current: input, ..self }.holds(condition));
                input
            }
            _ => {
                needs.extend(input.map(|path| path.exists(self.has_members)));
                None
            }
        }
    }

    /// The documents in which a node may have an item.
    fn exists(self, node: &Node) -> Search {
        let mut needs = Vec::new();
        let path = self.follow(node, &mut needs);
        needs.extend(path.map(|path| path.exists(self.has_members)));
        Search::all_of(needs)
    }

    /// The documents in which a predicate may be true.
    fn holds(self, predicate: &Predicate) -> Search {
        fiber::recurse(|| match predicate {
            Predicate::And(left, right) => Search::all_of([self.holds(left), self.holds(right)]),
            Predicate::Or(left, right) => Search::any_of([self.holds(left), self.holds(right)]),
            Predicate::Compare(Comparison::Equal, operand, Node::Literal(value))
            | Predicate::Compare(Comparison::Equal, Node::Literal(value), operand) => {
                let mut needs = Vec::new();
                let path = self.follow(operand, &mut needs);
                needs.extend(path.map(|path| path.has(value)));
                Search::all_of(needs)
            }
            Predicate::Compare(_, left, right) => Search::all_of([self.exists(left), self.exists(right)]),
            Predicate::Exists(operand) | Predicate::StartsWith(operand, _) | Predicate::LikeRegex { operand, .. } => {
                self.exists(operand)
            }
            Predicate::Not(_) | Predicate::IsUnknown(_) => Search::All,
        })
    }
}
