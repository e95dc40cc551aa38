//! Chooses the pieces of a headline around the covers.

use super::{Options, Piece};
use crate::{
    base::{fiber, reservation::Reservation},
    error::Result,
};
use std::cmp::Reverse;

/// A range of pieces, with the words and the matches in it.
#[derive(Clone, Copy)]
struct Excerpt {
    first: usize,
    last: usize,
    words: i64,
    matches: i64,
}

impl Excerpt {
    /// As much of a cover as the longest excerpt holds.
    fn within(pieces: &[Piece], (first, last): (usize, usize), options: &Options) -> Excerpt {
        let mut excerpt = Excerpt { first, last: first, words: 0, matches: 0 };
        excerpt.count(pieces[first], 1);
        while excerpt.last < last && excerpt.words < options.max_words {
            excerpt.grow_right(pieces);
        }
        excerpt
    }

    fn count(&mut self, piece: Piece, sign: i64) {
        fiber::charge(10);
        self.words += sign * piece.words();
        self.matches += sign * i64::from(piece.is_match());
    }

    fn grow_left(&mut self, pieces: &[Piece]) {
        self.first -= 1;
        self.count(pieces[self.first], 1);
    }

    fn grow_right(&mut self, pieces: &[Piece]) {
        self.last += 1;
        self.count(pieces[self.last], 1);
    }

    fn shrink_right(&mut self, pieces: &[Piece]) {
        self.count(pieces[self.last], -1);
        self.last -= 1;
    }

    fn show(self, pieces: &mut [Piece]) {
        pieces[self.first..=self.last].iter_mut().for_each(|piece| piece.is_shown = !piece.is_repeated);
    }
}

/// Sets `is_shown`. Without a cover, the headline is the start of the document.
pub(super) fn choose(
    pieces: &mut [Piece],
    covers: &[(usize, usize)],
    options: &Options,
    memory: &mut Reservation,
) -> Result<()> {
    if covers.is_empty() || options.max_fragments < 0 {
        let mut words = 0;
        for piece in pieces {
            piece.is_shown = words < options.min_words;
            words += piece.words();
        }
    } else if options.max_fragments > 0 {
        show_fragments(pieces, covers, options, memory)?;
    } else {
        let scored = covers.iter().map(|&cover| {
            let excerpt = around(pieces, cover, options);
            (Reverse((excerpt.last >= cover.1, excerpt.matches, pieces[excerpt.last].is_good_end(options))), excerpt)
        });
        if let Some((_, best)) = scored.min_by_key(|(score, _)| *score) {
            best.show(pieces);
        }
    }
    Ok(())
}

/// The single excerpt for a cover. It grows to the right first, until it is long enough and ends well.
fn around(pieces: &[Piece], cover: (usize, usize), options: &Options) -> Excerpt {
    let mut excerpt = Excerpt::within(pieces, cover, options);
    if excerpt.words >= options.max_words {
        // A cover that is cut short is judged by the piece behind the cut.
        if excerpt.last < cover.1 {
            if pieces[excerpt.last + 1].is_good_end(options) {
                return excerpt;
            }
            excerpt.count(pieces[excerpt.last + 1], -1);
        }
        while excerpt.words > options.min_words && !pieces[excerpt.last].is_good_end(options) {
            excerpt.shrink_right(pieces);
        }
        return excerpt;
    }
    let is_done = |excerpt: &Excerpt, end: usize| {
        excerpt.words >= options.max_words || excerpt.words >= options.min_words && pieces[end].is_good_end(options)
    };
    while excerpt.last + 1 < pieces.len() && !is_done(&excerpt, excerpt.last) {
        excerpt.grow_right(pieces);
    }
    if excerpt.words < options.min_words {
        while excerpt.first > 0 && !is_done(&excerpt, excerpt.first) {
            excerpt.grow_left(pieces);
        }
    }
    excerpt
}

/// Cuts a cover into fragments that start and end with matches.
fn cut(
    pieces: &[Piece],
    (mut first, last): (usize, usize),
    options: &Options,
    fragments: &mut Vec<Excerpt>,
    memory: &mut Reservation,
) -> Result<()> {
    while first <= last {
        first = (first..last).find(|at| pieces[*at].is_match()).unwrap_or(last);
        let mut fragment = Excerpt::within(pieces, (first, last), options);
        if fragment.last + 1 < last {
            // The piece behind the cut may end the fragment, but does not count.
            fragment.last += 1;
            while fragment.last > first && !pieces[fragment.last].is_match() {
                fragment.shrink_right(pieces);
            }
        } else {
            fragment.last = last;
        }
        memory.push(fragments, fragment)?;
        first = fragment.last + 1;
    }
    Ok(())
}

/// Shows the fragments with the most matches and, among those, the fewest words.
fn show_fragments(
    pieces: &mut [Piece],
    covers: &[(usize, usize)],
    options: &Options,
    memory: &mut Reservation,
) -> Result<()> {
    let mut fragments = Vec::new();
    for cover in covers {
        if fragments.len() < super::PIECES_MAX {
            cut(pieces, *cover, options, &mut fragments, memory)?;
        }
    }
    // The buffer of the stable sort.
    memory.grow(size_of_val(fragments.as_slice()))?;
    fragments.sort_by_key(|fragment| {
        fiber::charge(5);
        (Reverse(fragment.matches), fragment.words)
    });
    let mut shown = Vec::<Excerpt>::new();
    for fragment in fragments {
        fiber::charge(10 + shown.len());
        let is_apart = shown.iter().all(|other| fragment.last < other.first || other.last < fragment.first);
        if is_apart && (shown.len() as i64) < options.max_fragments {
            let fragment = with_context(pieces, fragment, options);
            fragment.show(pieces);
            shown.push(fragment);
        }
    }
    Ok(())
}

/// Adds words on both sides, up to the longest excerpt or to another fragment.
fn with_context(pieces: &[Piece], fragment: Excerpt, options: &Options) -> Excerpt {
    let (mut wider, half) = (fragment, (options.max_words - fragment.words) / 2);
    while wider.first > 0 && wider.words - fragment.words < half && !pieces[wider.first - 1].is_shown {
        wider.grow_left(pieces);
    }
    while wider.first < fragment.first && !pieces[wider.first].is_good_end(options) {
        wider.count(pieces[wider.first], -1);
        wider.first += 1;
    }
    while wider.words < options.max_words && pieces.get(wider.last + 1).is_some_and(|next| !next.is_shown) {
        wider.grow_right(pieces);
    }
    while wider.last > fragment.last && !pieces[wider.last].is_good_end(options) {
        wider.shrink_right(pieces);
    }
    wider
}
