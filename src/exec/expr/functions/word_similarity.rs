//! `word_similarity` and `strict_word_similarity` of the extension `pg_trgm`: how well a text matches some part of another.

use super::{
    Call, text,
    text_search::{reserve_for_trigrams, threshold_of, trigrams, word_trigrams},
};
use crate::{
    base::{fiber, value::Value},
    error::Result,
    sql::expr::{
        kinds::{BOOL, FLOAT4, TEXT},
        registry::{Entry, ScalarKernel, operator, scalar},
    },
};
use std::collections::BTreeMap;

const fn test(symbol: &'static str, run: ScalarKernel) -> Entry {
    operator(symbol, &[TEXT, TEXT], BOOL, run).stable().reads_settings().of_extension("pg_trgm")
}

const fn distance(symbol: &'static str, run: ScalarKernel) -> Entry {
    operator(symbol, &[TEXT, TEXT], FLOAT4, run).of_extension("pg_trgm")
}

const fn function(name: &'static str, run: ScalarKernel) -> Entry {
    scalar(name, &[TEXT, TEXT], FLOAT4, run).of_extension("pg_trgm").overridable()
}

pub(crate) const ENTRIES: &[Entry] = &[
    function("word_similarity", |_, it| similarity(it, 0, Extent::Any).map(Value::Float4)),
    function("strict_word_similarity", |_, it| similarity(it, 0, Extent::Words).map(Value::Float4)),
    test("<%", |call, it| reaches(call, "<%", similarity(it, 0, Extent::Any)?)),
    test("%>", |call, it| reaches(call, "%>", similarity(it, 1, Extent::Any)?)),
    test("<<%", |call, it| reaches(call, "<<%", similarity(it, 0, Extent::Words)?)),
    test("%>>", |call, it| reaches(call, "%>>", similarity(it, 1, Extent::Words)?)),
    distance("<<->", |_, it| Ok(Value::Float4(1.0 - similarity(it, 0, Extent::Any)?))),
    distance("<->>", |_, it| Ok(Value::Float4(1.0 - similarity(it, 1, Extent::Any)?))),
    distance("<<<->", |_, it| Ok(Value::Float4(1.0 - similarity(it, 0, Extent::Words)?))),
    distance("<->>>", |_, it| Ok(Value::Float4(1.0 - similarity(it, 1, Extent::Words)?))),
];

/// Which parts of the searched text count.
#[derive(Clone, Copy, PartialEq, Eq)]
enum Extent {
    Any,
    Words,
}

/// A trigram of the searched text.
struct Occurrence {
    /// Equal trigrams have equal numbers.
    number: usize,
    is_wanted: bool,
    may_begin: bool,
    may_end: bool,
}

/// The different trigrams of an extent, and how many of them the pattern has.
#[derive(Clone, Copy, Default)]
struct Counts {
    all: usize,
    wanted: usize,
}

fn reaches(call: &Call<'_>, symbol: &str, similarity: f32) -> Result<Value> {
    Ok(Value::Bool(f64::from(similarity) >= threshold_of(symbol, call.context)?))
}

fn occurrences(searched: &str, wanted: &[[char; 3]], extent: Extent) -> Result<Vec<Occurrence>> {
    let (mut numbers, mut found) = (BTreeMap::new(), Vec::new());
    for trigram in word_trigrams(searched)? {
        fiber::charge(50);
        let (next, is_wanted) = (numbers.len(), wanted.binary_search(&trigram).is_ok());
        let (may_begin, may_end) = match extent {
            Extent::Any => (true, is_wanted),
            Extent::Words => (trigram[..2] == [' ', ' '], trigram[2] == ' '),
        };
        found.push(Occurrence { number: *numbers.entry(trigram).or_insert(next), is_wanted, may_begin, may_end });
    }
    Ok(found)
}

/// The greatest similarity between the argument at `pattern` and an extent of the other one. As in PostgreSQL the search is greedy:
/// the start of the extent only moves forward.
fn similarity(arguments: &[Value], pattern: usize, extent: Extent) -> Result<f32> {
    let _memory = reserve_for_trigrams(arguments, size_of::<Occurrence>() + size_of::<Option<usize>>())?;
    let wanted = trigrams(text(arguments, pattern)?)?;
    let all = occurrences(text(arguments, 1 - pattern)?, &wanted, extent)?;
    let score = |counts: Counts| counts.wanted as f32 / (wanted.len() + counts.all - counts.wanted).max(1) as f32;
    let mut start = all.iter().position(|it| it.is_wanted || extent == Extent::Words).unwrap_or(all.len());
    let (mut latest, mut counts, mut best) = (vec![None; all.len()], Counts::default(), 0.0_f32);
    for (end, last) in all.iter().enumerate().skip(start) {
        if latest[last.number].replace(end).is_none_or(|before| before < start) {
            counts = Counts { all: counts.all + 1, wanted: counts.wanted + usize::from(last.is_wanted) };
        }
        if !last.may_end {
            continue;
        }
        fiber::charge(5 * (end - start));
        let mut shorter = counts;
        for (place, first) in all.iter().enumerate().take(end + 1).skip(start) {
            if first.may_begin && score(shorter) > score(counts) {
                (start, counts) = (place, shorter);
            }
            if latest[first.number] == Some(place) {
                shorter = Counts { all: shorter.all - 1, wanted: shorter.wanted - usize::from(first.is_wanted) };
            }
        }
        best = best.max(score(counts));
    }
    Ok(best)
}
