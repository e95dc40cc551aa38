#!/usr/bin/env python3
"""Makes the fixtures of the format that a build writes: make.py DISTDB [single] [cluster] [zones] [shrunk] [application] [ingested] [history] [integrity] [recent] [conflicts] [definitions] [policies] [defaults] [scalable] [byte-keys] [empty-gin] [old-keys] [old-patterns] [old-results] [old-floats] [old-computed] [corrected-keys] [gin] [index-keyspaces] [text-search] [locks] [long-values] [key-clusters] [replication] [rebuilt] [streams] [journal] [logouts]

Each is FORMAT-KIND.tar.xz beside this file: data folders as kill -9 left them, and expected.json with the flags to start them
and what they must hold. tests/node/formats.rs opens them all. Make those of a format once, before its first release; never replace
them afterwards. Needs psql, tar and xz."""

import json
import os
import re
import subprocess
import sys
import tempfile
import time
import urllib.error
import urllib.request

HERE = os.path.dirname(os.path.abspath(__file__))
# The folders of a cluster remember its UDP ports. tests/node/harness.rs gives these to no other test.
FIRST_PORT = 23900
HTTP = urllib.request.build_opener(urllib.request.ProxyHandler({}))
COLUMNS = "id int, part int, name text, PRIMARY KEY (part, id)"
TABLES_OF_FORMAT = {
    1: {"plain": ""},
    2: {
        "plain": "",
        "ranged": "PARTITION BY RANGE (part) WITH (bounds = '{10,20,30}')",
        "ring": "WITH (partitioning = 'ring', partitions_per_node = 4)",
        "resident": "WITH (engine = 'memory', partitions = 3)",
        "prefixed": "PARTITION BY HASH (part) WITH (partitions = 5)",
        "followed": "WITH (replication = 'leader', rf = 3, sync_followers = 1)",
        "latest": "PARTITION BY RANGE (part) WITH (replication = 'multi', bounds = '{20}')",
        "siblings": "WITH (replication = 'multi', conflict = 'vector', partitions = 2)",
    },
}
TABLES_OF_FORMAT[3] = TABLES_OF_FORMAT[2]
RECORDS = {b"": b"empty key", b"\0": b"", b"\0\xff": b"\0", bytes(16376): b"longest key"}
RECORDS.update({number.to_bytes(8, "big"): b"value %d" % number for number in range(600)})


class Node:
    def __init__(self, binary, folder, number, cores, flags):
        self.description = {"name": f"node{number}", "data": f"data{number}", "cores": cores, "flags": flags}
        self.pg, self.http = FIRST_PORT + 50 + 2 * number, FIRST_PORT + 51 + 2 * number
        own = ["--node-id", f"node{number}", "--data-dir", f"data{number}", "--cores", str(cores), "--memory", "128MiB"]
        own += ["--pg-port", str(self.pg), "--http-port", str(self.http), "--log", "warn"]
        self.process = subprocess.Popen([binary, "start", *own, *flags], cwd=folder)
        self.psql = ["psql", "-XqAt", "-v", "ON_ERROR_STOP=1", f"host=127.0.0.1 port={self.pg} user=distdb dbname=distdb"]
        self.open_sessions: list[subprocess.Popen[str]] = []

    def wait(self):
        for _ in range(1800):
            if self.process.poll() is not None:
                break
            try:
                return HTTP.open(f"http://127.0.0.1:{self.http}/ready").close()
            except OSError:
                time.sleep(0.1)
        sys.exit(f"{self.description['name']} did not start")

    def sql(self, text):
        return subprocess.run(self.psql, input=text, text=True, stdout=subprocess.PIPE, check=True).stdout.splitlines()

    def leave_open(self, text: str) -> None:
        """Runs statements in a transaction that is still open when the node is killed."""
        session = subprocess.Popen(self.psql, stdin=subprocess.PIPE, stdout=subprocess.PIPE, text=True)
        self.open_sessions.append(session)
        print(f"BEGIN; {text} SELECT 'open';", file=session.stdin, flush=True)
        if session.stdout is None or session.stdout.readline() != "open\n":
            sys.exit(f"{text} has failed")

    def action(self, name, **parameters):
        body = json.dumps({**parameters, "wait": True}).encode()
        try:
            HTTP.open(f"http://127.0.0.1:{self.http}/cluster/actions/{name}", body).close()
        except urllib.error.HTTPError as error:
            sys.exit(f"{name} {parameters}: {error.read().decode()}")


def rows(table, first, last):
    return f"INSERT INTO {table} SELECT g, g % 40, 'name ' || g % 97 FROM generate_series({first}, {last}) g;"


def fill(node, format):
    """Writes the data, and returns the queries to compare."""
    queries = []
    for table, options in TABLES_OF_FORMAT[format].items():
        node.sql(
            f"CREATE TABLE {table} ({COLUMNS}) {options}; CREATE INDEX ON {table} (name, id); {rows(table, 1, 400)}"
        )
        digest = "count(*), md5(string_agg(id || name, ',' ORDER BY id))"
        filters = ["true", "part = 12", "part BETWEEN 8 AND 22", "name = 'name 5'", "part = 7 AND id = 447"]
        queries += [f"SELECT {digest} FROM {table} WHERE {condition}" for condition in filters]
    if format > 1:
        node.sql("CREATE INDEX ON prefixed USING HASH (id); CREATE UNIQUE INDEX ON ranged (id);")
        node.sql("CREATE TABLE docs (id int PRIMARY KEY, value text); CREATE INDEX ON docs (distdb_field(value, 'n'));")
        node.sql("INSERT INTO docs SELECT g, '{\"n\": ' || g % 5 || '}' FROM generate_series(1, 50) g;")
        queries += ["SELECT id FROM docs WHERE distdb_field(value, 'n') = '3' ORDER BY id"]
        node.sql("CREATE TABLE merged (id int PRIMARY KEY, n pncounter, s orset, t text) WITH (replication = 'multi');")
        node.sql("INSERT INTO merged SELECT g, g, '{a,b}', 'text' FROM generate_series(1, 50) g;")
        node.sql("UPDATE merged SET n = n - 7, s = array_remove(s, 'a') WHERE id < 9; DELETE FROM merged WHERE id = 3;")
        queries += ["SELECT * FROM merged ORDER BY id"]
        values = ", ".join(f"('\\x{key.hex()}', '', '\\x{value.hex()}')" for key, value in RECORDS.items())
        node.sql(f"INSERT INTO kv.records VALUES {values}, ('a', 'clustered', 'not a record');")
        for table in ["ranged", "ring", "resident", "prefixed", "kv.records"]:
            node.action("split_partition", table=table, pid=1, **({"split_key": "15"} if table == "ranged" else {}))
            node.action("merge_partitions", table=table, pid1=2, pid2=3)
        queries += [f"SELECT * FROM {table} WHERE id = 123" for table in ["prefixed", "ranged"]]
        queries += ["SELECT pid, lower, upper FROM system.partitions WHERE table_name = 'ranged' ORDER BY pid"]
        queries += ["SELECT table_name, partitioning, partitions FROM system.tables ORDER BY 1"]
        queries += [
            "SELECT count(*), md5(string_agg(encode(value, 'hex'), ',' ORDER BY partition_key)) FROM kv.records"
        ]
    for table in TABLES_OF_FORMAT[format]:
        node.sql(
            f"{rows(table, 401, 500)} DELETE FROM {table} WHERE id % 9 = 0; UPDATE {table} SET name = 'x' WHERE id % 13 = 0;"
        )
    return queries


def fill_application(node):
    """The same with the objects that only the feature application_sql stores."""
    with open(os.path.join(HERE, "application.sql")) as file:
        statements, queries = file.read().split("\n-- Queries\n")
    node.sql(statements)
    return queries.splitlines()


def fill_ingested(node: Node) -> list[str]:
    """Bulk loads, whose SSTables the feature batched_calls puts into the logs of a cluster. One is rolled back."""
    load = "INSERT INTO loaded SELECT g, g % 7, repeat('name ', 150) || g FROM generate_series({}, {}) g;"
    node.sql("CREATE TABLE loaded (id int PRIMARY KEY, part int, name text) PARTITION BY RANGE (id);")
    node.sql(f"{load.format(1, 1000)} CREATE INDEX ON loaded (part, name);")
    node.sql(f"BEGIN; {load.format(1001, 1500)} ROLLBACK; {load.format(2001, 2500)}")
    digest = "count(*), md5(string_agg(id || name, ',' ORDER BY id))"
    return [f"SELECT {digest} FROM loaded WHERE {condition}" for condition in ["true", "part = 3", "id = 2345"]]


def fill_gin(node: Node) -> list[str]:
    """The entries of every operator class, which the feature inverted_indexes stores. The last row has too many."""
    node.sql("""
        CREATE EXTENSION pg_trgm; CREATE EXTENSION btree_gin;
        CREATE TABLE post (id int PRIMARY KEY, kind int, doc jsonb, tags text[], body text);
        CREATE INDEX ON post USING gin (kind, doc, tags, body gin_trgm_ops);
        CREATE INDEX ON post USING gin ((doc -> 'in') jsonb_path_ops, to_tsvector('english', body));
        INSERT INTO post SELECT g, g % 9, jsonb_build_object('k' || g % 7, g % 5 / 2.0, 'in', ARRAY[g % 11 = 0, NULL]),
            (ARRAY['t' || g % 13, repeat('long', 20) || g % 3])[1:g % 3], 'Größen running ' || g FROM generate_series(1, 200) g;
        INSERT INTO post (id, tags) SELECT 0, array_agg('t' || g) FROM generate_series(1, 17000) g;""")
    conditions = ["kind = 3", "doc @> '{\"k2\": 1.5}'", "doc ? 'k4'", "doc -> 'in' @> '[true, null]'", "tags @> '{t5}'", "tags = '{}'",
                  "tags && ARRAY[repeat('long', 20) || 2]", "body LIKE '%ößen running 17%'",
                  "to_tsvector('english', body) @@ 'run & 12:*'"]
    return [f"SELECT count(*), sum(id) FROM post WHERE {condition}" for condition in conditions]


def fill_empty_gin(node: Node) -> list[str]:
    """GIN indexes without entries. Only release 8241a39d makes this fixture."""
    node.sql("""
        CREATE EXTENSION pg_trgm; CREATE TABLE gate AS SELECT false AS is_open;
        CREATE FUNCTION gated(tags int[]) RETURNS int[] IMMUTABLE LANGUAGE plpgsql AS $$ BEGIN
            IF tags[2] = 1777 AND NOT (SELECT is_open FROM gate) THEN RAISE 'closed' USING ERRCODE = '55000'; END IF;
            RETURN tags; END $$;
        CREATE TABLE post (id int PRIMARY KEY, doc jsonb, tags int[], body text, raw text);
        INSERT INTO post SELECT g, jsonb_build_object('n', g % 10), ARRAY[g % 10, g], 'post ' || g
            FROM generate_series(11, 2010) g;
        UPDATE post SET raw = 'no document' WHERE id = 15;
        CREATE INDEX by_doc ON post USING gin (doc, body gin_trgm_ops);
        CREATE INDEX by_gated ON post USING gin (gated(tags));
        CREATE INDEX by_raw ON post USING gin ((raw::jsonb));""")
    return [f"SELECT count(*), sum(id) FROM post WHERE {it}" for it in ["doc @> '{\"n\": 3}'", "body LIKE '%t 177%'"]]


def fill_old_keys(node: Node) -> list[str]:
    """Indexes with keys that later releases compute differently. Only release 4e918e08 makes this fixture."""
    node.sql("""
        CREATE FUNCTION third(x numeric) RETURNS numeric IMMUTABLE LANGUAGE plpgsql AS
            'BEGIN x := x / 3; RETURN round(x * 300, 2); END';
        CREATE EXTENSION unaccent; CREATE TEXT SEARCH CONFIGURATION plain (COPY = simple);
        ALTER TEXT SEARCH CONFIGURATION plain ALTER MAPPING FOR word WITH unaccent, simple;
        CREATE COLLATION danish (provider = icu, locale = 'da-u-kf-false');
        CREATE TABLE item (id int PRIMARY KEY, price numeric(8, 2), doc jsonb, name text);
        INSERT INTO item SELECT g, g, '{"a": [true]}', 'Ä' || g FROM generate_series(1, 600) g;
        UPDATE item SET name = 'a' || repeat(U&'\\0301\\0F71\\0323\\0F72', 100) WHERE id = 600;
        CREATE UNIQUE INDEX by_third ON item (third(price));
        CREATE INDEX by_path ON item (id) WHERE doc @@ 'strict $.**[*] == true';
        CREATE INDEX by_lexemes ON item USING gin (to_tsvector('plain', name));
        CREATE UNIQUE INDEX unaffected ON item (lower(name), (price::numeric), name COLLATE danish);
        CREATE TABLE word (id int PRIMARY KEY, t text COLLATE "tr-x-icu", n int DEFAULT 0);
        INSERT INTO word SELECT g, 'I' || g FROM generate_series(1, 600) g;
        INSERT INTO word VALUES (0, 'ı1');
        CREATE UNIQUE INDEX by_lower ON word (lower(t)) INCLUDE (n); ANALYZE;""")
    return ["SELECT id FROM item WHERE third(price) = 300", "SELECT 'a' < 'A' COLLATE danish"]


def fill_old_patterns(node: Node) -> list[str]:
    """A predicate whose result changes, and text search without unaccent. Only release 4e918e08 makes this fixture."""
    node.sql("""
        CREATE EXTENSION citext;
        CREATE TABLE rule (id int PRIMARY KEY, name citext, pattern text COLLATE "de-x-icu", body text);
        INSERT INTO rule SELECT g, 'Ä' || g, 'ä1', 'w' || g FROM generate_series(1, 600) g;
        CREATE UNIQUE INDEX by_match ON rule (body) WHERE name LIKE pattern;
        CREATE INDEX by_words ON rule USING gin (to_tsvector('english', body)); ANALYZE;""")
    return ["SELECT id FROM rule WHERE to_tsvector('english', body) @@ 'w7'"]


def fill_old_results(node: Node) -> list[str]:
    """Indexes and a view on functions that release 0.5 has corrected. Only a build with key revision 1 makes this fixture."""
    node.sql("""
        CREATE EXTENSION citext;
        CREATE TABLE item (id int PRIMARY KEY, word text COLLATE pg_unicode_fast, doc jsonb, mail citext);
        INSERT INTO item VALUES (1, 'Straße1', '["1", "n/a"]', 'aX@bx');
        INSERT INTO item SELECT g, 'Straße' || g, '[]', repeat('a', g) || 'aaaax' FROM generate_series(2, 900) g;
        CREATE FUNCTION at_sign(mail citext) RETURNS int LANGUAGE plpgsql IMMUTABLE AS $$BEGIN RETURN strpos(mail, 'x'); END$$;
        CREATE UNIQUE INDEX by_fold ON item (casefold(word)); CREATE INDEX by_path ON item ((doc @? '$[*].double()'));
        CREATE INDEX by_routine ON item (at_sign(mail)); CREATE INDEX unaffected ON item (strpos(mail, 'x'));
        CREATE VIEW placed AS SELECT id, mail, strpos(mail, 'x') AS place FROM item;
        CREATE TYPE named AS (name citext); CREATE TABLE paired (v named UNIQUE);
        INSERT INTO paired VALUES (ROW('a')), (ROW('A')); ANALYZE;""")
    return ["SELECT place FROM placed WHERE id = 1", "SELECT v::text FROM paired ORDER BY 1"]


def fill_old_floats(node: Node) -> list[str]:
    """Keys and columns with the text that release 0.4 gave to floats. Only a build before key revision 3 makes this fixture."""
    node.sql("""
        CREATE TYPE sized AS (x real); CREATE DOMAIN weight AS real;
        CREATE FUNCTION shown(x weight) RETURNS text LANGUAGE plpgsql IMMUTABLE AS $$BEGIN RETURN x; END$$;
        CREATE FUNCTION encoded(v anyelement) RETURNS jsonb LANGUAGE sql IMMUTABLE AS 'SELECT to_jsonb(v)';
        CREATE FUNCTION casted(n bigint) RETURNS text LANGUAGE sql IMMUTABLE RETURN n::double precision::text;
        CREATE FUNCTION raised(n bigint) RETURNS text LANGUAGE sql IMMUTABLE AS 'SELECT (n^1)::text';
        CREATE FUNCTION rounded(n bigint) RETURNS text LANGUAGE plpgsql IMMUTABLE AS $$BEGIN RETURN FLOOR(n); END$$;
        CREATE FUNCTION through(n bigint) RETURNS text LANGUAGE sql IMMUTABLE AS 'SELECT rounded(n)';
        CREATE FUNCTION wrapped(n int) RETURNS text LANGUAGE sql IMMUTABLE AS 'SELECT ROW(n)::sized::text';
        CREATE FUNCTION shouted(t text) RETURNS text LANGUAGE plpgsql IMMUTABLE AS $$BEGIN RETURN upper(t); END$$;
        CREATE TABLE item (id int PRIMARY KEY, x real, big bigint, name text,
            rewritten text GENERATED ALWAYS AS (shown(x)) STORED, updated text GENERATED ALWAYS AS (shown(x)) STORED);
        INSERT INTO item SELECT g, 33554444 + 4 * g, 20000060000180004 + 4 * g, 'n' || g FROM generate_series(1, 600) g;
        CREATE UNIQUE INDEX by_parameter ON item (shown(x)); CREATE INDEX by_any_type ON item (encoded(x));
        CREATE INDEX by_cast ON item (casted(big)); CREATE INDEX by_operator ON item (raised(big));
        CREATE INDEX by_callee ON item (through(big)); CREATE INDEX by_type ON item (wrapped(33554444 + 4 * id));
        CREATE INDEX by_predicate ON item (name) WHERE length(shown(x)) = 13;
        CREATE INDEX unaffected_sum ON item ((x + 1)); CREATE INDEX unaffected_cast ON item ((x::numeric::text));
        CREATE INDEX unaffected_predicate ON item (lower(name)) WHERE x > 0::real AND name <> ''::text;
        CREATE INDEX unaffected_routine ON item (shouted(name)); CREATE INDEX unaffected_column ON item (updated);
        ANALYZE;""")
    return ["SELECT rewritten, updated FROM item WHERE id = 1"]


def fill_old_computed(node: Node) -> list[str]:
    """Indexes on the computed columns of multi-leader tables. Only a build before key revision 2 makes this fixture."""
    folded = "text GENERATED ALWAYS AS (casefold(word)) STORED"
    node.sql(f"""
        CREATE TABLE merged (id int PRIMARY KEY, word text COLLATE "und-x-icu", n pncounter, folded {folded},
            size int GENERATED ALWAYS AS (length(word)) STORED) WITH (replication = 'multi');
        CREATE TABLE latest (id int PRIMARY KEY, word text COLLATE "und-x-icu", stored {folded}) WITH (replication = 'multi');
        ALTER TABLE latest ADD folded {folded};
        CREATE INDEX by_merged ON merged (folded); CREATE INDEX by_added ON latest (folded, id);
        CREATE INDEX unaffected_function ON merged (size); CREATE INDEX unaffected_stored ON latest (stored);
        INSERT INTO merged (id, word) SELECT g, 'Straße' || g FROM generate_series(1, 300) g;
        INSERT INTO latest (id, word) SELECT id, word FROM merged;
        ANALYZE;""")
    # A replica builds an index at its first read, if not earlier.
    node.sql("SELECT id FROM merged WHERE folded = ''; SELECT id FROM latest WHERE folded = ''")
    return [f"SELECT id FROM {table} WHERE folded = casefold('Straße1' COLLATE \"und-x-icu\")" for table in ["merged", "latest"]]


def fill_corrected_keys(node: Node) -> list[str]:
    """What the feature corrected_keys stores."""
    node.sql("""
        CREATE EXTENSION citext; CREATE COLLATION danish (provider = icu, locale = 'da-u-kf-false');
        CREATE TABLE word (t text COLLATE danish UNIQUE, c citext COLLATE "de-x-icu" UNIQUE);
        CREATE INDEX ON word (upper(t)); INSERT INTO word VALUES ('A', 'ä'), ('a', 'B');""")
    return [f"SELECT * FROM word {it}" for it in ["ORDER BY t", "ORDER BY c", "WHERE c = 'b'"]]


WORDS = """CREATE TABLE word (id int PRIMARY KEY, t text COLLATE "de-x-icu"); CREATE UNIQUE INDEX by_t ON word (t);
    INSERT INTO word SELECT g, (ARRAY['a', 'B', 'ä'])[g % 3 + 1] || g FROM generate_series(1, 900) g; ANALYZE word;"""
WORD_QUERIES = ["SELECT t FROM word ORDER BY t LIMIT 5", "SELECT id FROM word WHERE t IN ('ä2', 'B1') ORDER BY id"]


def fill_byte_keys(node: Node) -> list[str]:
    """An index in byte order on a collated column. Only release 8241a39d makes this fixture."""
    node.sql(WORDS)
    return WORD_QUERIES


def fill_defaults(node: Node) -> list[str]:
    """What the feature postgres_defaults stores: locales, ordered sequences, collations, and keys that follow them."""
    node.sql(WORDS + """
        CREATE EXTENSION citext; CREATE COLLATION numbers (provider = icu, locale = 'en-u-kn');
        CREATE TABLE file (id serial, owner citext PRIMARY KEY, name text COLLATE numbers CHECK (name < 'a99' COLLATE numbers));
        INSERT INTO file (owner, name) VALUES ('Zoë', 'a10'), ('Émile', 'a2');""")
    node.sql("CREATE DATABASE swedish DEFAULTS distdb LOCALE_PROVIDER icu LOCALE 'sv'")
    return [*WORD_QUERIES, "SELECT lower(owner) FROM file ORDER BY name", "SELECT id FROM file WHERE owner = 'ZOË'",
            "SELECT datname, datctype, daticulocale FROM pg_database ORDER BY 1", "SHOW transaction_isolation",
            "SELECT reloptions FROM pg_class WHERE relname = 'file_id_seq'"]


def fill_text_search(node: Node) -> list[str]:
    """Vectors and queries as values and keys, a configuration, a dictionary and a built-in trigger."""
    node.sql("""
        CREATE EXTENSION unaccent; CREATE TEXT SEARCH DICTIONARY stems (TEMPLATE = snowball, Language = french);
        CREATE TEXT SEARCH CONFIGURATION plain (COPY = french);
        ALTER TEXT SEARCH CONFIGURATION plain ALTER MAPPING FOR word WITH unaccent, stems;
        CREATE TABLE note (id int PRIMARY KEY, body text, config regconfig, kept tsvector, search tsquery UNIQUE,
            words tsvector GENERATED ALWAYS AS (setweight(to_tsvector('english', body), 'B')) STORED);
        CREATE TRIGGER keep BEFORE INSERT OR UPDATE ON note FOR EACH ROW EXECUTE FUNCTION tsvector_update_trigger_column(kept, config, body);
        CREATE INDEX ON note (to_tsvector('plain', body));
        INSERT INTO note (id, body, config, search) VALUES (1, 'The hôtels', 'plain', '!a:*B <2> hotel'), (2, 'running cats', 'english', 'cat');""")
    return ["SELECT id, config::text, kept, search, words, kept @@ search FROM note ORDER BY id",
            "SELECT id FROM note WHERE search = 'cat'", "SELECT id FROM note WHERE to_tsvector('plain', body) = 'the:1 hotel:2'",
            "UPDATE note SET body = body WHERE id = 1 RETURNING kept, words"]


def fill_zones(node: Node) -> list[str]:
    """The zones of members, pools and keyspaces, which the feature placement_rules stores."""
    tables = {"near": "leader_zone = 'b'", "followed": "replication = 'leader', sync_followers = 1, leader_zone = 'c'"}
    for table, options in tables.items():
        node.sql(f"CREATE TABLE {table} ({COLUMNS}) WITH ({options}); {rows(table, 1, 100)}")
    return ["SELECT zone, nodes FROM system.zones ORDER BY 1",
            "SELECT table_name, leader_zone FROM system.tables WHERE leader_zone IS NOT NULL ORDER BY 1",
            *(f"SELECT count(*), sum(id) FROM {table}" for table in tables)]


def fill_recent(node: Node) -> list[str]:
    """What the feature recent_sql stores."""
    node.sql("""
        CREATE TABLE seats (id int PRIMARY KEY, name text CONSTRAINT named NOT NULL, hall int CHECK (hall > 0) NOT ENFORCED,
            next int REFERENCES seats NOT ENFORCED, twice int GENERATED ALWAYS AS (id * 2) VIRTUAL,
            EXCLUDE (lower(name) WITH =) WHERE (id > 0));
        INSERT INTO seats VALUES (1, 'a', -1, 9), (2, 'b', NULL, 1);
        ALTER TABLE seats ADD CONSTRAINT placed NOT NULL hall NOT VALID, ALTER hall SET (n_distinct = 3);
        CREATE STATISTICS pair (ndistinct) ON hall, lower(name) FROM seats;
        CREATE ROLE staff; CREATE ROLE clerk; GRANT MAINTAIN ON seats TO staff;
        GRANT staff TO clerk WITH INHERIT FALSE, SET FALSE;""")
    return ["SELECT * FROM seats ORDER BY id",
            "INSERT INTO seats VALUES (3, 'A', 1) ON CONFLICT DO NOTHING RETURNING id",
            "SELECT conname, pg_get_constraintdef(oid) FROM pg_constraint WHERE conrelid = 'seats'::regclass ORDER BY 1",
            "SELECT attgenerated, attoptions FROM pg_attribute WHERE attrelid = 'seats'::regclass AND attnum > 0 ORDER BY attnum",
            "SELECT pg_get_statisticsobjdef(oid) FROM pg_statistic_ext",
            "SELECT inherit_option, set_option FROM pg_auth_members WHERE member = 'clerk'::regrole",
            "SELECT has_table_privilege('staff', 'seats', 'MAINTAIN')"]


def fill_index_keyspaces(node: Node) -> list[str]:
    """What the feature index_keyspaces stores, with bounds between equal values and entries that have moved."""
    node.sql("""
        CREATE TABLE posts (id int PRIMARY KEY, author int, slug text UNIQUE WITH (placement = 'global'),
            rank int UNIQUE WITH (placement = 'global') DEFERRABLE);
        CREATE INDEX posts_author ON posts (author DESC) WITH (placement = 'global');
        INSERT INTO posts SELECT n, n % 7, 's' || n, n FROM generate_series(1, 200) n;""")
    for index in ["posts_author", "posts_slug_key", "posts_rank_key"]:
        node.action("split_partition", table=index, pid=0)
    node.sql("UPDATE posts SET author = 6 - author, rank = rank + 1")
    return ["SELECT id, slug FROM posts WHERE author = 3 ORDER BY id",
            "SELECT id FROM posts WHERE rank > 95 ORDER BY rank LIMIT 10",
            "INSERT INTO posts VALUES (0, 0, 's1'), (-1, 0, 's99') ON CONFLICT (slug) DO NOTHING RETURNING id",
            "SELECT table_name, lower FROM system.partitions WHERE table_name LIKE 'posts_%' AND pid > 0 ORDER BY 1"]


def fill_history(node: Node) -> list[str]:
    """The time map of the feature history_reads. Its samples expire only while a node runs."""
    node.sql(f"CREATE TABLE kept ({COLUMNS}); {rows('kept', 1, 50)} CREATE TABLE gone AS SELECT * FROM kept;")
    setting = ["setting", "set", "history-retention", "86400", "--http-port", str(node.http)]
    subprocess.run([node.process.args[0], *setting], check=True)
    time.sleep(2)
    [then] = node.sql("SELECT now()")
    node.sql("DELETE FROM kept WHERE id > 5; DROP TABLE gone;")
    return [f"SELECT count(*), sum(id) FROM {table} AS OF SYSTEM TIME '{then}'" for table in ["kept", "gone"]]


def fill_integrity(node: Node) -> list[str]:
    """What the feature integrity_checks stores: outcomes, sequence blocks and retired storages."""
    node.sql("CREATE SEQUENCE numbers; SELECT nextval('numbers'); SELECT setval('numbers', 500);")
    node.sql("CREATE TABLE loose (id int PRIMARY KEY, name text) WITH (replication = 'multi');")
    node.sql("INSERT INTO loose VALUES (1, 'retired'); TRUNCATE loose; CREATE INDEX ON loose (name);")
    node.sql("INSERT INTO loose SELECT g, 'name ' || g FROM generate_series(2, 40) g;")
    node.sql("CREATE TABLE ids (id text PRIMARY KEY); INSERT INTO ids VALUES (pg_current_xact_id()::text);")
    return ["SELECT count(*) FROM ids", "SELECT nextval('numbers') > 500", "SELECT * FROM loose ORDER BY id"]


def fill_conflicts(nodes: list[Node]) -> list[str]:
    """What the feature multi_leader_checks stores. The last node writes first, while it is paused, and loses."""
    def pause(paused: bool) -> None:
        HTTP.open(f"http://127.0.0.1:{nodes[2].http}/nodes/node3/replication", json.dumps({"paused": paused}).encode()).close()

    nodes[0].sql("""CREATE TYPE stage AS ENUM ('open', 'paid');
        CREATE TABLE seats (id int PRIMARY KEY, guest text CHECK (guest <> ''), stage stage,
            loud text GENERATED ALWAYS AS (upper(guest)) STORED) WITH (replication = 'multi', conflict_log = true);
        CREATE TABLE votes (id int PRIMARY KEY, up gcounter, down gcounter,
            score bigint GENERATED ALWAYS AS (up - down) STORED) WITH (replication = 'multi');
        CREATE INDEX ON votes (score); SET distdb.write_quorum = 'all';
        INSERT INTO seats SELECT g, 'ann', 'open' FROM generate_series(1, 5) g; INSERT INTO votes VALUES (1, 1, 1), (2, 0, 0);
        ALTER TABLE seats ADD letters int GENERATED ALWAYS AS (length(guest)) STORED;""")
    alone = "SET distdb.write_quorum = 'one'; SET distdb.read_quorum = 'one';"
    pause(True)
    nodes[2].sql(f"{alone} UPDATE seats SET guest = 'bob' WHERE id < 3; DELETE FROM seats WHERE id = 3; UPDATE votes SET up = up + 5 * id;")
    nodes[0].sql(f"{alone} UPDATE seats SET guest = 'cy', stage = 'paid' WHERE id < 5; UPDATE votes SET down = down + 2;")
    pause(False)
    tally = "SELECT table_name, losers, logged FROM system.conflicts"
    for _ in range(600):
        if nodes[0].sql(f"{tally} UNION ALL SELECT 'votes', sum(up), sum(down) FROM votes ORDER BY 1") == ["seats|3|3", "votes|16|5"]:
            return [tally, "SELECT * FROM system.conflict_log ORDER BY key", "SELECT * FROM seats ORDER BY id",
                    "SELECT * FROM votes WHERE score = 3", "SELECT pg_get_constraintdef(oid) FROM pg_constraint WHERE contype = 'c'"]
        time.sleep(0.1)
    sys.exit("the losers were not logged")


def fill_definitions(node: Node) -> list[str]:
    """Stored SQL over row types and enums. The feature bound_definitions stores the meanings of routines."""
    node.sql("""CREATE TYPE spot AS (x int); CREATE TYPE light AS ENUM ('red', 'green');
        CREATE TABLE site (id int PRIMARY KEY, at spot, shows light); INSERT INTO site VALUES (1, ROW(2), 'red');
        CREATE VIEW spread AS SELECT (at).*, id FROM site WHERE shows = ANY ('{red}');
        CREATE TABLE rate (low int CHECK ((ROW(low)::spot).x > 0), high int); INSERT INTO rate VALUES (3, 4);
        CREATE FUNCTION rates() RETURNS SETOF rate LANGUAGE sql AS 'SELECT * FROM rate';
        CREATE TABLE visit (id int PRIMARY KEY, at timestamptz, zone text); INSERT INTO visit VALUES (1, '2020-01-15 12:00+00', 'Asia/Tokyo');
        CREATE UNIQUE INDEX ON visit ((at AT TIME ZONE 'Europe/Berlin')); CREATE INDEX ON visit ((at AT TIME ZONE zone));
        CREATE VIEW highs AS SELECT high FROM rates();
        CREATE FUNCTION showing(l light DEFAULT 'green'::light) RETURNS bigint RETURN (SELECT count(*) FROM site WHERE shows <> l);""")
    return ["SELECT * FROM spread", "SELECT * FROM highs", "SELECT showing()",
            "SELECT id FROM visit WHERE at AT TIME ZONE 'Europe/Berlin' = '2020-01-15 13:00'"]


def fill_policies(node: Node) -> list[str]:
    """What the feature row_security stores."""
    node.sql("""CREATE ROLE ann; CREATE ROLE auditor BYPASSRLS; CREATE TABLE notes (id int PRIMARY KEY, author text, body text);
        INSERT INTO notes VALUES (1, 'ann', 'a'), (2, 'bob', 'b'), (3, 'ann', NULL);
        GRANT SELECT (id), UPDATE (body) ON notes TO ann, auditor; ALTER TABLE notes ENABLE ROW LEVEL SECURITY, FORCE ROW LEVEL SECURITY;
        CREATE POLICY own ON notes TO ann USING (author = 'ann') WITH CHECK (body <> '');
        CREATE POLICY written ON notes AS RESTRICTIVE FOR SELECT USING (body IS NOT NULL);
        CREATE VIEW of_ann AS SELECT id FROM notes; ALTER VIEW of_ann OWNER TO ann;
        CREATE VIEW of_auditor AS SELECT id FROM notes; ALTER VIEW of_auditor OWNER TO auditor;""")
    return ["SELECT * FROM of_ann", "SELECT * FROM of_auditor ORDER BY id",
            "SELECT policyname, permissive, roles::text, cmd, qual, with_check FROM pg_policies ORDER BY 1",
            "SELECT relrowsecurity, relforcerowsecurity FROM pg_class WHERE relname = 'notes'",
            # Without the grantor, which is shown as the session's user while no password is set.
            "SELECT attname, replace(attacl::text, '/' || current_user, '') FROM pg_attribute"
            + " WHERE attrelid = 'notes'::regclass AND attacl IS NOT NULL ORDER BY 1"]


def fill_scalable(node: Node) -> list[str]:
    """What the feature auto_partitioning stores. A lock keeps a change of partitioning from ending."""
    subprocess.run([node.process.args[0], "setting", "set", "auto-split-bytes", "1KiB", "--http-port", str(node.http)], check=True)
    node.sql(f"CREATE TABLE sampled (id int, part int, name text); {rows('sampled', 1, 600)} CREATE TABLE keyless AS TABLE sampled;")
    node.sql("ALTER TABLE sampled ADD PRIMARY KEY (part, id), ADD UNIQUE (id)")
    for setting in [["auto-split-ops", "1000"], ["hot-spot-interval", "1"]]:
        subprocess.run([node.process.args[0], "setting", "set", *setting, "--http-port", str(node.http)], check=True)
    node.sql("CREATE INDEX converted ON sampled (name); ANALYZE sampled")
    for _ in range(40):
        node.sql("SELECT id FROM sampled WHERE name = 'none';" * 10 + "SELECT pg_sleep(0.2)")
    assert node.sql("SELECT state FROM system.index_conversions") == ["global"]
    node.sql(f"CREATE TABLE changing ({COLUMNS}, UNIQUE (id)) WITH (partitioning = 'hash'); {rows('changing', 1, 100)}")
    node.leave_open("LOCK changing IN ACCESS SHARE MODE;")
    statements = ["-c", "SET statement_timeout = '5s'", "-c", "ALTER TABLE changing SET (partitioning = 'auto')"]
    subprocess.run([*node.psql, *statements], stderr=subprocess.DEVNULL, check=False)
    return ["SELECT table_name, partitioning, partitions > 1 FROM system.tables WHERE table_name IN ('sampled', 'keyless') ORDER BY 1",
            *(f"SELECT count(*), sum(id), (SELECT name FROM {table} WHERE id = 77) FROM {table}" for table in ["sampled", "keyless", "changing"]),
            "SELECT index_name, state, reason FROM system.index_conversions",
            "CREATE TABLE fresh (id int PRIMARY KEY); SELECT partitioning FROM system.tables WHERE table_name = 'fresh'; DROP TABLE fresh"]


def fill_long_values(node: Node) -> list[str]:
    """Split rows in SSTables, in the log and in an open transaction."""
    node.sql("""CREATE TABLE doc (id int PRIMARY KEY, views int, body text, tags text[]);
        INSERT INTO doc SELECT g, 0, repeat(md5(g::text), 600), ARRAY[repeat('t', g * 200)] FROM generate_series(1, 120) g;
        VACUUM doc; UPDATE doc SET views = 1 WHERE id % 2 = 0; UPDATE doc SET body = body || 'x' WHERE id % 7 = 0;
        UPDATE doc SET body = 'short' WHERE id % 11 = 0; DELETE FROM doc WHERE id % 13 = 0;""")
    node.leave_open("UPDATE doc SET body = body || 'open';")
    return ["SELECT sum(views) FROM doc", "SELECT md5(string_agg(md5(doc::text), '' ORDER BY id)) FROM doc"]


def fill_key_clusters(node: Node) -> list[str]:
    """SSTables whose blocks end with clusters of keys. The second round's orders fall between those of the first."""
    node.sql("CREATE TABLE line (sale text, n int, item text, PRIMARY KEY (sale, n)) PARTITION BY RANGE (sale, n)")
    for first in (1, 21):
        node.sql(f"""INSERT INTO line SELECT md5(sale::text), n, repeat('item', 10)
            FROM generate_series({first}, {first + 19}) sale, generate_series(1, 100) n; VACUUM line;""")
    return ["SELECT md5(string_agg(line::text, '' ORDER BY sale, n)) FROM line",
            *(f"SELECT item FROM line WHERE sale = md5('{sale}') AND n = {n}" for sale in (1, 30, 41) for n in (1, 100, 101))]


def fill_streams(node: Node) -> list[str]:
    """What the features change_streams and row_expiry store: among it a slot with unread changes, and an invalid one."""
    node.sql("""CREATE ROLE feeder LOGIN REPLICATION; CREATE TABLE item (id int PRIMARY KEY, name text NOT NULL, secret text);
        CREATE UNIQUE INDEX by_name ON item (name); ALTER TABLE item REPLICA IDENTITY USING INDEX by_name;
        CREATE TABLE note (body text); ALTER TABLE note REPLICA IDENTITY FULL; INSERT INTO note VALUES ('deleted');
        CREATE TABLE visit (id int PRIMARY KEY, at timestamptz) WITH (ttl = '30 days', ttl_column = 'at', ttl_paused = true);
        INSERT INTO visit VALUES (1, '2020-01-01'), (2, '2999-01-01');
        CREATE PUBLICATION shop FOR TABLE item (id, name) WHERE (name <> 'filtered'), note;
        CREATE PUBLICATION inserts FOR ALL TABLES WITH (publish = 'insert');
        SELECT pg_create_logical_replication_slot('expired', 'pgoutput');""")
    setting = [node.process.args[0], "setting", "set", "--http-port", str(node.http), "slot-retention"]
    subprocess.run([*setting, "1"], check=True)
    while node.sql("SELECT wal_status FROM pg_replication_slots") != ["lost"]:
        time.sleep(0.1)
    subprocess.run([*setting, "100000"], check=True)
    node.sql("""SELECT pg_create_logical_replication_slot('feed', 'pgoutput'); DELETE FROM note;
        INSERT INTO item VALUES (1, 'truncated', 'withheld'), (2, 'filtered', ''); VACUUM; TRUNCATE item;
        INSERT INTO item VALUES (3, 'latest', '');""")
    node.leave_open("DO $$ BEGIN PERFORM pg_create_logical_replication_slot('passing', 'pgoutput', true); END $$;")
    return [
        "SELECT slot_name, database, confirmed_flush_lsn, wal_status, invalidation_reason FROM pg_replication_slots WHERE NOT active ORDER BY 1",
        "SELECT pubname, puballtables, pubinsert, pubdelete FROM pg_publication ORDER BY 1",
        "SELECT tablename, attnames, rowfilter IS NULL FROM pg_publication_tables WHERE pubname = 'shop' ORDER BY 1",
        "SELECT relname, relreplident, 'ttl=30 days' = ANY (reloptions) IS TRUE FROM pg_class WHERE relname IN ('item', 'note', 'visit') ORDER BY 1",
        "SELECT rolreplication FROM pg_roles WHERE rolname = 'feeder'",
        "SELECT id FROM visit ORDER BY 1",
    ]


def fill_journal(node: Node) -> list[str]:
    """A slot with two unread change journals: one in an SSTable, and one in the log."""
    node.sql("""CREATE TABLE outbox (id text PRIMARY KEY); CREATE PUBLICATION shop FOR TABLE outbox;
        SELECT pg_create_logical_replication_slot('feed', 'pgoutput');
        BEGIN; INSERT INTO outbox VALUES ('zebra'), ('apple'); UPDATE outbox SET id = 'mango' WHERE id = 'zebra'; TRUNCATE outbox; COMMIT;
        VACUUM; BEGIN; INSERT INTO outbox VALUES ('lemon'); DELETE FROM outbox;
        SELECT pg_logical_emit_message(true, 'fruit', 'latest'); COMMIT;""")
    return ["SELECT count(*) FROM outbox", "SELECT slot_name, confirmed_flush_lsn, wal_status FROM pg_replication_slots"]


def fill_locks(node: Node) -> list[str]:
    """What the feature object_locks stores. The open change has the first slot of ids, so the others draw from the second."""
    node.leave_open(f"CREATE TABLE unfinished ({COLUMNS}); {rows('unfinished', 1, 400)}")
    node.sql(f"CREATE TABLE beside ({COLUMNS}); CREATE INDEX ON beside (name); {rows('beside', 1, 400)}")
    node.sql(f"BEGIN; CREATE TABLE undone ({COLUMNS}); {rows('undone', 1, 50)} ROLLBACK;")
    node.sql(f"CREATE TABLE resident ({COLUMNS}) WITH (engine = 'memory'); {rows('resident', 1, 50)}")
    node.sql("""CREATE ROLE allowed; CREATE ROLE denied;
        REVOKE EXECUTE ON FUNCTION pg_sleep(float8) FROM PUBLIC; GRANT EXECUTE ON FUNCTION pg_sleep(float8) TO allowed;""")
    return ["SELECT relname, oid FROM pg_class WHERE relname IN ('unfinished', 'beside', 'undone', 'resident') ORDER BY 1",
            "SELECT id FROM beside WHERE name = 'name 5' ORDER BY id", "SELECT count(*), sum(id) FROM resident",
            *(f"SELECT has_function_privilege('{role}', 'pg_sleep(float8)', 'EXECUTE')" for role in ["allowed", "denied"])]


def fill_replication(node: Node) -> list[str]:
    """What the feature replication_changes stores. A lock keeps two jobs from ending, and rows change after their checkpoints."""
    multi, raft = "(replication = 'multi')", "(replication = 'raft')"
    for table, options in {"to_multi": raft, "to_raft": multi, "switched": multi, "refused": multi}.items():
        node.sql(f"CREATE TABLE {table} ({COLUMNS}) WITH {options}; {rows(table, 1, 100)}")
    node.sql(f"ALTER TABLE switched SET {raft}")
    node.sql("UPDATE refused SET name = repeat('x', 40000) WHERE id = 1; CREATE INDEX ON refused (name);")
    subprocess.run([*node.psql, "-c", f"ALTER TABLE refused SET {raft}"], stderr=subprocess.DEVNULL, check=False)
    node.leave_open("LOCK to_multi, to_raft IN ACCESS SHARE MODE;")
    for table, options in {"to_multi": multi, "to_raft": raft}.items():
        statements = ["-c", "SET statement_timeout = '5s'", "-c", f"ALTER TABLE {table} SET {options}"]
        subprocess.run([*node.psql, *statements], stderr=subprocess.DEVNULL, check=False)
    for _ in range(600):
        if node.sql("SELECT count(*) FROM system.jobs WHERE state LIKE '%an open transaction%'") == ["2"]:
            break
        time.sleep(0.1)
    else:
        sys.exit("the jobs have not reached their switches")
    tables = ["to_multi", "to_raft", "switched", "refused"]
    for table in tables:
        node.sql(f"DELETE FROM {table} WHERE id % 9 = 0; UPDATE {table} SET name = 'x' WHERE id % 13 = 0;")
    return [f"SELECT count(*), md5(string_agg(id || name, ',' ORDER BY id)) FROM {table}" for table in tables]


def shrink(binary: str, folder: str, nodes: list[Node]) -> list[str]:
    """Takes a core from a cluster of one, until a tablet is surplus. The feature placement_rules stores that."""
    nodes[0].sql(f"CREATE TABLE loose ({COLUMNS}) WITH (replication = 'multi'); {rows('loose', 1, 100)}")
    nodes[0].process.kill()
    nodes[0].process.wait()
    nodes[0] = Node(binary, folder, 1, 1, nodes[0].description["flags"])
    nodes[0].wait()
    for _ in range(6000):
        with open(os.path.join(folder, "data1", "CLUSTER"), "rb") as file:
            if b"is_surplus" in file.read():
                return ["SELECT count(*), sum(id) FROM loose"]
        time.sleep(0.01)
    sys.exit("no tablet was retired")


def rebuild(binary: str, folder: str, nodes: list[Node]) -> list[str]:
    """Tablets that the feature tablet_recovery has rebuilt, with and without losses, and a backup that skipped their tables."""

    def distdb(*words: str) -> None:
        subprocess.run([binary, *words, "--http-port", str(nodes[0].http)], cwd=folder, check=True)

    for table, replicas in [("ones", 1), ("twos", 2), ("threes", 3)]:
        nodes[0].sql(f"CREATE TABLE {table} ({COLUMNS}) WITH (rf = {replicas}); {rows(table, 1, 100)}")
    nodes[2].process.kill()
    nodes[2].process.wait()
    subprocess.run(["rm", "-r", "data3"], cwd=folder, check=True)
    distdb("node", "replace", "node3")
    nodes[2] = Node(binary, folder, 3, 1, nodes[2].description["flags"])
    distdb("backup", "backups", "--skip-unavailable")
    distdb("partition", "rebuild", "--accept-data-loss")
    nodes[2].wait()
    while nodes[0].sql("SHOW JOBS"):
        time.sleep(0.5)
    return [f"SELECT count(*), sum(id) FROM {table}" for table in ["ones", "twos", "threes"]]


def format_of(folder):
    with open(os.path.join(folder, "data1", "NODE")) as label:
        return int(re.search(r"(?m)^format = (\d+)", label.read())[1])


def start(binary, folder, kind):
    if kind not in ("cluster", "zones", "shrunk", "ingested", "conflicts", "integrity", "replication", "rebuilt"):
        defaults = {"defaults": ["--defaults", "postgres"], "scalable": ["--defaults", "scalable"]}.get(kind, [])
        return [Node(binary, folder, 1, 2, ["--port", str(FIRST_PORT), *defaults])]
    lasting = ["--certs-dir", "certs", "--days", "36000"]
    subprocess.run([binary, "cert", "init", *lasting], cwd=folder, check=True)
    for number in (1, 2, 3):
        subprocess.run(
            [binary, "cert", "node", *lasting, "--node-id", f"node{number}", "--host", "127.0.0.1"],
            cwd=folder,
            check=True,
        )
    # The keys of the nodes are in the fixture. They are for this test alone and protect nothing.
    os.remove(os.path.join(folder, "certs", "ca.key"))
    ports = [FIRST_PORT + 10 * number for number in (1, 2, 3)]
    if kind == "shrunk":
        single = Node(binary, folder, 1, 2, ["--port", str(ports[0])])
        single.wait()
        single.process.terminate()
        single.process.wait()
        return [Node(binary, folder, 1, 2, ["--port", str(ports[0]), "--certs-dir", "certs", "--join", f"127.0.0.1:{ports[0]}"])]
    common = ["--certs-dir", "certs", "--join", ",".join(f"127.0.0.1:{port}" for port in ports)]
    zones = [["--zone", zone] if kind == "zones" else [] for zone in ("a", "b", "c")]
    return [Node(binary, folder, number, 1, ["--port", str(port), *common, *zones[number - 1]]) for number, port in enumerate(ports, 1)]


def make(binary, kind):
    with tempfile.TemporaryDirectory() as folder:
        nodes = start(binary, folder, kind)
        try:
            for node in nodes:
                node.wait()
            format = format_of(folder)
            archive = os.path.join(HERE, f"{format}-{kind}.tar.xz")
            if os.path.exists(archive):
                sys.exit(f"{archive} exists; remove it only if no release has written its format")
            special = {"application": fill_application, "ingested": fill_ingested, "history": fill_history, "integrity": fill_integrity,
                       "definitions": fill_definitions, "locks": fill_locks, "replication": fill_replication,
                       "gin": fill_gin, "empty-gin": fill_empty_gin, "old-keys": fill_old_keys, "old-patterns": fill_old_patterns,
                       "corrected-keys": fill_corrected_keys, "old-results": fill_old_results, "streams": fill_streams, "journal": fill_journal,
                       "old-floats": fill_old_floats, "old-computed": fill_old_computed,
                       "defaults": fill_defaults, "scalable": fill_scalable, "byte-keys": fill_byte_keys,
                       "conflicts": lambda _: fill_conflicts(nodes), "policies": fill_policies,
                       "recent": fill_recent, "index-keyspaces": fill_index_keyspaces,
                       "text-search": fill_text_search, "long-values": fill_long_values, "key-clusters": fill_key_clusters,
                       "zones": fill_zones, "rebuilt": lambda _: rebuild(binary, folder, nodes),
                       "shrunk": lambda _: shrink(binary, folder, nodes)}.get(kind)
            texts = special(nodes[0]) if special else fill(nodes[0], format)
            queries = [{"sql": sql, "rows": nodes[0].sql(sql)} for sql in texts]
        finally:
            for node in nodes:
                node.process.kill()
            for node in nodes:
                node.process.wait()
                for session in node.open_sessions:
                    session.communicate()
        records = [[key.hex(), value.hex()] for key, value in sorted(RECORDS.items()) if format > 1 and not special]
        with open(os.path.join(folder, "expected.json"), "w") as file:
            json.dump(
                {"nodes": [node.description for node in nodes], "queries": queries, "records": records}, file, indent=1
            )
        subprocess.run(["tar", "--owner=0", "--group=0", "-cSJf", archive, "-C", folder, "."], check=True)
        print(archive, os.path.getsize(archive), "bytes")


def make_logouts(binary: str) -> None:
    """A node with two tokens, of which one is ended, and with the mark of its backup. It has a password, so it lies apart."""
    with tempfile.TemporaryDirectory() as folder:
        node = Node(binary, folder, 1, 1, ["--port", str(FIRST_PORT)])
        try:
            node.wait()
            node.sql("ALTER ROLE distdb PASSWORD 'fixture'")
            api, files = f"http://127.0.0.1:{node.http}", {"expected.json": '{"nodes": [], "queries": [], "records": []}'}
            for name in ("ended", "kept"):
                files[name] = json.load(HTTP.open(f"{api}/login", b'{"user": "distdb", "password": "fixture"}'))["token"]
            HTTP.open(urllib.request.Request(f"{api}/logout", b"", {"Authorization": f"Bearer {files['ended']}"})).close()
            backup = [binary, "backup", "backups", "--logical", "--http-port", str(node.http)]
            subprocess.run(backup, cwd=folder, env={"DISTDB_PASSWORD": "fixture"}, check=True)
        finally:
            node.process.kill()
            node.process.wait()
        for name, text in files.items():
            with open(os.path.join(folder, name), "w") as file:
                file.write(text)
        with open(os.path.join(HERE, "backups", "logouts-1.tar.xz"), "xb") as archive:
            subprocess.run(["tar", "--owner=0", "--group=0", "--exclude=tls", "-cSJ", "-C", folder, "."], stdout=archive, check=True)


if __name__ == "__main__":
    kinds = ["single", "cluster", "zones", "shrunk", "application", "ingested", "history", "integrity", "recent", "conflicts", "gin", "index-keyspaces", "corrected-keys", "definitions", "policies", "defaults", "scalable", "text-search", "locks", "long-values", "key-clusters", "replication", "rebuilt", "streams", "journal"]
    if len(sys.argv) < 2 or not set(sys.argv[2:]) <= {*kinds, "byte-keys", "empty-gin", "old-keys", "old-patterns", "old-results", "old-floats", "old-computed", "logouts"}:
        sys.exit(__doc__)
    for kind in sys.argv[2:] or kinds:
        if kind == "logouts":
            make_logouts(os.path.abspath(sys.argv[1]))
        else:
            make(os.path.abspath(sys.argv[1]), kind)
