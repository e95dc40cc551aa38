//! Fuzzes the pass that finds the shape of a statement against the parser.

use super::seeds;
use distdb::{
    env::sim::Random,
    sql::parse::{
        literal_roles::{Role, roles},
        names_in,
        normalize::{Constants, fingerprint},
        script,
        shape::{Literal, LiteralKind, Shape},
    },
};
use std::collections::BTreeMap;

/// What begins, ends or hides a literal, separated by `|`.
const PIECES: &str = "'|'|'|''|'a'|'1'|E'|e|\\|\\'|\"|\"1\"|--|/*|*/|\n|\r| | |-|+|*|/|.|..|0|7|7|2147483648|1.5|e5|_|0x|$|$$|$a$|\
                      $1|U&|&|n|b|x|é|\0|;|,|::|:| OR a = | UESCAPE ";
const FRAMES: [(&str, &str); 6] = [
    ("SELECT a FROM t WHERE a = ", ""),
    ("SELECT a FROM t WHERE a = '", "' AND b = 1"),
    ("UPDATE t SET a = E'", "' WHERE b = '2'"),
    ("/* 1 */ INSERT INTO t1 VALUES (1", ", 'x');"),
    ("DELETE FROM t WHERE a", " = -5 -- 6"),
    ("SELECT \"a", "\" FROM t WHERE a IN (1, 2) ORDER BY 1"),
];
const TEXTS: usize = 20_000;

/// The texts in which `shape_of` finds other literals than the parser, and those that the parser reads differently from an earlier
/// text with the same key.
fn disagreements(seed: u64, shape_of: fn(&str) -> Option<Shape<'_>>) -> [Vec<String>; 2] {
    let (mut random, pieces) = (Random::new(seed, 0), Vec::from_iter(PIECES.split('|')));
    let mut below = |bound: usize| random.below(bound as u64) as usize;
    let (mut misplaced, mut confused, mut known, mut compared) = (Vec::new(), Vec::new(), BTreeMap::new(), 0);
    for _ in 0..TEXTS {
        let (before, after) = FRAMES[below(FRAMES.len())];
        let inside: String = (0..below(7)).map(|_| pieces[below(pieces.len())]).collect();
        let text = format!("{before}{inside}{after}");
        let Some(shape) = shape_of(&text) else { continue };
        // A session plans the text itself if it cannot read a literal.
        if shape.literals.iter().any(|literal| shape.content(literal).is_none()) {
            continue;
        }
        let reading = script(&text).ok().map(|statements| {
            let mut names = names_in(&text);
            names.retain(|name| name.bytes().all(|byte| byte.is_ascii_alphabetic()));
            (statements.len(), roles(&statements[0], &shape), names, fingerprint(&text, Constants::All))
        });
        if reading.is_some() && !shape.agrees_with_parser() {
            misplaced.push(text.clone());
        }
        if let Some(first) = known.get(&shape.key()) {
            compared += 1;
            confused.extend((reading.as_ref() != Some(first)).then(|| text.clone()));
        } else if let Some(reading) = reading.filter(|(_, roles, ..)| !roles.contains(&Role::Fixed)) {
            known.insert(shape.key(), reading);
        }
    }
    assert!(compared > TEXTS / 20, "only {compared} texts share a key");
    [misplaced, confused]
}

#[test]
fn a_shape_has_the_literals_that_the_parser_finds() {
    for seed in seeds(1..2) {
        assert_eq!(disagreements(seed, |text| Shape::of(text)).concat(), Vec::<String>::new(), "seed {seed}");
    }
}

#[test]
fn a_scanner_that_takes_backslashes_for_escapes_is_found_out() {
    fn broken(text: &str) -> Option<Shape<'_>> {
        let (mut literals, mut start, mut bytes) = (Vec::new(), None, text.bytes().enumerate());
        while let Some((at, byte)) = bytes.next() {
            match (byte, start) {
                (b'\\', Some(_)) => _ = bytes.next(),
                (b'\'', None) => start = Some(at),
                (b'\'', Some(_)) => literals.push(Literal { bytes: start.take()?..at + 1, kind: LiteralKind::String }),
                _ => {}
            }
        }
        Some(Shape { text, literals })
    }
    let [misplaced, confused] = disagreements(1, broken);
    assert!(!misplaced.is_empty() && !confused.is_empty(), "{} and {}", misplaced.len(), confused.len());
}
