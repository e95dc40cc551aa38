//! `ts_rewrite`: replaces a part of a query, whatever the order of the operands of its ANDs and ORs.

use super::{
    Node, Query, Term,
    query::{Operator, QueryBuilder, encode_node},
    too_large,
};
use crate::{base::fiber, error::Result};
use std::cmp::{Ordering, Reverse};

/// Levels of operators, where a run of ANDs or ORs is one. Trees are compared and dropped recursively.
const DEPTH_MAX: usize = 200;

/// A query in a normal form: a run of ANDs or ORs is one node with sorted operands. The right operand comes first.
struct Tree<'a> {
    /// `None` stands for the substitute.
    node: Option<Node<'a>>,
    operands: Vec<Tree<'a>>,
}

impl<'a> Tree<'a> {
    fn new(query: &Query<'a>, at: usize, depth: usize) -> Result<Tree<'a>> {
        if depth > DEPTH_MAX {
            return Err(too_large(
                "tsquery is nested too deeply to be rewritten",
                "Use shorter phrases, or fewer parentheses.",
            ));
        }
        let node = query.nodes()[at].clone();
        let (mut pending, run) = match node {
            Node::Term(_) => (Vec::new(), None),
            Node::Not(operand) => (vec![operand], None),
            Node::Binary(Operator::Phrase(_), left, right) => (vec![left, right], None),
            Node::Binary(operator, left, right) => (vec![left, right], Some(operator)),
        };
        let mut operands = Vec::new();
        while let Some(at) = pending.pop() {
            match query.nodes()[at] {
                Node::Binary(operator, left, right) if Some(operator) == run => pending.extend([left, right]),
                _ => operands.push(fiber::recurse(|| Tree::new(query, at, depth + 1))?),
            }
        }
        if run.is_some() {
            operands.sort_by(Tree::compare);
        }
        Ok(Tree { node: Some(node), operands })
    }

    /// Weights and prefixes do not count.
    fn label(&self) -> Vec<u8> {
        let mut label = Vec::new();
        match &self.node {
            Some(Node::Term(term)) => {
                encode_node(&Node::Term(Term { text: (*term.text).into(), ..Term::default() }), &mut label)
            }
            Some(node) => encode_node(node, &mut label),
            None => {}
        }
        label
    }

    fn compare(&self, other: &Tree<'_>) -> Ordering {
        fiber::charge(100);
        let (own, others) = (self.label(), other.label());
        let by_kind = (own.first(), Reverse(self.operands.len())).cmp(&(others.first(), Reverse(other.operands.len())));
        let mut by_operands = self.operands.iter().zip(&other.operands).map(|(a, b)| fiber::recurse(|| a.compare(b)));
        by_kind.then_with(|| by_operands.find(|order| order.is_ne()).unwrap_or_else(|| own.cmp(&others)))
    }

    /// `substitute` is the normal form of what replaces `target`, and decides its place among other operands.
    fn replace(&mut self, target: &Tree<'_>, substitute: Option<&Tree<'_>>) {
        let placeholder = || Tree { node: None, operands: Vec::new() };
        if self.compare(target).is_eq() {
            *self = placeholder();
        } else if let Some(Node::Binary(Operator::And | Operator::Or, ..)) = self.node
            && self.label() == target.label()
            && let Some(found) = self.places_of(&target.operands)
        {
            found.into_iter().rev().for_each(|at| _ = self.operands.remove(at));
            let at = self.operands.partition_point(|it| substitute.is_some_and(|new| it.compare(new).is_le()));
            self.operands.insert(at, placeholder());
        }
        self.operands.iter_mut().for_each(|operand| fiber::recurse(|| operand.replace(target, substitute)));
    }

    /// Where each of some sorted trees is among the operands.
    fn places_of(&self, wanted: &[Tree<'_>]) -> Option<Vec<usize>> {
        let mut operands = self.operands.iter().enumerate();
        wanted.iter().map(|tree| operands.find(|(_, it)| it.compare(tree).is_eq()).map(|(at, _)| at)).collect()
    }

    /// Whether an empty substitute leaves anything of it.
    fn has_term(&self) -> bool {
        fiber::charge(10);
        matches!(self.node, Some(Node::Term(_))) || fiber::recurse(|| self.operands.iter().any(Tree::has_term))
    }

    /// Adds the tree as one operand.
    fn build(&self, substitute: &Query<'a>, builder: &mut QueryBuilder<'a>) -> Result<()> {
        let build =
            |tree: &Tree<'a>, builder: &mut QueryBuilder<'a>| fiber::recurse(|| tree.build(substitute, builder));
        match &self.node {
            None => builder.query(substitute)?,
            Some(Node::Term(term)) => builder.term(term.clone())?,
            Some(Node::Not(_)) => build(&self.operands[0], builder).and_then(|()| builder.not())?,
            Some(Node::Binary(operator, ..)) => {
                let is_left = |it: &&Tree<'a>| !substitute.nodes().is_empty() || it.has_term();
                let operands: Vec<&Tree<'a>> = self.operands.iter().filter(is_left).collect();
                // The order in which PostgreSQL shows them.
                for operand in operands.iter().skip(2).chain(operands.iter().take(2).rev()) {
                    build(operand, builder)?;
                }
                (1..operands.len()).try_for_each(|_| builder.binary(*operator))?;
            }
        }
        Ok(())
    }
}

pub fn rewrite<'a>(query: &Query<'a>, target: &Query<'_>, substitute: &Query<'a>) -> Result<Query<'a>> {
    let (Some(root), Some(target_root)) = (query.root(), target.root()) else { return Ok(query.clone()) };
    let (mut tree, mut builder) = (Tree::new(query, root, 0)?, QueryBuilder::default());
    let normal = substitute.root().map(|root| Tree::new(substitute, root, 0)).transpose()?;
    tree.replace(&Tree::new(target, target_root, 0)?, normal.as_ref());
    tree.build(substitute, &mut builder)?;
    Ok(builder.finish())
}
