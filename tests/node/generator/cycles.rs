//! Cycles among stored definitions: a ring of functions, each of which reaches the next through some kind of definition.

use super::{
    Trial,
    statements::{Statement, pick},
};
use distdb::base::generate::Random;

/// The definitions that function number `#` needs, the default of its parameter, and its body. `@` calls the next function.
type Link = (&'static str, &'static str, &'static str);

pub const LINKS: &[Link] = &[
    ("", "1", "SELECT @"),
    ("", "1", "SELECT @ + @"),
    ("", "@", "SELECT x"),
    ("", "@ + @", "SELECT x"),
    ("CREATE VIEW o# AS SELECT @ AS a", "1", "SELECT a FROM o#"),
    ("CREATE VIEW o# AS SELECT id FROM t WHERE id = 1 AND @ > 0", "1", "SELECT (SELECT max(id) FROM o#)"),
    ("CREATE TABLE o# (a int DEFAULT @)", "1", "INSERT INTO o# DEFAULT VALUES RETURNING a"),
    ("CREATE TABLE o# (a int CHECK (a <= @))", "1", "INSERT INTO o# VALUES (1) RETURNING a"),
    (
        "CREATE TABLE b# (a int); CREATE VIEW o# AS SELECT a FROM b#; ALTER VIEW o# ALTER a SET DEFAULT @",
        "1",
        "INSERT INTO o# DEFAULT VALUES RETURNING a",
    ),
    ("CREATE DOMAIN o# AS int CHECK (VALUE <= @)", "1", "SELECT x::o#::int"),
    (
        "CREATE DOMAIN d# AS int DEFAULT @; CREATE TABLE o# (a d#)",
        "1",
        "INSERT INTO o# DEFAULT VALUES RETURNING a::int",
    ),
    (
        "CREATE TABLE o# (a int); CREATE FUNCTION g#() RETURNS trigger LANGUAGE plpgsql AS 'BEGIN NEW.a := @; RETURN NEW; END'; \
         CREATE TRIGGER g BEFORE INSERT ON o# FOR EACH ROW EXECUTE FUNCTION g#()",
        "1",
        "INSERT INTO o# VALUES (1) RETURNING a",
    ),
    (
        "CREATE TABLE o# (a int); CREATE FUNCTION g#() RETURNS trigger LANGUAGE plpgsql AS 'BEGIN RETURN NULL; END'; \
         CREATE TRIGGER g AFTER INSERT ON o# FOR EACH ROW WHEN (@ > 0) EXECUTE FUNCTION g#()",
        "1",
        "INSERT INTO o# VALUES (1) RETURNING a",
    ),
    (
        "CREATE FUNCTION g#() RETURNS int LANGUAGE plpgsql AS \
         'DECLARE c refcursor; a int; BEGIN OPEN c FOR SELECT @; FETCH c INTO a; CLOSE c; RETURN a; END'",
        "1",
        "SELECT g#()",
    ),
    ("CREATE FUNCTION g#() RETURNS int RETURN @", "1", "SELECT g#()"),
    (
        "CREATE DOMAIN d# AS int CHECK (VALUE <= @); CREATE TYPE o# AS (a d#[])",
        "1",
        "SELECT (ROW(ARRAY[x])::o#).a[1]::int",
    ),
];

/// Statements that enter the ring.
const ENTRIES: &[&str] = &[
    "SELECT f0()",
    "SELECT * FROM f0()",
    "EXPLAIN SELECT id FROM t WHERE a = f0()",
    "UPDATE t SET a = f0() WHERE id = 1",
    "CREATE VIEW entry AS SELECT f0(); SELECT pg_get_viewdef('entry'), pg_get_functiondef('f0'::regproc)",
    "DROP FUNCTION f0 CASCADE",
];

/// A script that leaves its transaction open. Unless `is_closed`, the last function has a constant in place of its call.
fn script(links: &[Link], is_closed: bool, entry: &str) -> String {
    let function = |default: &str, body: &str| {
        format!("CREATE OR REPLACE FUNCTION f#(x int DEFAULT {default}) RETURNS int LANGUAGE sql AS '{body}';")
    };
    let (mut stubs, mut objects, mut functions) = (String::new(), String::new(), String::new());
    for (number, (object, default, body)) in links.iter().enumerate() {
        let next = (number + 1) % links.len();
        let call = if next > 0 || is_closed { format!("f{next}()") } else { "1".to_owned() };
        let fill = |template: &str| template.replace('#', &number.to_string()).replace('@', &call);
        stubs += &fill(&function("1", "SELECT 1"));
        objects += &fill(&format!("{object};"));
        functions += &fill(&function(default, body));
    }
    format!("BEGIN; {stubs} {objects} {functions} {entry}")
}

/// A ring that begins with this link.
pub fn generate(random: &mut Random, first: usize) -> Statement {
    let (length, is_mixed, entry) = (pick(random, &[1, 2, 3, 8, 40]), random.one_in(2), pick(random, ENTRIES));
    let links =
        Vec::from_iter((0..length).map(|at| if is_mixed && at > 0 { pick(random, LINKS) } else { LINKS[first] }));
    let description = format!("{entry:?} with a cycle of {length} definitions from {:?}", LINKS[first]);
    Statement { description, text: script(&links, true, entry) }
}

/// These run without a statement timeout, which would also end a recursion that has no limit.
#[test]
fn an_endless_cycle_is_an_error() {
    let mut trial = Trial::new();
    let mut expect = |text: &str, expected: &str| {
        assert_eq!(trial.run(text, |_| {}).expect(text).sqlstate, expected, "{text}");
    };
    for links in LINKS.chunks(1).chain([LINKS]) {
        // The control: the same definitions work without the cycle.
        expect(&script(links, false, ENTRIES[0]), "00000");
        expect(&script(links, true, ENTRIES[0]), "54001");
    }
    expect(
        "CREATE VIEW v AS SELECT 1 AS a; CREATE VIEW w AS SELECT a FROM v; \
         CREATE OR REPLACE VIEW v AS SELECT a FROM w; TABLE v",
        "42P17",
    );
    expect("CREATE DOMAIN d AS int; ALTER DOMAIN d ADD CHECK ((VALUE + 1)::d > 0); SELECT 1::d", "0A000");
}
