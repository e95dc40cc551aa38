//! The items of `tsvector`: its lexemes. Positions and weights are left to the check of the rows.

use super::Search;
use crate::base::{
    fiber,
    search::{Node, Query, query::Operator},
};

/// A part of a query in which AND and OR alternate more often excludes no row. This bounds the depth of the search.
const ALTERNATIONS_MAX: usize = 32;

/// What a node of a query needs.
struct Needs {
    search: Search,
    is_or: bool,
    alternations: usize,
}

/// The documents that may match a query.
pub fn matching(query: &Query<'_>) -> Option<Search> {
    let leaf = |search| Needs { search, is_or: false, alternations: 0 };
    let mut operands: Vec<Needs> = Vec::new();
    for node in query.nodes() {
        fiber::charge(200);
        let needs = match node {
            Node::Term(term) if term.is_prefix => leaf(Search::Prefix(term.text.as_bytes().to_vec())),
            Node::Term(term) => leaf(Search::Item(term.text.as_bytes().to_vec())),
            // A document may have the lexeme with another weight or in another place, and still match.
            Node::Not(_) => operands.pop().map(|_| leaf(Search::All))?,
            Node::Binary(operator, ..) => {
                let (is_or, sides) = (*operator == Operator::Or, [operands.pop()?, operands.pop()?]);
                let alternations =
                    sides.iter().map(|side| side.alternations + usize::from(side.is_or != is_or)).max()?;
                let sides = sides.map(|side| side.search);
                let search = if is_or { Search::any_of(sides) } else { Search::all_of(sides) };
                if alternations > ALTERNATIONS_MAX { leaf(Search::All) } else { Needs { search, is_or, alternations } }
            }
        };
        operands.push(needs);
    }
    Some(operands.pop().map_or(Search::NOTHING, |needs| needs.search))
}
