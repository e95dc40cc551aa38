//! Statements from a seed: each construct of the language nested deeply, listed widely, or repeated so that a naive
//! implementation doubles its work with each level. All are valid in PostgreSQL's grammar. `@` marks where a template nests.

use super::cycles;
use distdb::base::generate::Random;

/// The table that the statements read and write.
pub const SETUP: &str = "CREATE TABLE t (id int PRIMARY KEY, a int, b text); CREATE INDEX ON t (a); \
                         INSERT INTO t SELECT g, g % 7, 'row ' || g FROM generate_series(1, 50) g";

/// Integer expressions over an integer expression.
const EXPRESSIONS: &[&str] = &[
    "(@)",
    "- @",
    "@ + 1",
    "1 + (@)",
    "@ # 1",
    "~ (@)",
    "(@)::int",
    "CAST(@ AS int)",
    "(@)::text::int",
    "abs(@)",
    "nullif(@, 0)",
    "nullif(1, @)",
    "coalesce(@, 1)",
    "coalesce(NULL, @)",
    "greatest(@, 1)",
    "CASE @ WHEN 1 THEN 2 WHEN 2 THEN 3 ELSE 1 END",
    "CASE WHEN a > 0 THEN @ END",
    "CASE WHEN a < 0 THEN 0 ELSE @ END",
    "(@ BETWEEN 0 AND 5)::int",
    "(@ NOT BETWEEN SYMMETRIC 5 AND a)::int",
    "(a BETWEEN SYMMETRIC @ AND 5)::int",
    "(@ IN (1, 2.5, a))::int",
    "(a IN (@, 1))::int",
    "(@ IN (SELECT 1))::int",
    "(@ = ANY (ARRAY[1, a]))::int",
    "(@ IS DISTINCT FROM 1)::int",
    "(@ IS NULL)::int",
    "(NOT @ > 0)::int",
    "(@ > 0 AND a > 0 OR a IS NULL)::int",
    "((@, 1) < (2, a))::int",
    "((@, 1) = (2, a))::int",
    "((@, 1) IN ((1, 1), (2, a)))::int",
    "((@, 1) IS DISTINCT FROM (2, a))::int",
    "(ROW(@, 1) IS NULL)::int",
    "(ARRAY[@])[1]",
    "(ARRAY[1, 2])[@]",
    "cardinality(ARRAY[@, 1])",
    "position((@)::text IN b)",
    "position('1' IN (@)::text)",
    "length(substring(b FROM @ FOR 2))",
    "length(trim(BOTH '1' FROM (@)::text))",
    "length(overlay(b PLACING 'x' FROM 1 FOR @))",
    "length(concat(@, b))",
    "length(format('%s', @))",
    "((@)::text LIKE '1%')::int",
    "((@)::text SIMILAR TO '(1|2)+')::int",
    "extract(day FROM date '2020-01-01' + (@))::int",
    "extract(hour FROM to_timestamp(@) AT TIME ZONE 'UTC')::int",
    "ceil(@)::int",
    "(SELECT @)",
    "(SELECT max(id) FROM t WHERE id = @)",
    "(EXISTS (SELECT FROM t WHERE id = @))::int",
    "cardinality(ARRAY(SELECT @))",
];

/// Statements around an integer expression.
const PLACES: &[&str] = &[
    "SELECT @ FROM t",
    "SELECT id FROM t WHERE a = @",
    "SELECT @ FROM t WHERE id = 1",
    "SELECT id FROM t ORDER BY 0 + @",
    "SELECT count(*) FROM t GROUP BY 0 + @",
    "SELECT sum(@) FROM t",
    "SELECT count(*) FROM t JOIN (VALUES (1)) v (n) ON n = @",
    "SELECT @ FROM (SELECT 1 AS a, 'x'::text AS b) s",
    "UPDATE t SET a = @ WHERE id = 50",
    "UPDATE t SET b = b WHERE id = 1 RETURNING @",
    "DELETE FROM t WHERE id < 0 AND a = @",
    "EXPLAIN SELECT @ FROM t",
];

/// Queries with a column `a` over a relation with a column `a`.
const QUERIES: &[&str] = &[
    "SELECT a FROM @ s",
    "SELECT a + a - a AS a FROM @ s",
    "SELECT a FROM @ s WHERE a > 0",
    "SELECT nullif(a, 0) AS a FROM @ s",
    "SELECT DISTINCT a FROM @ s",
    "SELECT a FROM @ s ORDER BY a LIMIT 5",
    "SELECT max(a) AS a FROM @ s",
    "SELECT a FROM @ s GROUP BY a HAVING count(*) > 0",
    "SELECT a FROM @ s UNION SELECT 1",
    "SELECT 1 AS a UNION ALL SELECT a FROM @ s",
    "SELECT t.id AS a FROM t JOIN @ s ON s.a = t.id",
    "SELECT s.a FROM @ s LEFT JOIN t ON s.a = t.id",
    "SELECT id AS a FROM t WHERE id IN (SELECT a FROM @ s)",
    "SELECT id AS a FROM t WHERE EXISTS (SELECT FROM @ s WHERE s.a = t.id)",
    "SELECT (SELECT max(a) FROM @ s) AS a",
    "SELECT ROW(ROW(a)) AS a FROM @ s",
    "SELECT ROW(a, a) AS a FROM @ s",
    "SELECT a::text || a::text AS a FROM @ s",
    "WITH w AS (SELECT a FROM @ s) SELECT w.a FROM w JOIN w AS v USING (a)",
];

/// Bodies of a WITH query that use the one before twice.
const TWICE: &[&str] = &[
    "SELECT a FROM @ UNION SELECT a FROM @",
    "SELECT a FROM @ UNION ALL SELECT a FROM @",
    "SELECT x.a FROM @ x JOIN @ y USING (a)",
    "SELECT a FROM @ WHERE a IN (SELECT a FROM @)",
];

/// A statement with a list at `@`, the list's item with its number at `#`, and the separator.
const LISTS: &[(&str, &str, &str)] = &[
    ("SELECT @", "#", ", "),
    ("SELECT @ FROM t", "*", ", "),
    ("SELECT count(*) FROM t WHERE id IN (@)", "#", ", "),
    ("SELECT count(*) FROM t WHERE b NOT IN (@)", "'row #'", ", "),
    ("SELECT count(*) FROM t WHERE (id, a) IN (@)", "(#, 1)", ", "),
    ("SELECT count(*) FROM t WHERE id IN (@)", "a + #", ", "),
    ("SELECT count(*) FROM t WHERE id IN (@) AND a IN (@)", "#", ", "),
    ("SELECT count(*) FROM t WHERE @", "id = #", " OR "),
    ("SELECT count(*) FROM t WHERE @", "id <> #", " AND "),
    ("SELECT count(*) FROM t WHERE @", "(id = # OR a = #)", " AND "),
    ("SELECT count(*) FROM t WHERE @", "(id = # AND a = #)", " OR "),
    ("SELECT count(*) FROM t WHERE @", "a IS DISTINCT FROM #", " OR "),
    ("SELECT count(*) FROM t WHERE @", "EXISTS (SELECT FROM t u WHERE u.id = t.a + #)", " OR "),
    ("SELECT @ FROM t", "a", " + "),
    ("SELECT length(@) FROM t", "b", " || "),
    ("SELECT a@ FROM t", "::int", ""),
    ("SELECT true@", " IS TRUE", ""),
    ("SELECT @ true", "NOT", " "),
    ("SELECT (ARRAY[1])@", "[1]", ""),
    ("SELECT NULL::int@", "[]", ""),
    ("SELECT cardinality(ARRAY[@])", "#", ", "),
    ("SELECT coalesce(@) FROM t", "nullif(a, #)", ", "),
    ("SELECT concat(@)", "#", ", "),
    ("SELECT CASE a @ END FROM t", "WHEN # THEN #", " "),
    ("SELECT ROW(@) IS NULL", "#", ", "),
    ("SELECT (@) < (@) FROM t", "a + #", ", "),
    ("SELECT count(*) FROM (VALUES @) v", "(#, 'x')", ", "),
    ("BEGIN; INSERT INTO t VALUES @; ROLLBACK", "(100 + #, 1, 'x')", ", "),
    ("SELECT count(*) FROM (@) u", "SELECT #", " UNION ALL "),
    ("SELECT count(*) FROM (@) u", "SELECT a + # FROM t", " UNION "),
    ("SELECT count(*) FROM (@) u", "SELECT a FROM t", " INTERSECT "),
    ("SELECT count(*) FROM (@) u", "SELECT # FROM t", " EXCEPT "),
    ("SELECT count(*) FROM @", "t t#", ", "),
    ("SELECT count(*) FROM t @", "JOIN t t# USING (id)", " "),
    ("SELECT count(*) FROM t @", "LEFT JOIN t t# ON t#.id = t.a", " "),
    ("WITH @ SELECT 1", "w# AS (SELECT a FROM t)", ", "),
    ("SELECT id FROM t ORDER BY @", "a + #", ", "),
    ("SELECT count(*) FROM t GROUP BY @", "a + #", ", "),
    ("SELECT @ FROM t", "count(DISTINCT a + #)", " + "),
    ("SELECT @", "(SELECT max(a) + # FROM t)", " + "),
    ("BEGIN; CREATE TABLE wide (@); ROLLBACK", "c# int UNIQUE", ", "),
    ("BEGIN; ALTER TABLE t @; ROLLBACK", "ADD COLUMN c# int", ", "),
    ("BEGIN; @; ROLLBACK", "SAVEPOINT s#", "; "),
    ("@", "SELECT #", "; "),
    ("SELECT 1 @", "/* # */", " "),
];

/// Short statements that make large values or take long; `#` is the size.
const SIZES: &[&str] = &[
    "SELECT length(regexp_replace(repeat('a', #), 'a*b|a', 'x', 'g'))",
    "SELECT regexp_count(repeat('a', #), 'a*b|a')",
    "SELECT 'a' ~ (repeat('(', #) || 'a' || repeat(')', #))",
    "SELECT repeat('ab', #) ~ ('(a|b)*a' || repeat('(a|b)', 200) || 'c')",
    "SELECT repeat('a', #) LIKE '%' || repeat('a_', # / 4) || 'b%'",
    "SELECT 'a' SIMILAR TO repeat('(a|', #) || 'a' || repeat(')', #)",
    "SELECT length(replace(repeat('a', #), 'a', repeat('b', #)))",
    "SELECT length(translate(repeat('a', #), repeat('b', #), ''))",
    "SELECT cardinality(string_to_array(repeat('a,', #), ','))",
    "SELECT string_to_array(repeat('a,', #), ',') && string_to_array(repeat('b,', #) || 'b', 'x,')",
    "SELECT length(lpad('x', #)) FROM t",
    "SELECT length((repeat('[', #) || repeat(']', #))::jsonb::text)",
    "SELECT (repeat('{', #) || '1' || repeat('}', #))::int[]",
    "SELECT length(sqrt(repeat('9', #)::numeric)::text)",
    "SELECT length((1.000001 ^ #.5)::text), length(ln(repeat('7', 1 + # % 99991)::numeric)::text)",
    "SELECT length(string_agg(repeat('x', #), ',')) FROM generate_series(1, 2000)",
    "SELECT cardinality(array_agg(repeat('x', 100))) FROM generate_series(1, #)",
    "SELECT count(DISTINCT repeat(g::text, # / 10)) FROM generate_series(1, 2000) g",
    "SELECT count(*) FROM (SELECT repeat(g::text, # / 10) FROM generate_series(1, 2000) g ORDER BY 1 OFFSET 1) s",
    "SELECT sum(length(x)) FROM (SELECT repeat(b, # / 10) AS x FROM t LIMIT 5) l, generate_series(1, 5000)",
    "SELECT count(*) FROM generate_series(1, #) x, generate_series(1, #) y WHERE x + y < 0",
    "BEGIN; INSERT INTO t VALUES (1000, 1, repeat('x', #)); SELECT sum(length(b)) FROM t; ROLLBACK",
];

const DEPTHS: &[u64] = &[20, 45, 90, 190, 700, 3_000, 30_000];
const WIDTHS: &[u64] = &[60, 300, 1_500, 10_000, 100_000];
const BYTES: &[u64] = &[3_000, 100_000, 3_000_000, 40_000_000, 1_000_000_000];

/// Templates in all. So many consecutive seeds use each of them.
pub const CONSTRUCTS: u64 =
    (EXPRESSIONS.len() + 2 * QUERIES.len() + TWICE.len() + LISTS.len() + SIZES.len() + cycles::LINKS.len()) as u64;

pub struct Statement {
    /// What it is made of, in a line.
    pub description: String,
    pub text: String,
}

/// The seed chooses the construct by its remainder, and everything else at random.
pub fn generate(seed: u64) -> Statement {
    let mut random = Random::new(seed, 0);
    let mut construct = (seed % CONSTRUCTS) as usize;
    let mut next_in = |templates: usize| {
        let at = construct;
        construct = construct.wrapping_sub(templates);
        (at < templates).then_some(at)
    };
    if let Some(at) = next_in(EXPRESSIONS.len()) {
        let (templates, depth) = (mixed(&mut random, EXPRESSIONS, at), pick(&mut random, DEPTHS));
        let place = pick(&mut random, PLACES);
        let text = place.replace('@', &nest(&templates, "a", depth));
        Statement { description: format!("{templates:?} {depth} deep in {place:?}"), text }
    } else if let Some(at) = next_in(QUERIES.len()) {
        let (templates, depth) = (mixed(&mut random, QUERIES, at), pick(&mut random, DEPTHS));
        let nested: Vec<String> = templates.iter().map(|template| format!("({template})")).collect();
        let text = format!("SELECT count(*) FROM {} s WHERE a IS NOT NULL", nest(&nested, "t", depth));
        Statement { description: format!("{templates:?} {depth} deep"), text }
    } else if let Some(at) = next_in(QUERIES.len()) {
        with_chain(&mut random, QUERIES[at])
    } else if let Some(at) = next_in(TWICE.len()) {
        with_chain(&mut random, TWICE[at])
    } else if let Some(at) = next_in(LISTS.len()) {
        let ((statement, item, separator), width) = (LISTS[at], pick(&mut random, WIDTHS));
        let items: Vec<String> = (0..width).map(|number| item.replace('#', &number.to_string())).collect();
        let text = statement.replace('@', &items.join(separator));
        Statement { description: format!("{width} times {item:?} with {separator:?} in {statement:?}"), text }
    } else if let Some(at) = next_in(SIZES.len()) {
        let text = SIZES[at].replace('#', &pick(&mut random, BYTES).to_string());
        Statement { description: text.clone(), text }
    } else {
        cycles::generate(&mut random, construct)
    }
}

pub fn pick<T: Copy>(random: &mut Random, choices: &[T]) -> T {
    choices[random.below(choices.len() as u64) as usize]
}

/// One template, now and then alternating with another.
fn mixed(random: &mut Random, templates: &[&'static str], first: usize) -> Vec<&'static str> {
    let second = random.one_in(3).then(|| pick(random, templates));
    std::iter::once(templates[first]).chain(second).collect()
}

fn nest(templates: &[impl AsRef<str>], innermost: &str, depth: u64) -> String {
    let levels = templates.iter().cycle().take(depth as usize);
    let (before, mut after): (Vec<&str>, Vec<&str>) =
        levels.map(|template| template.as_ref().split_once('@').unwrap()).unzip();
    after.reverse();
    [before.concat(), innermost.to_owned(), after.concat()].concat()
}

fn with_chain(random: &mut Random, body: &str) -> Statement {
    let (length, kind) = (pick(random, DEPTHS), pick(random, &["", "", "MATERIALIZED", "NOT MATERIALIZED"]));
    let query = |number: u64| format!(", w{} AS {kind} ({})", number + 1, body.replace('@', &format!("w{number}")));
    let chain: String = (0..length).map(query).collect();
    let text = format!("WITH w0 AS (SELECT a FROM t){chain} SELECT count(*) FROM w{length} WHERE a IS NOT NULL");
    Statement { description: format!("a chain of {length} {kind} WITH queries {body:?}"), text }
}
