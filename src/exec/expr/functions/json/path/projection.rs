//! Parses only those members of a document that a path can reach.

use super::{
    super::{
        member,
        raw::{Raw, Shape},
    },
    parse::{Node, Path, Predicate, Step},
};
use crate::{
    base::{
        fiber,
        json::{self, Json},
    },
    error::Result,
};
use std::collections::BTreeSet;

/// A tree on which the path gives the same result as on the whole `jsonb` document.
pub(super) fn parse_for(path: &Path, document: &str) -> Result<Json> {
    let (root, mut used) = (Raw::new(document), UsedMembers::default());
    if root.shape() != Shape::Object || !used.add_node(&path.root) {
        return json::parse(document);
    }
    let mut members = Vec::new();
    for name in used.0 {
        if let Some(value) = member::find(root, name)? {
            members.push((name.to_owned(), json::parse(value.0)?));
        }
    }
    Ok(Json::object(members))
}

/// The names in a path's `$.name`. The methods return false if the path uses `$` in another way.
#[derive(Default)]
struct UsedMembers<'a>(BTreeSet<&'a str>);

impl<'a> UsedMembers<'a> {
    fn add_node(&mut self, node: &'a Node) -> bool {
        fiber::recurse(|| match node {
            Node::Root => false,
            Node::Current | Node::Last | Node::Variable(_) | Node::Literal(_) => true,
            Node::Access(input, Step::Member(name)) if matches!(**input, Node::Root) => {
                self.0.insert(name);
                true
            }
            Node::Access(input, step) => self.add_node(input) && self.add_step(step),
            Node::Sign { operand, .. } => self.add_node(operand),
            Node::Arithmetic(_, left, right) => self.add_node(left) && self.add_node(right),
            Node::Predicate(predicate) => self.add_predicate(predicate),
        })
    }

    fn add_step(&mut self, step: &'a Step) -> bool {
        match step {
            Step::Member(_) | Step::AnyMember | Step::AnyElement | Step::Descendants(..) | Step::Method(_) => true,
            Step::Elements(ranges) => {
                ranges.iter().all(|(first, last)| self.add_node(first) && last.iter().all(|last| self.add_node(last)))
            }
            Step::Filter(predicate) => self.add_predicate(predicate),
        }
    }

    fn add_predicate(&mut self, predicate: &'a Predicate) -> bool {
        fiber::recurse(|| match predicate {
            Predicate::And(left, right) | Predicate::Or(left, right) => {
                self.add_predicate(left) && self.add_predicate(right)
            }
            Predicate::Not(inner) | Predicate::IsUnknown(inner) => self.add_predicate(inner),
            Predicate::Exists(operand) | Predicate::LikeRegex { operand, .. } => self.add_node(operand),
            Predicate::Compare(_, left, right) | Predicate::StartsWith(left, right) => {
                self.add_node(left) && self.add_node(right)
            }
        })
    }
}

#[cfg(test)]
mod tests {
    use super::{super::parse::parse, parse_for};

    #[test]
    fn a_path_gets_every_member_that_it_can_reach() {
        let whole = r#"{"a": [1], "b": 0, "c": 2}"#;
        for (path, expected) in [
            ("strict $.b.x + $.missing", r#"{"b": 0}"#),
            ("$.a[0 to $.b]", r#"{"a": [1], "b": 0}"#),
            ("$.a ? (@ > 0 && !(exists($.c)))", r#"{"a": [1], "c": 2}"#),
            ("$.a ? (@ == $.*)", whole),
            ("$ ? (@.b == 0).c", whole),
            ("$[0].b", whole),
        ] {
            let mut text = String::new();
            parse_for(&parse(path).unwrap(), whole).unwrap().write(&mut text);
            assert_eq!(text, expected, "{path}");
        }
    }
}
