//! The script language, as far as it needs no server.

use super::{expression::Expression, statement::Statement, *};
use rand::SeedableRng;

fn samples(text: &str, count: usize) -> Result<Vec<Value>, String> {
    let (expression, mut rng) = (Expression::parse(text, &mut Names::new())?, SmallRng::seed_from_u64(1));
    (0..count).map(|_| expression.evaluate(&Variables::default(), &mut rng)).collect()
}

fn integers(text: &str, count: usize) -> Vec<i64> {
    samples(text, count).expect(text).iter().map(|value| value.integer().expect(text)).collect()
}

#[test]
fn expressions_have_the_values_that_pgbench_gives() {
    for (text, expected) in [
        ("1 + 2 * 3 - -4", "11"),
        ("-7 / 2 + 7 % -2", "-2"),
        ("7 / 2e0", "3.5"),
        ("1 | 2 << 1 + 1", "12"),
        ("~1 + 1", "-3"),
        ("NOT 1 > 2 AND NULL IS NULL", "true"),
        ("true or 1 / 0 = 1", "true"),
        ("1 + null", "NULL"),
        ("CASE WHEN 0 THEN 1 / 0 WHEN 0.5 THEN 2 ELSE 3 END", "2"),
        ("greatest(1, 2.5, 2) + int(2.5)", "4.5"),
        ("-9223372036854775808", "-9223372036854775808"),
        ("hash(10, 5432)", "-5817877081768721676"),
        ("hash_fnv1a(10, 5432)", "-7793829335365542153"),
    ] {
        assert_eq!(samples(text, 1).expect(text)[0].to_string(), expected, "{text}");
    }
    for text in
        ["1 / 0", "1 % 0", "9223372036854775807 + 1", "int(1e19)", "random(2, 1)", "true + 1", ":x", &"(".repeat(500)]
    {
        assert!(samples(text, 1).is_err(), "{text}");
    }
    assert_eq!(integers(&format!("{}1", "1+".repeat(499)), 1), [500]);
}

#[test]
fn random_functions_have_their_distributions() {
    for (text, value, probability) in [
        ("random(1, 10)", 10, 0.1),
        ("random_exponential(1, 10, 5)", 1, 0.396),
        ("random_gaussian(1, 10, 2.5)", 5, 0.194),
        ("random_zipfian(1, 10, 2)", 1, 0.645),
    ] {
        let drawn = integers(text, 10_000);
        assert_eq!((drawn.iter().min(), drawn.iter().max()), (Some(&1), Some(&10)), "{text}");
        let share = drawn.iter().filter(|it| **it == value).count() as f64 / 10_000.0;
        assert!((share - probability).abs() < 0.02, "{text}: {share}");
    }
    for size in [1, 2, 16, 37] {
        let mut permuted: Vec<i64> =
            (0..size).flat_map(|it| integers(&format!("permute({it}, {size}, 7)"), 1)).collect();
        assert!(size <= 2 || !permuted.is_sorted());
        permuted.sort_unstable();
        assert!(permuted.into_iter().eq(0..size));
    }
}

#[test]
fn quotes_comments_and_casts_are_not_taken_apart() {
    let (mut names, mut variables) = (Names::new(), Variables::default());
    let quoted = r#"E'\';', 'it''s:b;', $q$;\$q$, "x;" /* :a /* ; */ */"#;
    let text = format!("SELECT 1-:a::int, ':a', {quoted}; rest");
    let (statement, rest) = Statement::parse(&text, &mut names).expect("valid");
    variables.set(names.slot("a"), Value::Integer(-5));
    assert_eq!(statement.substituted(&variables), Ok(format!("SELECT 1- -5::int, '-5', {quoted}")));
    assert_eq!((statement.parameterized, rest), (format!("SELECT 1-$1::int, ':a', {quoted}"), "; rest"));
}

#[test]
fn a_mistake_is_reported_with_its_line() {
    for (text, expected) in [
        ("-- c\n\\set a 1 + \\\n 2\n\\set b rand(1)", "f:4: there is no function"),
        ("SELECT\n1;\n\\shell ls", "f:3: \\shell is not supported"),
        ("\n\\if 1\nSELECT 1;", "f:2: \\if has no"),
        ("\\if 1\n\\else\n\\elif 1", "f:3: \\elif cannot follow"),
        ("\\if 1\nSELECT 1;\n\\endif\n\\gset", "f:4: \\gset must follow"),
        ("\\startpipeline\nSELECT 1 \\gset", "f:2: \\gset cannot"),
        ("\\if 1\n\\startpipeline\n\\endif", "f:3: a pipeline must"),
        ("BEGIN;\nROLLBACK TO s;", "f:1: the transaction has no"),
        ("SELECT 1;\nSELECT 'a;", "f:2: the quote"),
        ("\\sleep 1 min", "f:1: write \\sleep"),
        ("COPY t FROM STDIN;", "f:1: COPY"),
        ("-- nothing", "f:1: the script has no"),
    ] {
        let error = parse::script("f", text, &mut Names::new()).err().expect(text);
        assert!(error.starts_with(expected), "{error}");
    }
}

#[test]
fn files_from_other_systems_are_decoded() {
    for bytes in [&b"\xef\xbb\xbfa\r\n"[..], b"\xff\xfea\0\n\0", b"\xfe\xff\0a\0\r"] {
        assert_eq!(decode(bytes), Ok("a\n".into()));
    }
    assert!(decode(b"a\n\xe4").is_err_and(|error| error.starts_with("line 2")));
}
