//! Every kind of statement, as a user without grants, a reader, a writer and an administrator.
//!
//! The kinds are the variants of the planner's own types, in matches without a default arm. A new variant does not compile until it
//! is listed, and then fails the test until it has a case.

use super::roles::{log_in, require_passwords, state_of};
use crate::{
    harness::Folder,
    system_time::{readable_time, set_retention},
};
use distdb::{
    catalog::Catalog,
    sql::{
        self, BindContext, access::Actor, define::Define as D, plan::statistics::Unknown, statement::Body as B,
        syntax::access::AccessStatement as A, utility::Utility as U,
    },
};
use postgres::Client;
use std::{
    collections::BTreeSet,
    io::{Read, Write},
};

macro_rules! kinds {
    ($list:ident, $kind:ident, $of:ty: $($pattern:pat),+ $(,)?) => {
        const $list: &[&str] = &[$(stringify!($pattern)),+];

        fn $kind(statement: &$of) -> &'static str {
            match statement {
                $($pattern => stringify!($pattern)),+
            }
        }
    };
}

kinds!(BODIES, body_kind, B:
    B::Query(_), B::PointRead(_), B::Insert(_), B::Update(_), B::Delete(_), B::ChangeFound(_), B::Write(_), B::Explain(_),
    B::Define(D::Access(_)), B::Define(D::CreateDatabase { .. }), B::Define(D::DropDatabase { .. }),
    B::Define(D::CreateSchema { .. }), B::Define(D::Edit(_)), B::Define(D::CreateTable(_)),
    B::Define(D::Reindex(_)), B::Define(D::AlterIndex { .. }), B::Define(D::Truncate { .. }),
    B::Define(D::CreateIndex(_)), B::Define(D::AlterTable { .. }),
    B::Define(D::AlterMissingTable { .. }),
    B::Utility(U::Begin { .. }), B::Utility(U::Commit { .. }), B::Utility(U::Rollback { .. }), B::Utility(U::Savepoint(_)),
    B::Utility(U::ReleaseSavepoint(_)), B::Utility(U::RollbackTo(_)), B::Utility(U::SetTransaction(_)),
    B::Utility(U::SetSessionCharacteristics(_)), B::Utility(U::Set { .. }), B::Utility(U::Reset(_)), B::Utility(U::Show(_)),
    B::Utility(U::ShowListing(_)), B::Utility(U::Copy(_)), B::Utility(U::Prepare { .. }), B::Utility(U::Execute { .. }),
    B::Utility(U::Declare { .. }), B::Utility(U::Fetch { .. }), B::Utility(U::Close(_)), B::Utility(U::Deallocate(_)),
    B::Utility(U::Discard), B::Utility(U::Vacuum { .. }), B::Utility(U::Analyze { .. }), B::Utility(U::Accepted(_)),
    B::Utility(U::Empty), B::Utility(U::DiscardSequences), B::Utility(U::Listen(_)), B::Utility(U::Unlisten(_)),
    B::Utility(U::Notify { .. }), B::Utility(U::Lock { .. }), B::Utility(U::SetConstraints { .. }),
    B::Utility(U::SetSnapshot(_)),
);

kinds!(ACCESS_STATEMENTS, access_kind, A:
    A::CreateRole { .. }, A::AlterRole { .. }, A::RenameRole { .. }, A::DropRoles { .. }, A::Membership(_),
    A::Privileges { .. }, A::DefaultPrivileges { .. }, A::SetOwner { .. }, A::ReassignOwned { .. }, A::DropOwned { .. },
);

const USERS: [&str; 4] = ["nobody", "reader", "writer", "distdb"];

/// A line is the users who may run a statement, by their initials, and then the statement. Statements before a `;` prepare it, and
/// those after `//` are the administrator's, to undo it. Others are rolled back. `{t}` is a table with the columns of `kv.records`.
/// The reader has SELECT on it, and the writer has INSERT, UPDATE and DELETE but no SELECT.
const CASES: &str = "
nrwd SELECT 1
nrwd SELECT count(*) FROM pg_class, pg_roles, pg_stats, system.tables, system.partitions, system.jobs
nrwd SELECT count(*) FROM system.conflicts, system.conflict_log
-r-d SELECT * FROM {t}
-r-d SELECT value FROM {t} WHERE partition_key = 'a' AND clustering_key = 'b'
-r-d SELECT 1 WHERE false AND EXISTS (SELECT FROM {t})
-r-d WITH w AS (SELECT * FROM {t}) SELECT count(*) FROM w UNION ALL SELECT 1
---d SELECT * FROM pg_authid
---d SELECT * FROM pg_shadow
---d SELECT * FROM pg_statistic
---d SELECT pg_cancel_backend(1)
--wd INSERT INTO {t} VALUES ('c', 'd', 'e')
--wd INSERT INTO {t} VALUES ('a', 'b', 'e') ON CONFLICT DO NOTHING
--wd INSERT INTO {t} VALUES ('c', 'd', 'e') RETURNING 1
---d INSERT INTO {t} VALUES ('c', 'd', 'e') RETURNING value
---d INSERT INTO {t} VALUES ('a', 'b', 'e') ON CONFLICT (partition_key, clustering_key) DO UPDATE SET value = 'f'
---d INSERT INTO {t} SELECT value, value, value FROM {t}
--wd UPDATE {t} SET value = 'x'
---d UPDATE {t} SET value = value
---d UPDATE {t} SET value = 'x' WHERE partition_key = 'a' AND clustering_key = 'b'
---d UPDATE {t} SET value = 'x' RETURNING *
---d UPDATE {t} t SET value = (SELECT t.value)
--wd UPDATE {t} SET value = 'x' FROM (VALUES (1)) v(a) WHERE a = 1
--wd DELETE FROM {t}
---d DELETE FROM {t} WHERE value = 'c'
---d DELETE FROM {t} RETURNING value
---d DELETE FROM {t} t USING (VALUES (1)) v(a) WHERE length(t.value) = a
-r-d EXPLAIN SELECT * FROM {t}
--wd EXPLAIN ANALYZE DELETE FROM {t}
-r-d COPY {t} TO STDOUT
-r-d COPY (SELECT * FROM {t}) TO STDOUT
--wd COPY {t} FROM STDIN
nrwd PREPARE p AS SELECT * FROM {t}
-r-d PREPARE p AS SELECT * FROM {t}; EXECUTE p
nrwd PREPARE p AS SELECT 1; DEALLOCATE p
-r-d DECLARE c CURSOR FOR SELECT * FROM {t}
nrwd DECLARE c CURSOR FOR SELECT 1; FETCH c
nrwd DECLARE c CURSOR FOR SELECT 1; CLOSE c
nrwd BEGIN
nrwd COMMIT
nrwd ROLLBACK
nrwd SAVEPOINT s
nrwd SAVEPOINT s; RELEASE s
nrwd SAVEPOINT s; ROLLBACK TO s
nrwd SET TRANSACTION READ ONLY
nrwd SET SESSION CHARACTERISTICS AS TRANSACTION READ WRITE
nrwd SET work_mem = '1MB'
-r-d SET ROLE reader
-r-d SELECT set_config('role', 'reader', true)
--wd SET SESSION AUTHORIZATION writer
nrwd RESET ALL
nrwd SHOW ALL
---d SHOW jobs
nrwd SHOW TABLES
-r-d SHOW CREATE TABLE {t}
nrwd DISCARD ALL //
nrwd UNLISTEN *
nrwd LISTEN news
nrwd NOTIFY news
nrwd DISCARD SEQUENCES
nrwd DISCARD TEMP
nrwd SET CONSTRAINTS ALL DEFERRED
-rwd LOCK {t} IN ACCESS SHARE MODE
--wd LOCK {t}
---d SELECT * FROM {t} FOR UPDATE
---d MERGE INTO {t} t USING (SELECT 1) s ON t.value = 'c' WHEN MATCHED THEN DELETE
--wd WITH d AS (DELETE FROM {t}) SELECT 1
nrwd /* nothing */
nrwd VACUUM {t} //
nrwd ANALYZE {t}
---d CREATE DATABASE made // DROP DATABASE made
---d DROP DATABASE spare // CREATE DATABASE spare
---d ALTER DATABASE spare OWNER TO reader
---d CREATE SCHEMA made
---d DROP SCHEMA spare
---d ALTER SCHEMA spare OWNER TO reader
---d CREATE TABLE made (a int)
---d CREATE TABLE kv.records (a int)
---d ALTER TABLE {t} ADD COLUMN a int
---d ALTER TABLE {t} OWNER TO writer
nrwd ALTER TABLE IF EXISTS missing ADD COLUMN a int
---d TRUNCATE {t}
---d DROP TABLE {t}
nrwd DROP VIEW IF EXISTS missing
---d CREATE INDEX ON {t} (value)
---d DROP INDEX IF EXISTS by_value
---d ALTER INDEX IF EXISTS by_value SET (fillfactor = 50)
---d REINDEX TABLE {t}
---d ALTER TABLE {t} RENAME TO made
---d ALTER TABLE {t} SET SCHEMA spare
---d ALTER SCHEMA spare RENAME TO made
---d ALTER DATABASE spare RENAME TO made
---d ALTER DATABASE spare SET work_mem = '1MB'
---d COMMENT ON TABLE {t} IS 'x'
---d COMMENT ON ROLE spare IS 'x'
---d CREATE VIEW made AS SELECT 1
---d CREATE MATERIALIZED VIEW made AS SELECT 1
---d CREATE TABLE made AS SELECT 1
---d CREATE SEQUENCE made
---d CREATE TYPE made AS ENUM ()
---d CREATE DOMAIN made AS int
---d CREATE FUNCTION made() RETURNS int LANGUAGE sql AS 'SELECT 1'
---d CREATE EXTENSION pgcrypto
nrwd CREATE TEMP TABLE made (a int)
-r-d CREATE TEMP TABLE made AS SELECT * FROM {t}
-r-d PREPARE p AS SELECT * FROM {t}; CREATE TEMP TABLE made AS EXECUTE p
nrwd DO 'BEGIN END'
---d CREATE ROLE made
---d ALTER ROLE spare LOGIN
---d ALTER ROLE CURRENT_USER SUPERUSER
nrwd ALTER ROLE CURRENT_USER PASSWORD 'other'
---d ALTER ROLE distdb PASSWORD 'other'
---d ALTER ROLE spare RENAME TO made
---d DROP ROLE spare
---d GRANT spare TO reader
---d REVOKE spare FROM reader
---d GRANT CREATE ON SCHEMA spare TO reader
-rwd GRANT ALL ON {t} TO nobody
---d ALTER DEFAULT PRIVILEGES FOR ROLE spare GRANT SELECT ON TABLES TO reader
---d REASSIGN OWNED BY spare TO reader
---d DROP OWNED BY spare
";

/// The statements of the table's own replication mode. They need no transaction, and leave the table as it was.
const OTHER_MODES: &str = "
-r-d SELECT * FROM {t} //
-r-d SELECT value FROM {t} WHERE partition_key = 'a' AND clustering_key = 'b' //
-r-d COPY {t} TO STDOUT //
--wd INSERT INTO {t} VALUES ('c', 'd', 'e') // DELETE FROM {t} WHERE partition_key = 'c'
--wd UPDATE {t} SET value = 'c' //
---d UPDATE {t} SET value = 'c' WHERE value = 'c' //
--wd DELETE FROM {t} WHERE false //
---d DELETE FROM {t} WHERE value = 'x' //
";

/// The statements about [`OBJECTS`], which the administrator owns.
const OTHER_OBJECTS: &str = "
-r-d SELECT * FROM shown
---d SELECT * FROM as_user
---d CREATE TEMP VIEW made AS SELECT * FROM closed.inside
-r-d CREATE TEMP VIEW made AS SELECT * FROM raft; SELECT * FROM made
--wd DELETE FROM shown
---d DELETE FROM shown WHERE a = 1
---d CREATE OR REPLACE VIEW shown AS SELECT a FROM hidden
---d ALTER VIEW shown SET (security_barrier)
---d ALTER VIEW shown OWNER TO writer
---d DROP VIEW shown
-r-d SELECT * FROM stored
---d REFRESH MATERIALIZED VIEW stored
---d DROP MATERIALIZED VIEW stored
--wd SELECT nextval('counter')
---d ALTER SEQUENCE counter RESTART
---d DROP SEQUENCE counter
-r-d SELECT one()
---d ALTER FUNCTION one RENAME TO made
---d DROP FUNCTION one
---d ALTER TYPE mood ADD VALUE 'happy'
---d DROP TYPE mood
---d CREATE TRIGGER made BEFORE INSERT ON hidden EXECUTE FUNCTION fired()
---d DROP TRIGGER fires ON hidden
";

/// Reads of a time `@`, which is between [`PAST_OBJECTS`] and [`PAST_CHANGES`]. The privileges of now count.
const PAST_READS: &str = "
-r-d SELECT * FROM raft @
-r-d SELECT 1 WHERE false AND EXISTS (SELECT FROM raft @)
-r-d EXPLAIN SELECT * FROM raft @
-r-d COPY (SELECT * FROM raft @) TO STDOUT
-r-d DECLARE c CURSOR FOR SELECT * FROM raft @
-r-d PREPARE p AS SELECT * FROM raft @; EXECUTE p
-r-d CREATE TEMP TABLE made AS SELECT * FROM raft @
---d INSERT INTO raft SELECT * FROM raft @ ON CONFLICT DO NOTHING
---d UPDATE raft SET value = old.value FROM raft old @
---d DELETE FROM raft USING raft old @
-r-d SELECT * FROM stored @
---d SELECT * FROM closed.inside @
-r-d SELECT * FROM granted @
-r-d SELECT * FROM renamed @
---d SELECT * FROM revoked @
---d SELECT * FROM moved @
---d SELECT * FROM dropped @
---d SELECT * FROM replaced @
";

const PAST_OBJECTS: &str = "CREATE TABLE granted (); CREATE TABLE renamed (); CREATE TABLE revoked ();
    CREATE TABLE moved (); CREATE TABLE dropped (); CREATE TABLE replaced ();
    GRANT SELECT ON renamed, revoked, moved, dropped TO reader";

const PAST_CHANGES: &str = "ALTER TABLE renamed RENAME TO other; REVOKE SELECT ON revoked FROM reader;
    ALTER TABLE moved SET SCHEMA closed; DROP TABLE dropped, replaced; CREATE TABLE replaced ();
    GRANT SELECT ON granted, replaced TO reader";

const OBJECTS: &str = "CREATE TABLE hidden (a int); CREATE VIEW shown AS SELECT a FROM hidden;
    CREATE VIEW as_user WITH (security_invoker) AS SELECT a FROM hidden; CREATE MATERIALIZED VIEW stored AS SELECT 1 AS a;
    CREATE SCHEMA closed; CREATE TABLE closed.inside (a int); GRANT SELECT ON closed.inside TO reader;
    CREATE SEQUENCE counter; CREATE TYPE mood AS ENUM ('sad'); CREATE FUNCTION one() RETURNS int LANGUAGE sql AS 'SELECT 1';
    CREATE FUNCTION fired() RETURNS trigger LANGUAGE plpgsql AS 'BEGIN RETURN NULL; END';
    CREATE TRIGGER fires AFTER INSERT ON hidden EXECUTE FUNCTION fired();
    GRANT SELECT ON shown, as_user, stored TO reader; GRANT DELETE ON shown TO writer; GRANT USAGE ON SEQUENCE counter TO writer;
    REVOKE EXECUTE ON ALL FUNCTIONS IN SCHEMA public FROM PUBLIC; GRANT EXECUTE ON FUNCTION one() TO reader";

struct Case<'a> {
    allowed: &'a str,
    before: Option<&'a str>,
    statement: &'a str,
    undo: Option<&'a str>,
}

fn cases(lines: &str) -> impl Iterator<Item = Case<'_>> {
    lines.lines().filter_map(|line| line.split_once(' ')).map(|(allowed, text)| {
        let (text, undo) = text.split_once("//").map_or((text, None), |(text, undo)| (text, Some(undo)));
        let (before, statement) = text.split_once(';').map_or((None, text), |(before, last)| (Some(before), last));
        Case { allowed, before, statement, undo }
    })
}

/// The kinds that a statement is of, when it is planned for the built-in table.
fn kinds_of(text: &str) -> Vec<&'static str> {
    let mut catalog = Catalog::bootstrap(1);
    for name in ["reader", "writer"] {
        let role = distdb::catalog::Role::new(distdb::base::ids::RoleId(catalog.next_oid()), name);
        catalog.roles_mut().put(role);
    }
    let context = BindContext {
        catalog: &catalog,
        database: catalog.database("distdb").unwrap().id,
        search_path: &["public".into()],
        actor: Actor::administrator("distdb"),
        settings: &|_| None,
        style: &Default::default(),
        fixes_clock: false,
        statistics: &Unknown,
        state: &Default::default(),
    };
    let planned = sql::prepare(&sql::parse::script(text).unwrap()[0], &context, &[]);
    match &planned.unwrap_or_else(|error| panic!("{text}: {error}")).body {
        body @ B::Define(D::Access(statement)) => vec![body_kind(body), access_kind(statement)],
        body => vec![body_kind(body)],
    }
}

fn run(client: &mut Client, statement: &str) -> String {
    if statement.contains("TO STDOUT") {
        return state_of(client.copy_out(statement).map(|mut rows| rows.read_to_end(&mut Vec::new()).unwrap()));
    }
    if statement.contains("FROM STDIN") {
        // The driver does not recover from a COPY FROM that is refused, so it is the last use of a connection.
        return state_of(client.copy_in(statement).and_then(|mut rows| {
            rows.write_all(b"c\td\te\n").unwrap();
            rows.finish()
        }));
    }
    state_of(client.batch_execute(statement))
}

#[test]
fn every_kind_of_statement_has_a_case() {
    let text = CASES.replace("{t}", "kv.records");
    let mut covered: BTreeSet<&str> = cases(&text).flat_map(|case| kinds_of(case.statement)).collect();
    // Only multi-leader tables have this plan. It is that of UPDATE and DELETE in `OTHER_MODES`.
    covered.insert("B::ChangeFound(_)");
    // It needs no privilege, but the id that another session has exported.
    covered.insert("B::Utility(U::SetSnapshot(_))");
    let missing: Vec<_> = BODIES.iter().chain(ACCESS_STATEMENTS).filter(|kind| !covered.contains(*kind)).collect();
    assert!(missing.is_empty(), "these kinds have no case: {missing:?}");
}

#[test]
fn each_user_runs_only_what_is_granted() {
    let folder = Folder::hashed();
    let node = folder.start();
    set_retention(&node, "3600");
    let mut administrator = require_passwords(&node, &USERS[..3]);
    administrator.batch_execute("CREATE DATABASE spare").unwrap();
    administrator.batch_execute("CREATE SCHEMA spare; CREATE ROLE spare").unwrap();
    let tables = [("raft", CASES), ("leader", OTHER_MODES), ("multi", OTHER_MODES)];
    for (mode, _) in tables {
        let columns =
            "partition_key bytea, clustering_key bytea, value bytea, PRIMARY KEY (partition_key, clustering_key)";
        administrator.batch_execute(&format!("CREATE TABLE {mode} ({columns}) WITH (replication = '{mode}')")).unwrap();
        administrator.batch_execute(&format!("INSERT INTO {mode} VALUES ('a', 'b', 'c')")).unwrap();
    }
    let grants = "GRANT SELECT ON ALL TABLES IN SCHEMA public TO reader; \
        GRANT INSERT, UPDATE, DELETE ON raft, leader, multi TO writer; CREATE INDEX by_value ON raft (value)";
    administrator.batch_execute(grants).unwrap();
    administrator.batch_execute(OBJECTS).unwrap();
    administrator.batch_execute(PAST_OBJECTS).unwrap();
    let time = readable_time(&mut administrator, &["replaced"]);
    administrator.batch_execute(PAST_CHANGES).unwrap();
    let past_reads = PAST_READS.replace('@', &format!("AS OF SYSTEM TIME '{time}'"));

    let (mut clients, mut wrong) = (USERS.map(|user| log_in(&node, user).unwrap()), Vec::new());
    for (table, lines) in tables.into_iter().chain([("", OTHER_OBJECTS), ("", past_reads.as_str())]) {
        for case in cases(&lines.replace("{t}", table)) {
            for ((user, client), mark) in USERS.iter().zip(&mut clients).zip(case.allowed.chars()) {
                let begin = case.undo.is_none().then_some("BEGIN");
                begin.into_iter().chain(case.before).for_each(|text| client.batch_execute(text).unwrap());
                let state = run(client, case.statement);
                if state != if mark == '-' { "42501" } else { "ok" } {
                    wrong.push(format!("{} as {user}: {state}", case.statement));
                }
                match case.statement.contains("FROM STDIN") && state != "ok" {
                    true => *client = log_in(&node, user).unwrap(),
                    false => client.batch_execute("ROLLBACK; DEALLOCATE ALL").unwrap(),
                }
                if let Some(undo) = case.undo.filter(|_| state == "ok") {
                    administrator.batch_execute(undo).unwrap();
                }
            }
        }
    }
    assert!(wrong.is_empty(), "{}", wrong.join("\n"));
}
