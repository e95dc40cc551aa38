//! The literal text that every match of a regular expression has, as a search of a trigram index.

use super::{
    options::Options,
    parse,
    tree::{Kind, NodeId, Tree},
};
use crate::{
    base::fiber,
    sql::inverted::{Search, trigram},
};
use regex_syntax::hir::Look;

/// The texts that may match, with or without regard to case.
pub(crate) fn search(pattern: &str) -> Search {
    parse::parse(pattern, Options::default()).map_or(Search::All, |tree| needs_of(&tree, tree.root))
}

fn needs_of(tree: &Tree, node: NodeId) -> Search {
    let mut needs = Needs::default();
    needs.add(tree, node);
    needs.end_literal();
    Search::all_of(needs.parts)
}

/// What a sequence of nodes needs.
#[derive(Default)]
struct Needs {
    parts: Vec<Search>,
    /// The characters that the last nodes match.
    literal: String,
}

impl Needs {
    fn add(&mut self, tree: &Tree, node: NodeId) {
        fiber::charge(20);
        fiber::recurse(|| match &tree.nodes[node].kind {
            Kind::Character(character) => self.literal.push(*character),
            // A word ends where a line does.
            Kind::Assertion(Look::Start | Look::StartLF | Look::End | Look::EndLF) => self.literal.push(' '),
            Kind::Assertion(_) | Kind::LookAround { .. } => {}
            Kind::Sequence(parts) => parts.iter().for_each(|part| self.add(tree, *part)),
            Kind::Group { body, .. } => self.add(tree, *body),
            Kind::Alternation(branches) => {
                self.end_literal();
                self.parts.push(Search::any_of(branches.iter().map(|branch| needs_of(tree, *branch))));
            }
            Kind::Repeat(repeat) if repeat.min > 0 => {
                self.end_literal();
                self.parts.push(needs_of(tree, repeat.body));
            }
            _ => self.end_literal(),
        });
    }

    fn end_literal(&mut self) {
        self.parts.push(trigram::containing(&std::mem::take(&mut self.literal)));
    }
}
