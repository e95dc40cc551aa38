use super::{
    Search, key_column,
    matcher::{Matcher, Origin, Step},
    trigram,
};
use std::collections::BTreeSet;

/// The tokens of each row. Its number is its primary key.
type Rows = Vec<BTreeSet<Vec<u8>>>;

fn holds(search: &Search, tokens: &BTreeSet<Vec<u8>>) -> bool {
    match search {
        Search::All => true,
        Search::Item(item) => tokens.contains(item),
        Search::Prefix(prefix) => tokens.iter().any(|token| token.starts_with(prefix)),
        Search::AtLeast(needed, parts) => parts.iter().filter(|part| holds(part, tokens)).count() >= *needed,
    }
}

/// The rows that a matcher finds, and the number of entries that it reads.
fn run(search: &Search, rows: &Rows) -> (Vec<usize>, usize) {
    let columns = Vec::from_iter(rows.iter().map(|tokens| Vec::from_iter(tokens.iter().map(|it| key_column(it)))));
    let (mut matcher, mut found, mut read) = (Matcher::new(search), Vec::new(), 0);
    loop {
        match matcher.step() {
            Step::Match(key) => found.push(usize::from(u16::from_be_bytes([key[0], key[1]]))),
            Step::Read(list, from) => {
                let is_listed = |own: &Vec<u8>| match &list.origin {
                    Origin::Token(column) => own == column,
                    Origin::Union(starts) => starts.iter().any(|start| own.starts_with(start)),
                    Origin::Rows => true,
                };
                let keys = (0..rows.len()).map(|row| (row, (row as u16).to_be_bytes()));
                let keys = keys.filter(|(row, key)| &key[..] >= from && columns[*row].iter().any(is_listed));
                let keys = Vec::from_iter(keys.map(|(_, key)| key.to_vec()).take(list.portion));
                (list.is_ended, read) = (keys.len() < list.portion, read + keys.len());
                list.keys.extend(keys);
            }
            Step::Skipped => {}
            Step::End => return (found, read),
        }
    }
}

struct Dice(u64);

impl Dice {
    fn below(&mut self, count: usize) -> usize {
        self.0 += 1;
        xxhash_rust::xxh3::xxh3_64(&self.0.to_be_bytes()) as usize % count
    }

    fn token(&mut self) -> Vec<u8> {
        vec![self.below(4) as u8, self.below(4) as u8]
    }

    fn search(&mut self, depth: usize) -> Search {
        let (kind, count) = (self.below(if depth == 0 { 2 } else { 6 }), 2 + self.below(3));
        let mut parts = |count: usize, depth: usize| Vec::from_iter((0..count).map(|_| self.search(depth)));
        match kind {
            0 => Search::Item(self.token()),
            1 => Search::Prefix(self.token()[..1].to_vec()),
            2 | 3 => Search::all_of(parts(count, depth - 1)),
            4 => Search::any_of(parts(count, depth - 1)),
            _ => Search::at_least(2, parts(count, depth - 1)),
        }
    }
}

#[test]
fn the_matcher_finds_the_rows_that_meet_a_search_and_those_with_too_many_tokens() {
    let (mut dice, mut partial) = (Dice(0), 0);
    for _ in 0..200 {
        let mut rows = Rows::from_iter((0..80).map(|_| (0..dice.below(6)).map(|_| dice.token()).collect()));
        rows[dice.below(80)] = BTreeSet::from([Vec::new()]);
        let search = dice.search(3);
        let is_wanted = |row: &usize| holds(&search, &rows[*row]) || rows[*row].contains(&Vec::new());
        let wanted = Vec::from_iter((0..rows.len()).filter(is_wanted));
        assert_eq!(run(&search, &rows).0, wanted, "{search:?}");
        partial += usize::from((2..80).contains(&wanted.len()));
    }
    assert!(partial > 100, "only {partial} searches told rows apart");
}

#[test]
fn a_search_that_is_too_large_or_too_deep_loses_no_row() {
    let mut dice = Dice(0);
    let rows = Rows::from_iter((0..80).map(|_| (0..3).map(|_| dice.token()).collect()));
    let mut item = || Search::Item(dice.token());
    let wide = Search::any_of((0..400).map(|_| Search::all_of([item(), item(), item()])));
    let deep = (0..40).fold(item(), |inner, _| Search::any_of([item(), Search::all_of([item(), inner])]));
    for search in [wide, deep] {
        let (found, _) = run(&search, &rows);
        let wanted = Vec::from_iter((0..rows.len()).filter(|row| holds(&search, &rows[*row])));
        assert!(!wanted.is_empty() && wanted.iter().all(|row| found.contains(row)));
    }
}

#[test]
fn a_rare_token_spares_the_entries_of_common_ones() {
    let tokens =
        |row: usize| [vec![1], vec![2 + row as u8 % 2]].into_iter().chain((row % 1000 == 500).then(|| vec![9]));
    let rows = Rows::from_iter((0..3000).map(|row| tokens(row).collect()));
    let all_of = |items: &[u8]| Search::all_of(items.iter().map(|item| Search::Item(vec![*item])));
    let (found, read) = run(&all_of(&[1, 2, 9]), &rows);
    assert!(found == [500, 1500, 2500] && read < 100, "{found:?} after {read} entries");
    let (found, read) = run(&all_of(&[2, 3, 9]), &rows);
    assert!(found.is_empty() && read < 100, "{found:?} after {read} entries");
    assert!(run(&all_of(&[1, 2]), &rows).1 > 3000, "without the rare token, the count sees all entries");
}

fn trigram_items(text: &str) -> BTreeSet<Vec<u8>> {
    let mut items = BTreeSet::new();
    let mut add = |item: &[u8]| {
        items.insert(item.to_vec());
        Some(())
    };
    trigram::each_item(text, &mut add);
    items
}

#[test]
fn a_pattern_finds_a_text_in_any_case() {
    let pairs =
        [("İSTANBUL", "istanbul"), ("istanbul", "İST%"), ("ΟΔΟΣ", "%δος"), ("Waſſer", "_ASSER"), ("ẞab", "ßAB")];
    for (text, pattern) in pairs {
        let search = trigram::like(pattern);
        assert!(holds(&search, &trigram_items(text)), "{text} ILIKE {pattern}");
    }
    assert!(!holds(&trigram::like("%stan"), &trigram_items("istanbul")));
    assert_eq!(trigram::like("%ab%"), Search::All);
}
