//! `ts_headline`: the excerpts of a document that show best why it matches, with the matching words marked.

mod covers;
mod excerpts;
mod options;

pub use options::Options;

use super::{
    Configuration, LEXEME_BYTES_MAX, Position, Query,
    configuration::Reading,
    tokens::{Kind, Tokens},
    too_large,
};
use crate::{
    base::{fiber, limits::ROW_BYTES_MAX, reservation::Reservation},
    error::Result,
};

/// They take 32 MiB.
const PIECES_MAX: usize = 1 << 21;

/// A token of the document. One that matches several terms is there once for each, and counts as that many words.
#[derive(Clone, Copy)]
struct Piece {
    start: u32,
    length: u16,
    kind: Kind,
    /// Its place, if it has a lexeme.
    place: u16,
    /// The index of the term that it matches.
    term: Option<u16>,
    is_repeated: bool,
    is_shown: bool,
}

impl Piece {
    /// 1 if it counts towards the length of an excerpt.
    fn words(self) -> i64 {
        (!matches!(self.kind, Kind::Blank | Kind::Tag) && !self.kind.has_parts()).into()
    }

    fn is_match(self) -> bool {
        self.term.is_some() && !self.is_repeated
    }

    /// Whether an excerpt may start or end with it.
    fn is_good_end(self, options: &Options) -> bool {
        let is_number =
            matches!(self.kind, Kind::Scientific | Kind::Version | Kind::Decimal | Kind::Signed | Kind::Unsigned);
        let is_word = self.words() == 1 && !is_number && !matches!(self.kind, Kind::Protocol | Kind::Entity);
        self.is_match() || is_word && i64::from(self.length) > options.short_word
    }
}

fn pieces(
    configuration: &Configuration,
    text: &str,
    query: &Query<'_>,
    memory: &mut Reservation,
) -> Result<Vec<Piece>> {
    let (mut pieces, mut places) = (Vec::new(), 0);
    let mut add = |piece: Piece| {
        if pieces.len() == PIECES_MAX {
            return Err(too_large(
                "document is too long for a headline",
                "Pass a part of it, for example with left().",
            ));
        }
        memory.push(&mut pieces, piece)
    };
    for (kind, start, token) in Tokens::new(text).filter(|(_, _, token)| token.len() <= LEXEME_BYTES_MAX) {
        let (reading, mut is_added) = (configuration.read(kind, token)?, false);
        places += usize::from(!matches!(reading, Reading::Skipped));
        let (start, length, place) = (start as u32, token.len() as u16, Position::new(places, 0).place);
        let piece = Piece { start, length, kind, place, term: None, is_repeated: false, is_shown: false };
        if let Reading::Lexeme(lexeme) = reading {
            fiber::charge(5 * query.nodes().len());
            for (at, _) in query.terms().rev().filter(|(_, term)| term.covers(&lexeme)) {
                add(Piece { term: Some(at as u16), is_repeated: is_added, ..piece })?;
                is_added = true;
            }
        }
        if !is_added {
            add(piece)?;
        }
    }
    Ok(pieces)
}

pub fn headline(configuration: &Configuration, text: &str, query: &Query<'_>, options: &Options) -> Result<String> {
    let memory = &mut Reservation::default();
    let mut pieces = pieces(configuration, text, query, memory)?;
    if options.highlights_all && options.max_fragments == 0 {
        pieces.iter_mut().for_each(|piece| piece.is_shown = true);
    } else {
        let covers = covers::find(&pieces, query, memory)?;
        excerpts::choose(&mut pieces, &covers, options, memory)?;
    }
    let (mut out, mut has_fragment, mut is_in_fragment) = (String::new(), false, false);
    for piece in pieces.iter().filter(|piece| !piece.is_repeated) {
        fiber::charge(10);
        if piece.is_shown {
            if has_fragment && !is_in_fragment {
                out.push_str(&options.delimiter);
            }
            let token = &text[piece.start as usize..][..usize::from(piece.length)];
            match piece.kind {
                Kind::Tag if !options.highlights_all => out.push(' '),
                kind if kind.has_parts() => {}
                _ if piece.is_match() => out.extend([options.start.as_str(), token, options.stop.as_str()]),
                _ => out.push_str(token),
            }
            if out.len() > ROW_BYTES_MAX {
                return Err(too_large("headline is too long", "Use shorter markers, or fewer words."));
            }
        }
        (has_fragment, is_in_fragment) = (has_fragment || piece.is_shown, piece.is_shown);
    }
    Ok(out)
}
