//! Which rows a client asks for: drawn before the clock starts, so that drawing costs no engine anything, and so that each
//! client of distdb gets rows that its core owns.

use crate::{
    rows::{Key, Order, key, missing_key, mix},
    workload::{Choice, Operation, Workload},
};
use rand::{RngExt, SeedableRng, rngs::SmallRng};
use rand_distr::{Distribution, Zipf};
use std::ops::Range;

/// How uneven the zipfian choice is.
const SKEW: f64 = 0.99;
/// Rows that the skewed choice is made from before they are spread over those that exist: as YCSB does it.
const SKEWED_ROWS: f64 = 1e10;
/// Requests drawn for all clients together; those who need more begin again.
const DRAWN: usize = 1 << 21;
/// The most rows that one workload adds to those that are there; who needs more writes them again.
pub const NEW_ROWS: u32 = 1 << 20;

/// Who asks, and where rows lie: engines that split them by core say so, for others there is one place.
pub struct Places<'a> {
    /// Client `n` is at place `n`, modulo their number.
    pub clients: usize,
    pub count: usize,
    pub of: &'a dyn Fn(&Key) -> usize,
}

/// The rows of one client.
#[derive(Default)]
pub struct Requests {
    /// What it reads and writes, by number: once through when it fills, else again and again. For [`Choice::Latest`] its
    /// rows in the order in which they were written.
    pub chosen: Vec<u32>,
    /// For [`Choice::Latest`]: how far from the end of them, again and again.
    pub back: Vec<u32>,
    /// Rows that are not there and that it may add.
    pub new: Vec<u32>,
}

/// The key of a row in a workload.
pub fn key_in(workload: &Workload, number: u32) -> Key {
    match workload.choice {
        Choice::InOrder => key(Order::Sequential, number.into()),
        Choice::Missing => missing_key(number.into()),
        _ => key(Order::Hashed, number.into()),
    }
}

/// Draws for every client. Rows from number `new` on are not there yet.
pub fn draw(workload: &Workload, records: u32, new: u32, places: &Places) -> Vec<Requests> {
    let mut clients: Vec<Requests> = Vec::new();
    clients.resize_with(places.clients, Requests::default);
    match workload.choice {
        Choice::InOrder | Choice::Shuffled => {
            deal(workload, 0..records, places, &mut clients, |client| &mut client.chosen)
        }
        Choice::Latest => {
            deal(workload, 0..records, places, &mut clients, |client| &mut client.chosen);
            for (number, client) in clients.iter_mut().enumerate() {
                client.back = distances(client.chosen.len(), DRAWN / places.clients, number as u64);
            }
        }
        Choice::Uniform | Choice::Zipfian | Choice::Missing => {
            for (number, client) in clients.iter_mut().enumerate() {
                let own = |row| (places.of)(&key_in(workload, row)) == number % places.count;
                client.chosen = choose(workload, records, number as u64, DRAWN / places.clients, own);
            }
        }
    }
    if !workload.fills() && workload.operations.iter().any(|(operation, _)| *operation == Operation::Insert) {
        deal(workload, new..new + NEW_ROWS, places, &mut clients, |client| &mut client.new);
    }
    clients
}

/// Gives each row to one of the clients at its place, in turn.
fn deal(
    workload: &Workload,
    rows: Range<u32>,
    places: &Places,
    clients: &mut [Requests],
    rows_of: fn(&mut Requests) -> &mut Vec<u32>,
) {
    let mut turns = vec![0; places.count];
    for row in rows {
        let place = (places.of)(&key_in(workload, row));
        let at_place = (places.clients.saturating_sub(place)).div_ceil(places.count);
        if at_place > 0 {
            rows_of(&mut clients[place + turns[place] % at_place * places.count]).push(row);
            turns[place] += 1;
        }
    }
}

fn choose(workload: &Workload, records: u32, seed: u64, count: usize, own: impl Fn(u32) -> bool) -> Vec<u32> {
    let mut random = SmallRng::seed_from_u64(seed);
    let skewed = Zipf::new(SKEWED_ROWS, SKEW).ok().filter(|_| workload.choice == Choice::Zipfian);
    let any = std::iter::repeat_with(|| match &skewed {
        Some(ranks) => (mix(ranks.sample(&mut random) as u64) % u64::from(records)) as u32,
        None => random.random_range(0..records),
    });
    any.filter(|row| own(*row)).take(count).collect()
}

fn distances(rows: usize, count: usize, seed: u64) -> Vec<u32> {
    let mut random = SmallRng::seed_from_u64(seed);
    let Ok(ranks) = Zipf::new(rows.max(1) as f64, SKEW) else { return vec![0] };
    (0..count).map(|_| ranks.sample(&mut random) as u32 - 1).collect()
}

#[cfg(test)]
mod tests {
    use super::*;

    const RECORDS: u32 = 10_000;

    fn drawn(name: &str, places: &Places) -> (&'static Workload, Vec<Requests>) {
        let workload = Workload::named(name).unwrap();
        let places = Places { clients: workload.clients.unwrap_or(2), ..*places };
        (workload, draw(workload, RECORDS, RECORDS, &places))
    }

    fn one_place() -> Places<'static> {
        Places { clients: 0, count: 1, of: &|_| 0 }
    }

    /// Two places, by the key's last bit.
    fn two_places() -> Places<'static> {
        Places { clients: 0, count: 2, of: &|key| usize::from(key[15] & 1) }
    }

    #[test]
    fn a_fill_writes_every_row_once_wherever_it_lies() {
        for places in [one_place(), two_places()] {
            let (_, clients) = drawn("fill-random", &places);
            let mut all: Vec<u32> = clients.iter().flat_map(|client| client.chosen.clone()).collect();
            all.sort_unstable();
            assert!(all.into_iter().eq(0..RECORDS));
        }
    }

    #[test]
    fn clients_ask_for_rows_of_their_own_place() {
        let places = two_places();
        for name in ["read-random", "read-missing", "ycsb-d", "ycsb-e", "sync-1", "sync-16"] {
            let (workload, clients) = drawn(name, &places);
            for (number, client) in clients.iter().enumerate() {
                assert!(!client.chosen.is_empty());
                let rows = client.chosen.iter().chain(&client.new);
                rows.for_each(|row| assert_eq!((places.of)(&key_in(workload, *row)), number % 2));
            }
        }
    }

    #[test]
    fn the_skewed_choice_has_favourites_and_the_even_one_has_none() {
        let share_of_first = |name| {
            let (_, clients) = drawn(name, &one_place());
            let mut times = vec![0u32; RECORDS as usize];
            clients[0].chosen.iter().for_each(|row| times[*row as usize] += 1);
            f64::from(*times.iter().max().unwrap()) / clients[0].chosen.len() as f64
        };
        // The first of 10^10 ranks is drawn once in 26.5 times.
        assert!((share_of_first("ycsb-c") - 1.0 / 26.5).abs() < 0.003);
        assert!(share_of_first("read-random") < 0.001);
    }

    #[test]
    fn the_latest_rows_are_read_most() {
        let (_, clients) = drawn("ycsb-d", &one_place());
        let back = &clients[0].back;
        let near = back.iter().filter(|distance| **distance < 100).count();
        assert!(near * 2 > back.len() && back.iter().all(|distance| *distance < RECORDS / 2));
    }
}
