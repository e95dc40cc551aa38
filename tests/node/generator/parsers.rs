//! Mutation fuzzing of the PL/pgSQL and JSON path parsers. What they accept is also run.
//!
//! `DISTDB_PARSER_FIRST` is the first seed and `DISTDB_PARSER_SEEDS` their number.

use super::{Trial, statements::pick, variable};
use distdb::base::generate::Random;
use std::collections::BTreeMap;

struct Language {
    /// Valid texts.
    samples: &'static [&'static str],
    /// Texts in five parts, of which the second and the fourth can be repeated equally often.
    nestings: &'static [[&'static str; 5]],
    /// Parses the string at `@`. It has no timeout, which would hide a parser that loops.
    parse: &'static str,
    run: &'static str,
}

const PLPGSQL: Language = Language {
    samples: &[
        "<<top>> DECLARE c CONSTANT int NOT NULL := 1; v t.b%TYPE DEFAULT 'é'; m ALIAS FOR $1; BEGIN RETURN NEXT top.c + m; END top",
        "#variable_conflict use_column\nDECLARE r t%ROWTYPE; BEGIN SELECT * INTO STRICT r FROM t WHERE id = n; r.a := 2; END",
        "DECLARE v int[] = ARRAY[1, 2]; j jsonb; BEGIN v[n + 1] := 3; j['k'] = '1'; FOREACH n IN ARRAY v LOOP NULL; END LOOP; END",
        "BEGIN IF n > 1 THEN RETURN; ELSIF n IS NULL THEN n := 0; ELSE PERFORM abs(n); END IF; /* a */ END -- b",
        "BEGIN CASE n WHEN 1, 2 THEN NULL; ELSE RETURN; END CASE; CASE WHEN NOT FOUND THEN ASSERT n = 1, 'no'; END CASE; END",
        "BEGIN <<l>> FOR i IN REVERSE 5..1 BY 2 LOOP CONTINUE l WHEN i = 3; WHILE n < 3 LOOP EXIT l; END LOOP; END LOOP l; END",
        "DECLARE r record; BEGIN FOR r IN SELECT a FROM t LIMIT 2 LOOP RETURN NEXT r.a; END LOOP; RETURN QUERY VALUES (1); END",
        "BEGIN EXECUTE $q$SELECT $1$q$ INTO n USING 2; FOR n IN EXECUTE 'SELECT 1' LOOP RETURN QUERY EXECUTE 'SELECT 2'; END LOOP; END",
        "DECLARE c CURSOR (k int) FOR SELECT k; BEGIN OPEN c(1); FETCH NEXT FROM c INTO n; CLOSE c; FOR r IN c(k := 2) LOOP END LOOP; END",
        "DECLARE \"C\" refcursor; BEGIN OPEN \"C\" NO SCROLL FOR SELECT 1; MOVE \"C\"; RAISE DEBUG '% %%', n; END",
        "DECLARE m text; BEGIN RAISE EXCEPTION 'a %', n USING ERRCODE = '22012', HINT = 'b'; EXCEPTION WHEN division_by_zero \
         OR SQLSTATE '23505' THEN GET STACKED DIAGNOSTICS m = MESSAGE_TEXT; WHEN OTHERS THEN RAISE; END",
        "BEGIN UPDATE t SET a = n WHERE id = 1 RETURNING a INTO n; GET DIAGNOSTICS n = ROW_COUNT; IF false THEN COMMIT; END IF; END",
    ],
    nestings: &[
        ["BEGIN ", "BEGIN ", "NULL;", " END;", " END"],
        ["BEGIN ", "IF true THEN ", "NULL;", " END IF;", " END"],
        ["BEGIN ", "LOOP ", "RETURN;", " END LOOP;", " END"],
        ["BEGIN ", "CASE n WHEN 1 THEN ", "NULL;", " END CASE;", " END"],
        ["BEGIN ", "BEGIN EXCEPTION WHEN OTHERS THEN ", "NULL;", " END;", " END"],
        ["BEGIN n := ", "(", "1", ")", "; END"],
        ["DECLARE j jsonb; BEGIN j", "[0]", " := '1'", "", "; END"],
    ],
    parse: "CREATE FUNCTION f(n int) RETURNS SETOF int LANGUAGE plpgsql AS @",
    run: "SELECT count(*) FROM f(1)",
};

const JSON_PATH: Language = Language {
    samples: &[
        "strict $.a[0, 1 to last - 1].type()",
        r#"lax $."b".*.size()"#,
        "$.**{1 to last} ? (@ >= 1.5e0 && @ != $v || !(@ == null))",
        r#"$.b ? (exists(@.c) && @.c like_regex "^é.*\\d?" flag "i").keyvalue()"#,
        r#"$.a[*] ? ((@ starts with "\u00e9\n") is unknown)"#,
        r#"-$.a[0].double().abs() + 7 % 2 * ($"v" / 3).floor().ceiling()"#,
        "$.**{2} <> true || $.a[$.a[0]] < 10",
    ],
    nestings: &[
        ["", "(", "$", ")", ""],
        ["", "-", "1", "", ""],
        ["", "$[", "0", "]", ""],
        ["", "!(", "1 == 1", ")", ""],
        ["$", " ? (exists(@", "", "))", ""],
        ["$", ".a", "", " + 1", ""],
    ],
    parse: "SELECT jsonb_path_exists('null', @, '{\"v\": 2}', true)",
    run: r#"SELECT jsonb_path_query('{"a": [1, 2.5, "x", null, [true]], "b": {"c": "é1"}}', @, '{"v": 2}')"#,
};

/// Unfinished lexemes, numbers at the limits of types, and characters of several bytes.
const ODD_TOKENS: &[&str] = &[
    "'",
    "\"",
    "\\",
    "$$",
    "/*",
    "--",
    "E'\\",
    "U&\"",
    "\\ud800",
    "$0",
    "$99999999999",
    "0",
    "-1",
    "2147483647",
    "-2147483648",
    "9223372036854775807",
    "18446744073709551616",
    "1e",
    "1e400",
    "1e-99999",
    "..",
    "ß",
    "İ",
    "𝄞",
    "\u{a0}",
    "\n",
];

/// Words and single other characters, each with the spaces after it.
fn tokens(mut text: &str) -> Vec<&str> {
    let mut tokens = Vec::new();
    while let Some(first) = text.chars().next() {
        let word = text.find(|next: char| !next.is_alphanumeric() && next != '_').unwrap_or(text.len());
        let rest = text[word.max(first.len_utf8())..].trim_start();
        tokens.push(&text[..text.len() - rest.len()]);
        text = rest;
    }
    tokens
}

impl Language {
    fn mutant(&self, seed: u64) -> String {
        let random = &mut Random::new(seed, 0);
        let mut text = tokens(pick(random, self.samples));
        for _ in 0..pick(random, &[1, 1, 1, 2, 4]) {
            let start = random.below(text.len() as u64 + 1) as usize;
            let end = text.len().min(start + pick(random, &[0, 1, 1, 1, 2, 5, 1000]));
            let replacement = match random.below(4) {
                0 => Vec::new(),
                1 => vec![pick(random, ODD_TOKENS)],
                2 => text[start..end].repeat(pick(random, &[2, 3, 30])),
                _ => {
                    let other = tokens(pick(random, self.samples));
                    let from = random.below(other.len() as u64) as usize;
                    other.into_iter().skip(from).take(pick(random, &[1, 1, 3, 8])).collect()
                }
            };
            text.splice(start..end, replacement);
        }
        text.concat()
    }

    /// The SQLSTATE that a text gets, or the rule that the node has broken.
    fn attempt(&self, trial: &mut Trial, text: &str, timeout_ms: u32) -> Result<String, String> {
        let script = format!("BEGIN; {}; SET LOCAL statement_timeout = {timeout_ms}; {}", self.parse, self.run);
        let literal = format!("'{}'", text.replace('\'', "''"));
        trial.run(&script.replace('@', &literal), |_| {}).map(|outcome| outcome.sqlstate)
    }

    fn fuzz(&self) {
        let mut trial = Trial::new();
        for sample in self.samples {
            assert_eq!(self.attempt(&mut trial, sample, 0).expect(sample), "00000", "{sample}");
        }
        for [before, open, inner, close, after] in self.nestings {
            for depth in [2, 90, 450, 10_000] {
                let text = format!("{before}{}{inner}{}{after}", open.repeat(depth), close.repeat(depth));
                let state = self.attempt(&mut trial, &text, 100);
                assert!(state.as_ref().is_ok_and(|state| state != "42601"), "{open:?} {depth} deep: {state:?}");
            }
        }
        let first = variable("DISTDB_PARSER_FIRST").unwrap_or(0);
        let (seeds, mut counts) = (variable("DISTDB_PARSER_SEEDS").unwrap_or(1_000), BTreeMap::<String, u64>::new());
        for seed in first..first + seeds {
            let text = self.mutant(seed);
            let state =
                self.attempt(&mut trial, &text, 100).unwrap_or_else(|failure| panic!("seed {seed}: {failure}: {text}"));
            *counts.entry(state).or_default() += 1;
        }
        println!("{counts:?}");
        assert!(
            seeds < 500 || counts.contains_key("00000") && counts.contains_key("42601"),
            "the mutants are all alike"
        );
    }
}

#[test]
fn no_function_body_breaks_a_node() {
    PLPGSQL.fuzz();
}

#[test]
fn no_json_path_breaks_a_node() {
    JSON_PATH.fuzz();
}

#[test]
fn an_internal_error_is_caught() {
    let failure = PLPGSQL.attempt(&mut Trial::new(), "BEGIN RAISE SQLSTATE 'XX000'; END", 0).unwrap_err();
    assert!(failure.starts_with("an internal error"), "{failure}");
}
