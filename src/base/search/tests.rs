//! Fuzzes the parsers and what consumes their results. `tests/sql/text_search*.slt` has the expected values.

use super::{
    Configuration, Node, Query, Vector,
    configuration::{Document, Syntax, built_in},
    formats,
    headline::{Options, headline},
    language::Language,
    matching::matches,
    query::{NODES_MAX, Operator},
    rank::{self, DEFAULT_WEIGHTS},
    rewrite::rewrite,
    syntax,
    tokens::Tokens,
};
use crate::{
    base::{fiber::Fiber, generate::Generator, sqlstate::SqlState},
    error::Result,
};

const ROUNDS: u64 = 10_000;
/// The first is a space.
const PIECES: &str = " ¦a¦bc¦com¦the¦cats¦or¦e¦1¦23¦99999¦é¦İ¦中¦\u{301}¦.¦..¦-¦_¦@¦/¦:¦://¦~¦+¦&¦|¦!¦(¦)¦;¦#¦<¦>¦<->¦<2>¦\"¦'¦\\¦*¦A¦,¦=\
    ¦<a¦<script>¦<!--¦-->¦&amp;¦MaxWords=¦MinWords=¦MaxFragments=";

fn any_text(random: &mut Generator) -> String {
    let pieces: Vec<&str> = PIECES.split('¦').collect();
    (0..random.below(12)).map(|_| pieces[random.below(pieces.len())]).collect()
}

fn any_query(random: &mut Generator, depth: usize) -> String {
    match random.below(if depth == 0 { 1 } else { 5 }) {
        0 => ["cat", "dog", "c:*", "bird:AD", "the"][random.below(5)].to_owned(),
        1 => format!("!{}", any_query(random, depth - 1)),
        _ => {
            let operator = ["&", "|", "<->", "<0>", "<3>"][random.below(5)];
            format!("({} {operator} {})", any_query(random, depth - 1), any_query(random, depth - 1))
        }
    }
}

fn english() -> Configuration {
    Configuration::built_in(Language::ENGLISH.configuration_oid()).unwrap()
}

fn parse_query(text: &str) -> Result<Query<'static>> {
    syntax::query(text, &mut |builder, term| builder.term(term))
}

fn vector_of(configuration: &Configuration, text: &str) -> Result<Vec<u8>> {
    let mut document = Document::new(configuration);
    document.add(text)?;
    document.finish()
}

fn written(write: impl FnOnce(&mut Vec<u8>)) -> Vec<u8> {
    let mut out = Vec::new();
    write(&mut out);
    out
}

fn text_of(query: &Query<'_>) -> String {
    String::from_utf8(written(|out| formats::write_query(query, out))).unwrap()
}

/// Changes or cuts off a byte.
fn damaged(mut bytes: Vec<u8>, random: &mut Generator) -> Vec<u8> {
    let at = random.below(bytes.len());
    match random.below(3) {
        0 => bytes.truncate(at),
        _ => bytes[at] ^= 1 << random.below(8),
    }
    bytes
}

fn check_vector(bytes: &[u8]) -> Vec<u8> {
    let text = String::from_utf8(written(|out| formats::write_vector(Vector::new(bytes), out))).unwrap();
    let sent = written(|out| formats::send_vector(Vector::new(bytes), out));
    assert_eq!(syntax::vector(&text).unwrap(), bytes, "{text}");
    assert_eq!(formats::receive_vector(&sent).unwrap(), bytes, "{text}");
    sent
}

fn check_query(query: &Query<'_>) -> Vec<u8> {
    let (text, sent) = (text_of(query), written(|out| formats::send_query(query, out)));
    assert_eq!(text_of(&parse_query(&text).unwrap()), text);
    assert_eq!(&Query::decode(&query.encode()).unwrap(), query, "{text}");
    assert_eq!(formats::receive_query(&sent).unwrap(), query.encode(), "{text}");
    sent
}

#[test]
fn tokens_make_up_any_text() {
    for seed in 0..ROUNDS {
        let text = any_text(&mut Generator::new(seed));
        let tokens = Tokens::new(&text).filter(|(kind, ..)| !kind.has_parts());
        assert_eq!(tokens.map(|(_, _, token)| token).collect::<String>(), text, "seed {seed}");
    }
}

#[test]
fn what_is_read_can_be_written_and_read_again() {
    let configurations: Vec<Configuration> = built_in().filter_map(|(oid, ..)| Configuration::built_in(oid)).collect();
    let (mut accepted, mut refused) = (0, 0);
    for seed in 0..ROUNDS {
        let random = &mut Generator::new(seed);
        let (text, configuration) = (any_text(random), &configurations[random.below(configurations.len())]);
        for vector in [syntax::vector(&text), vector_of(configuration, &text)].into_iter().flatten() {
            let sent = damaged(check_vector(&vector), random);
            _ = formats::receive_vector(&sent).map(|vector| check_vector(&vector));
            written(|out| formats::write_vector(Vector::new(&damaged(vector, random)), out));
        }
        let typed =
            [Syntax::Words, Syntax::Phrase, Syntax::WebSearch].map(|it| configuration.query(&text, it).unwrap());
        let strict = [parse_query(&text), configuration.query(&text, Syntax::Operators)];
        *(if strict[0].is_ok() { &mut accepted } else { &mut refused }) += 1;
        for query in strict.into_iter().flatten().chain(typed) {
            let sent = damaged(check_query(&query), random);
            _ = formats::receive_query(&sent).map(|bytes| check_query(&Query::decode(&bytes).unwrap()));
            _ = Query::decode(&damaged(query.encode(), random)).map(|query| text_of(&query));
        }
        _ = Options::parse(&text);
    }
    assert!(accepted > ROUNDS / 10 && refused > ROUNDS / 10, "{accepted} accepted, {refused} refused");
}

#[test]
fn any_query_applies_to_any_document() {
    let (english, mut matched) = (english(), 0);
    for seed in 0..ROUNDS {
        let random = &mut Generator::new(seed);
        let words = ["cat ", "dog ", "the ", "cow-bird ", "<b>", "12, "];
        let text: String = (0..random.below(20)).map(|_| words[random.below(words.len())]).collect();
        let (bytes, query) =
            (vector_of(&english, &text).unwrap(), english.query(&any_query(random, 3), Syntax::Operators).unwrap());
        let (vector, normalization) = (Vector::new(&bytes), random.below(64) as i32);
        let is_match = matches(&query, &vector).unwrap();
        matched += u64::from(is_match);
        assert_eq!(
            matches(&query.negated().unwrap(), &vector).unwrap(),
            !is_match && query.root().is_some(),
            "seed {seed}"
        );
        assert!(rank::by_frequency(DEFAULT_WEIGHTS, vector, &query, normalization) >= 0.0, "seed {seed}");
        assert!(rank::by_cover_density(DEFAULT_WEIGHTS, vector, &query, normalization).unwrap() >= 0.0, "seed {seed}");

        let (least, most, fragments) =
            (random.below(5) as i64 - 1, random.below(8) as i64 - 1, random.below(4) as i64 - 1);
        let options =
            format!("MinWords={least} MaxWords={most} MaxFragments={fragments} HighlightAll={}", random.below(2));
        if let Ok(options) = Options::parse(&options) {
            headline(&english, &text, &query, &options).unwrap();
        }
        let all = Options::parse("HighlightAll=on StartSel='' StopSel=\"\"").unwrap();
        assert_eq!(headline(&english, &text, &query, &all).unwrap(), text, "seed {seed}");

        let substitute = english.query(&any_query(random, 1), Syntax::Operators).unwrap();
        check_query(&rewrite(&query, &parse_query(&any_query(random, 1)).unwrap(), &substitute).unwrap());
    }
    assert!((ROUNDS / 5..ROUNDS * 4 / 5).contains(&matched), "{matched} matched");
}

/// The slices of work that a fiber takes for it.
fn slices(work: impl FnOnce()) -> usize {
    let mut fiber = Fiber::new(work).unwrap();
    (1..).find(|_| fiber.resume().is_some() || fiber.has_overflowed()).filter(|_| !fiber.has_overflowed()).unwrap()
}

#[test]
fn repeated_pieces_take_linear_work() {
    let work = |piece: &str, count: usize| slices(|| assert!(Tokens::new(&piece.repeat(count)).count() > 0));
    for piece in ["a_", "a1@", "1.", "a-1-", "a.b1@", "<!--", "<a '", "&a", "./", "/..", "/~", "é-"] {
        let (short, long) = (work(piece, 10_000), work(piece, 40_000));
        assert!(long <= 6 * short, "{piece}: {short} and {long} slices");
    }
    // The control: the measure grows with the work.
    assert!(work("a ", 160_000) > 6 * work("a ", 10_000));
}

#[test]
fn the_deepest_queries_work_and_larger_ones_are_refused() {
    let (english, options) = (english(), Options::parse("").unwrap());
    let bytes = vector_of(&english, "cat cat").unwrap();
    let negations = "!".repeat(NODES_MAX - 1) + "cat";
    let phrase = "cat <0> (".repeat(NODES_MAX / 4) + "cat" + &")".repeat(NODES_MAX / 4);
    slices(|| {
        for text in [&negations, &phrase] {
            let query = parse_query(text).unwrap();
            check_query(&query);
            assert!(matches(&query, &Vector::new(&bytes)).unwrap());
            assert!(headline(&english, "cat", &query, &options).unwrap().contains("cat"));
            assert_eq!(rewrite(&query, &query, &query).unwrap_err().state(), SqlState::PROGRAM_LIMIT_EXCEEDED);
        }
    });
    for text in [format!("!{negations}"), "(".repeat(2 * NODES_MAX), "a".repeat(3000)] {
        assert_eq!(parse_query(&text).unwrap_err().state(), SqlState::PROGRAM_LIMIT_EXCEEDED);
    }
    let distinct_words: String = (0..1100).map(|number| format!("{}{number} ", "a".repeat(1000))).collect();
    assert_eq!(syntax::vector(&distinct_words).unwrap_err().state(), SqlState::PROGRAM_LIMIT_EXCEEDED);
}

/// Rows and index entries have these bytes.
#[test]
fn stored_forms_stay() {
    let vector = b"\0\0\0\x18\0\0\0\x02\0a\0\xff\xfe\xff\xf4\x01bc\0\0\0\0\0\0\0\0\x07";
    assert_eq!(syntax::vector("bc a:2A").unwrap(), vector);
    let query = parse_query("!a:*B <3> b").unwrap();
    assert_eq!(query.nodes().last(), Some(&Node::Binary(Operator::Phrase(3), 1, 2)));
    assert_eq!(
        query.encode(),
        b"\0\0\0\x04\0\0\0\x04\0\xff\xfc\x04\xf1\x41\x10\xf9b\0\0\x03\x04\x68\x48\x41\x43a\0\x14"
    );
}
