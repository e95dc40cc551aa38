//! Finds the primary keys that meet a [`Search`], in order, by merging the lists of its tokens.
//!
//! Each list holds its next few keys. The least key that could still match is computed from them, and all lists skip to it. A list
//! that has run empty is read again from there, so a rare token makes the common ones skip most of their entries. The caller
//! does the reading: see [`Step::Read`].

use super::{Search, key_column};
use crate::base::fiber;
use std::collections::VecDeque;

/// A larger or deeper search is replaced by one list that has all its rows and more.
const LISTS_MAX: usize = 512;
const DEPTH_MAX: usize = 16;
/// More alternative tokens than this are read into one list, so that a step does not look at each.
const MERGED_ALTERNATIVES_MAX: usize = 32;
/// Keys that a list gets at once: more while it uses them, and fewer while it skips them.
const PORTION_MIN: usize = 4;
const PORTION_MAX: usize = 256;

/// Where the keys of a list come from.
#[derive(Clone, Debug, PartialEq, Eq)]
pub enum Origin {
    /// The entries that have this key column, which are in the order of their primary keys.
    Token(Vec<u8>),
    /// The entries that begin with any of these bytes. They must be read whole and sorted.
    Union(Vec<Vec<u8>>),
    /// All rows of the table, in place of a union that does not fit in memory.
    Rows,
}

/// The primary keys of some entries.
pub struct List {
    pub origin: Origin,
    /// The next ones, ascending and without gaps.
    pub keys: VecDeque<Vec<u8>>,
    /// It has no more than `keys`.
    pub is_ended: bool,
    /// How many keys to read next.
    pub portion: usize,
    /// How often it has advanced since it was read.
    moves: usize,
}

impl List {
    /// Drops the keys below a target.
    #[inline]
    fn skip_to(&mut self, target: &[u8]) {
        let before = self.keys.len();
        while self.keys.front().is_some_and(|first| first.as_slice() < target) {
            self.keys.pop_front();
        }
        self.moves += usize::from(self.keys.len() < before);
    }
}

enum Node {
    List(usize),
    AtLeast(usize, Vec<Node>),
}

/// What [`Matcher::step`] has come to.
pub enum Step<'m> {
    Match(Vec<u8>),
    /// The caller must give the list its keys from this one on, or end it.
    Read(&'m mut List, &'m [u8]),
    /// It has skipped some keys.
    Skipped,
    End,
}

/// Merges the posting lists of a search into the keys that match it, in ascending order.
pub struct Matcher {
    root: Node,
    /// The last one has the rows with too many tokens.
    lists: Vec<List>,
    /// The lists that every other match is in.
    required: Vec<usize>,
    /// All matches below it were given.
    target: Vec<u8>,
    /// Empty lists are read in turn, so that two common tokens cannot keep a rare one waiting.
    last_read: usize,
}

impl Matcher {
    /// For a search whose items are tokens. It also finds the rows that have too many tokens.
    pub fn new(search: &Search) -> Matcher {
        let mut origins = Vec::new();
        let mut found = node(search, 0, &mut origins);
        if origins.len() > LISTS_MAX {
            origins.clear();
            found = node(search, DEPTH_MAX, &mut origins);
        }
        let number = |part: &Node| if let Node::List(number) = part { Some(*number) } else { None };
        let required = match &found {
            Node::AtLeast(needed, parts) if *needed == parts.len() => parts.iter().filter_map(number).collect(),
            _ => Vec::new(),
        };
        let root = Node::AtLeast(1, vec![found, node(&Search::Item(Vec::new()), 0, &mut origins)]);
        let list = |origin| List { origin, keys: VecDeque::new(), is_ended: false, portion: PORTION_MIN, moves: 0 };
        Matcher { root, required, lists: origins.into_iter().map(list).collect(), target: Vec::new(), last_read: 0 }
    }

    /// Starts again, for the entries of another bucket or tablet.
    pub fn rewind(&mut self) {
        self.target.clear();
        self.lists.iter_mut().for_each(|list| (list.keys, list.is_ended) = (VecDeque::new(), false));
    }

    pub fn step(&mut self) -> Step<'_> {
        if self.required.len() > 1 && self.lists.last().is_some_and(|list| list.is_ended && list.keys.is_empty()) {
            self.align_required();
        }
        let Some(least) = self.least(&self.root).map(<[u8]>::to_vec) else { return Step::End };
        let has_skipped = least > self.target;
        if has_skipped {
            self.skip_to(&least, false);
        }
        if self.holds(&self.root) {
            self.skip_to(&least, true);
            return Step::Match(least);
        }
        let count = self.lists.len();
        let mut numbers = (1..=count).map(|offset| (self.last_read + offset) % count);
        let is_open = |number: &usize| self.lists[*number].keys.is_empty() && !self.lists[*number].is_ended;
        let Some(number) = numbers.find(is_open).filter(|_| !has_skipped) else { return Step::Skipped };
        self.last_read = number;
        let list = &mut self.lists[number];
        let portion =
            if 4 * std::mem::take(&mut list.moves) >= list.portion { 2 * list.portion } else { list.portion / 2 };
        list.portion = portion.clamp(PORTION_MIN, PORTION_MAX);
        Step::Read(list, &self.target)
    }

    /// Skips until each required list is empty or stands on the target. Most keys are passed here, without a walk over the nodes.
    fn align_required(&mut self) {
        let mut has_moved = true;
        while std::mem::take(&mut has_moved) {
            for number in &self.required {
                let list = &mut self.lists[*number];
                list.skip_to(&self.target);
                if let Some(first) = list.keys.front().filter(|first| **first != self.target) {
                    self.target.clone_from(first);
                    has_moved = true;
                }
            }
        }
        self.lists.iter_mut().for_each(|list| list.skip_to(&self.target));
    }

    /// Goes to a key, or just behind it.
    fn skip_to(&mut self, key: &[u8], is_behind: bool) {
        self.target.clear();
        self.target.extend_from_slice(key);
        self.target.extend(is_behind.then_some(0));
        self.lists.iter_mut().for_each(|list| list.skip_to(&self.target));
    }

    /// No match of a node is below this; `None` if it has no more.
    fn least(&self, node: &Node) -> Option<&[u8]> {
        match node {
            Node::List(number) => {
                let list = &self.lists[*number];
                list.keys.front().or((!list.is_ended).then_some(&self.target)).map(Vec::as_slice)
            }
            Node::AtLeast(1, parts) => parts.iter().filter_map(|part| self.least(part)).min(),
            Node::AtLeast(needed, parts) if *needed == parts.len() => {
                parts.iter().try_fold(self.target.as_slice(), |most, part| Some(most.max(self.least(part)?)))
            }
            Node::AtLeast(needed, parts) => {
                let mut keys = Vec::from_iter(parts.iter().filter_map(|part| self.least(part)));
                (keys.len() >= *needed).then(|| *keys.select_nth_unstable(needed - 1).1)
            }
        }
    }

    /// Whether the target is known to match.
    fn holds(&self, node: &Node) -> bool {
        match node {
            Node::List(number) => self.lists[*number].keys.front() == Some(&self.target),
            Node::AtLeast(needed, parts) => parts.iter().filter(|part| self.holds(part)).nth(needed - 1).is_some(),
        }
    }
}

fn node(search: &Search, depth: usize, origins: &mut Vec<Origin>) -> Node {
    let is_leaf = |part: &Search| !matches!(part, Search::AtLeast(..));
    let is_union = |needed: usize, parts: &[Search]| {
        depth >= DEPTH_MAX || needed == 1 && parts.len() > MERGED_ALTERNATIVES_MAX && parts.iter().all(is_leaf)
    };
    origins.push(match search {
        Search::All => Origin::Rows,
        Search::Item(token) => Origin::Token(key_column(token)),
        Search::AtLeast(needed, parts) if !is_union(*needed, parts) => {
            return Node::AtLeast(*needed, parts.iter().map(|part| node(part, depth + 1, origins)).collect());
        }
        Search::Prefix(_) | Search::AtLeast(..) => {
            let mut starts = Vec::new();
            cover(search, &mut starts);
            starts.sort_unstable();
            starts.dedup();
            Origin::Union(starts)
        }
    });
    Node::List(origins.len() - 1)
}

/// Adds the beginnings of entries, of which each row that meets the search has one.
fn cover(search: &Search, starts: &mut Vec<Vec<u8>>) {
    fiber::charge(100);
    match search {
        Search::All => starts.push(Vec::new()),
        Search::Item(token) => starts.push(key_column(token)),
        Search::Prefix(token) => {
            let column = key_column(token);
            // Without the two bytes that end it.
            starts.push(column[..column.len() - 2].to_vec());
        }
        Search::AtLeast(needed, parts) => {
            parts.iter().skip(needed - 1).for_each(|part| fiber::recurse(|| cover(part, starts)))
        }
    }
}
