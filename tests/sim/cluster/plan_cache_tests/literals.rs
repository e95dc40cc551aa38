//! Statements with random literals give the same answers with generic plans as without shortcuts.

use super::{Plan, Scenario, ask, plan, seeds, session, with_table_of};
use distdb::{
    coordinator::{Fetch, Session, Started},
    env::sim::Random,
    error::Result,
};

const SETUP: &str = "
    CREATE TYPE mood AS ENUM ('a', 'b');
    CREATE DOMAIN positive AS int CHECK (VALUE > 0);
    CREATE TABLE t (k int PRIMARY KEY, n smallint, v varchar(3), c char(3), d numeric(4, 1), at timestamptz, m mood);
    INSERT INTO t SELECT k, k / 4, 'a', 'b', k % 7 FROM generate_series(1, 400) k;
    CREATE INDEX ON t (n);
    CREATE TABLE drawn (id serial PRIMARY KEY, n smallint, v varchar(3), span interval year, j jsonb);
    CREATE TABLE named (v text COLLATE \"en-x-icu\" PRIMARY KEY, k int REFERENCES t, p positive);
    CREATE INDEX ON named (lower(v));
    CREATE FUNCTION tell() RETURNS trigger LANGUAGE plpgsql AS $$ BEGIN RAISE NOTICE '% %', NEW, current_query(); RETURN NEW; END $$;
    CREATE TRIGGER tell BEFORE INSERT OR UPDATE ON named FOR EACH ROW EXECUTE FUNCTION tell();
    CREATE TABLE jobs (k int PRIMARY KEY, owner int, state text);
    INSERT INTO jobs SELECT k, k / 4, CASE k % 4 WHEN 3 THEN 'b' ELSE 'a' END FROM generate_series(1, 400) k;
    CREATE INDEX ON jobs (owner) WHERE state = 'a';
    CREATE TABLE own (k int PRIMARY KEY, n int);
    ALTER TABLE own ENABLE ROW LEVEL SECURITY;
    CREATE POLICY even ON own USING (n % 2 = 0);
    INSERT INTO own SELECT k, k FROM generate_series(1, 30) k;
    CREATE TABLE pages (k int PRIMARY KEY, views gcounter) WITH (replication = 'multi');
    GRANT ALL ON pages, t, drawn, drawn_id_seq, named, jobs, own TO guest";

/// `#` is a number, `@` a string, `~` a time and `^` a label. Those with `true` must come to use a generic plan.
const STATEMENTS: [(bool, &str); 32] = [
    (true, "SELECT * FROM t WHERE k = #"),
    (true, " /* é */ SELECT \"t\".\"v\", 1 AS \"a\" FROM \"t\" WHERE \"t\".\"k\" = # LIMIT 21 ; -- 5"),
    (true, "SELECT current_query() FROM t WHERE k = '#'"),
    (true, "SELECT v AS a_name_that_is_longer_than_the_sixty_three_bytes_that_any_name_may_have FROM t WHERE # = k"),
    (true, "SELECT k FROM t WHERE k IN (#, #) AND c <> @ ORDER BY 1"),
    (true, "SELECT k FROM t WHERE k = ANY(ARRAY[#, #]) ORDER BY k"),
    (true, "SELECT k FROM t WHERE n = # ORDER BY k"),
    (true, "SELECT k FROM t WHERE k BETWEEN 1 AND # ORDER BY k"),
    (true, "SELECT sum(n) FROM t WHERE k BETWEEN # AND #"),
    (true, "SELECT k FROM t WHERE k >= # ORDER BY k LIMIT 3"),
    (true, "SELECT d FROM t WHERE k = # FOR UPDATE"),
    (true, "UPDATE t SET n = n + -#, v = @ WHERE k = # RETURNING n, v"),
    (true, "UPDATE t SET d = #, c = @::varchar(2), m = ^ WHERE k = # RETURNING *"),
    (true, "UPDATE t SET at = ~::timestamptz WHERE k = # RETURNING nullif(at, now())"),
    (true, "INSERT INTO t (k, c) VALUES (-#, @) ON CONFLICT (k) DO UPDATE SET d = # RETURNING k, c, d"),
    (true, "INSERT INTO drawn (n, v) VALUES (#, @) RETURNING *"),
    (true, "INSERT INTO drawn (span, j) VALUES ('2', '[#]'), ('3', '{\"a\": #}'::jsonb) RETURNING *"),
    (true, "INSERT INTO named VALUES (@, #, #)"),
    (true, "UPDATE named SET k = # WHERE v = @"),
    (false, "SELECT v FROM named WHERE v > @ ORDER BY v LIMIT 2"),
    (false, "SELECT v FROM named WHERE lower(v) = @ ORDER BY v"),
    (true, "SELECT k FROM jobs WHERE owner = # AND state = 'a' ORDER BY k"),
    (false, "SELECT k FROM jobs WHERE owner = # AND state = ^ ORDER BY k"),
    (true, "SELECT n FROM own WHERE k = #"),
    (true, "UPDATE own SET n = # WHERE k = #"),
    (true, "INSERT INTO pages VALUES (#, #)"),
    (true, "UPDATE pages SET views = views + # WHERE k = #"),
    (true, "SELECT views FROM pages WHERE k = #"),
    (true, "DELETE FROM t WHERE k IN (#)"),
    (false, "SELECT #, @ FROM t WHERE k = 399"),
    (false, "SELECT k, -k FROM t WHERE k IN (398, 399) ORDER BY # LIMIT #"),
    (false, "SELECT k FROM late WHERE k = #"),
];
const NUMBERS: [&str; 8] = ["0", "300", "40000", "2147483647", "2147483648", " -3", "2.55", "1e1"];
const STRINGS: [&str; 8] = ["''", "'b    '", "'long'", "'a''b'", "E'\\\\\\n'", "'é\\'", "'a'\n'B'", "E'\\xff'"];
const TIMES: [&str; 3] = ["'now'", "'2020-02-30'", "'infinity'"];
/// Of each statement. The first have usual literals.
const RUNS: usize = 24;
const USUAL_RUNS: usize = 8;

fn fill(pattern: &str, random: &mut Random, may_be_odd: bool) -> String {
    let mut text = String::new();
    for character in pattern.chars() {
        let (n, is_odd) = (random.below(24) as usize, may_be_odd && random.below(3) == 0);
        text += &match (character, is_odd) {
            ('#', false) => (n + 1).to_string(),
            ('#', true) => NUMBERS[n % NUMBERS.len()].to_owned(),
            ('@', false) => format!("'{}{}'", ["a", "B"][n % 2], n / 2),
            ('@', true) => STRINGS[n % STRINGS.len()].to_owned(),
            ('~', false) => format!("'01/02/2020 {n}:30'"),
            ('~', true) => TIMES[n % TIMES.len()].to_owned(),
            ('^', false) => "'a'".to_owned(),
            ('^', true) => ["'b'", "'c'"][n % 2].to_owned(),
            _ => character.to_string(),
        };
    }
    text
}

/// A session with all that it was told, and the number of its statements that were not parsed.
struct Client {
    session: Session,
    told: Vec<String>,
    hits: usize,
}

impl Client {
    async fn start(&mut self, text: &str, is_simple: bool) -> Result<Started> {
        if is_simple {
            let parsed = self.session.parse_script(text).await?.next()?.expect("a statement");
            self.hits += usize::from(parsed.is_stand_in());
            return self.session.start_simple(&parsed, 1).await;
        }
        self.session.prepare("", text, &[]).await?;
        let prepared = self.session.statement("").await?;
        self.hits += usize::from(prepared.parsed().is_stand_in());
        self.told.push(format!("parsed with {:?}", prepared.parameters()));
        self.session.bind("", "", Vec::new()).await?;
        self.session.expect_sync(true);
        self.session.start_portal("").await
    }

    async fn run(&mut self, text: &str, is_simple: bool) -> Result<()> {
        match self.start(text, is_simple).await? {
            Started::Command(tag) => self.told.push(format!("{tag:?}")),
            Started::Rows(fields) => {
                let mut rows = Vec::new();
                while let Fetch::Batch(batch) = self.session.fetch(0).await? {
                    rows.extend(
                        (0..batch.rows).map(|row| Vec::from_iter(batch.columns.iter().map(|it| it.value(row)))),
                    );
                }
                let fields = Vec::from_iter(fields.iter().map(|field| (&field.name, field.data_type)));
                self.told.push(format!("{fields:?} {rows:?}"));
            }
            _ => panic!("{text} is neither a query nor a change"),
        }
        self.session.end_batch().await
    }

    async fn answer(&mut self, text: &str, is_simple: bool) -> Vec<String> {
        if let Err(error) = self.run(text, is_simple).await {
            self.session.fail(&error).await;
            self.told.push(format!("{:?}", (error.state(), error.message(), error.detail(), error.position())));
        }
        self.told.extend(self.session.take_notices().iter().map(|notice| notice.error.message().to_owned()));
        std::mem::take(&mut self.told)
    }
}

fn one_node(seed: u64) -> Plan {
    Plan { nodes: 1, cores: 2, errands: Vec::new(), restarts: Vec::new(), ..plan(seed) }
}

#[test]
fn generic_plans_answer_as_the_general_path_does() {
    for seed in seeds(1..2) {
        with_table_of(one_node(seed), move |Scenario { machines, .. }| async move {
            let mut clients =
                [(); 2].map(|()| Client { session: session(&machines.all[0]), told: Vec::new(), hits: 0 });
            let (types, tables) = SETUP.split_at(SETUP.find("CREATE TABLE").unwrap());
            ask(&mut clients[0].session, &format!("{types} CREATE ROLE guest")).await.unwrap();
            for (Client { session, .. }, mode) in clients.iter_mut().zip(["on", "off"]) {
                let schema = format!("CREATE SCHEMA s_{mode} AUTHORIZATION guest; SET search_path = s_{mode}, public");
                let settings =
                    format!("SET distdb.shortcuts = {mode}; SET timezone = 'Asia/Tokyo'; SET datestyle = 'ISO, DMY'");
                for text in [schema.as_str(), tables, "ANALYZE", settings.as_str(), "SET ROLE guest"] {
                    ask(session, text).await.unwrap();
                }
            }
            let ([mut fast, mut general], mut random, mut unshared) = (clients, Random::new(seed, 0), Vec::new());
            for (is_shared, pattern) in STATEMENTS {
                for run in 0..RUNS {
                    let (text, is_simple) = (fill(pattern, &mut random, run >= USUAL_RUNS), run % 2 == 0);
                    let texts = if run % 5 == 4 { vec!["BEGIN", &*text, &*text, "COMMIT"] } else { vec![&*text] };
                    for text in texts {
                        let expected = general.answer(text, is_simple).await;
                        assert_eq!(fast.answer(text, is_simple).await, expected, "seed {seed}: {text}");
                    }
                }
                unshared.extend((std::mem::take(&mut fast.hits) == 0 && is_shared).then_some(pattern));
            }
            assert_eq!((unshared, general.hits), (Vec::new(), 0), "seed {seed}");
        });
    }
}

#[test]
fn skewed_values_and_forced_custom_plans_get_their_own_plans() {
    with_table_of(one_node(1), |Scenario { machines, .. }| async move {
        let mut client = session(&machines.all[0]);
        for text in [
            "CREATE TABLE e (team int, k int, at int, PRIMARY KEY (team, k)); CREATE INDEX ON e (at)",
            "INSERT INTO e SELECT CASE WHEN k < 200 THEN k / 2 ELSE 0 END, k, k FROM generate_series(1, 600) k",
            "ANALYZE e",
        ] {
            ask(&mut client, text).await.unwrap();
        }
        for (mode, is_shared, pattern) in [
            ("auto", true, "SELECT sum(at) FROM e WHERE team = #"),
            ("force_custom_plan", false, "SELECT sum(at) FROM e WHERE team = #"),
            ("auto", false, "SELECT max(at ORDER BY k) FROM e WHERE team = #"),
            ("auto", false, "SELECT * FROM e WHERE team = # ORDER BY at LIMIT 1 FOR UPDATE"),
            // Their row programs notice a value with many rows, which then gets its own plan.
            ("auto", true, "SELECT max(at) FROM e WHERE team = #"),
            ("auto", true, "SELECT DISTINCT at FROM e WHERE team = # ORDER BY at LIMIT 1"),
        ] {
            ask(&mut client, &format!("SET plan_cache_mode = {mode}")).await.unwrap();
            for team in (0..6).rev() {
                client.prepare("", &pattern.replace('#', &team.to_string()), &[]).await.unwrap();
            }
            assert_eq!(client.statement("").await.unwrap().parsed().is_stand_in(), is_shared, "{mode}: {pattern}");
        }
    });
}

#[test]
fn a_new_plan_is_made_from_the_text_of_the_client() {
    with_table_of(one_node(1), |Scenario { machines, .. }| async move {
        let (mut reader, mut owner) = (session(&machines.all[0]), session(&machines.all[0]));
        ask(&mut owner, "CREATE TABLE t (k int PRIMARY KEY, n int); INSERT INTO t VALUES (1000, 1)").await.unwrap();
        let text = |k: u32| format!("/* é */ SELECT k FROM t WHERE k = {k} AND n = 1");
        for k in [1, 2, 1000] {
            reader.prepare("", &text(k), &[]).await.unwrap();
        }
        assert!(reader.statement("").await.unwrap().parsed().is_stand_in());
        let position = text(1000).chars().count() as u32 - 4;
        for (change, expected) in [("ADD m int", Ok(1)), ("DROP n", Err(Some(position)))] {
            ask(&mut owner, &format!("ALTER TABLE t {change}")).await.unwrap();
            reader.bind("", "", Vec::new()).await.unwrap();
            let (started, mut rows) = (reader.start_portal("").await, 0);
            while let Ok(Fetch::Batch(batch)) = reader.fetch(0).await {
                rows += batch.rows;
            }
            assert_eq!(started.map(|_| rows).map_err(|error| error.position()), expected);
            reader.end_batch().await.unwrap();
        }
    });
}
