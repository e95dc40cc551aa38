-- What only `distdb dump` reproduces: modes, partitioning, siblings and records.
CREATE TABLE words (word text, n int, PRIMARY KEY (word, n)) PARTITION BY RANGE (word) WITH (bounds = ARRAY['g', 'it''s\']);
CREATE TABLE ring (id int PRIMARY KEY) WITH (partitioning = 'ring', partitions_per_node = 2, engine = 'memory');
CREATE TABLE events (id serial PRIMARY KEY, note text) WITH (replication = 'leader', failover = 'sequential', rf = 2);
CREATE TABLE likes (id int PRIMARY KEY, up gcounter DEFAULT 1, net pncounter, seen gset, tags orset, note text)
    WITH (replication = 'multi', write_quorum = 'one', partitions = 2);
CREATE INDEX ON likes (note);
INSERT INTO words VALUES ('a', 1), (E'\\.', 2), (E'z\n\\.\n\\endif', 3);
INSERT INTO ring SELECT generate_series(1, 20);
INSERT INTO events (note) VALUES ('one'), (NULL);
INSERT INTO likes VALUES (1, 5, -3, '{a,"b c"}', '{x}', 'n'), (2, 0, 0, '{}', '{}', NULL);

CREATE TABLE carts (id int PRIMARY KEY, n int GENERATED ALWAYS AS IDENTITY, t text, j json, f float8, b bytea, a int[], ok bool)
    WITH (replication = 'multi', conflict = 'vector', partitions = 2);
INSERT INTO carts (id, t) VALUES (1, E'a\t\\N\r\n'), (2, 'replaced'), (3, NULL);
SELECT set_config('test.context', _context, false) FROM carts WHERE id = 2;
UPDATE carts SET t = E'it''s\n\\x', j = 'null', f = '-0', b = '\x00ff', a = '[2:3]={1,2}', ok = true,
    _context = current_setting('test.context') WHERE id = 2;
UPDATE carts SET t = NULL, j = NULL, f = 1e300, a = NULL, _context = current_setting('test.context') WHERE id = 2;
UPDATE carts SET t = '', j = '{"b":1,  "a":2}', f = '-0', a = '[0:0]={7}', _context = current_setting('test.context') WHERE id = 2;

INSERT INTO kv.records VALUES ('\x00ff', '', '\x0a5c2e0a80'), ('p1', 'c', '{"color": "red"}');
CREATE INDEX ON kv.records (distdb_field(value, 'color'));
CREATE TABLE kv."Cars" (partition_key text, clustering_key text, value text, PRIMARY KEY (partition_key, clustering_key))
    PARTITION BY HASH (partition_key) WITH (partitions = 2);
CREATE INDEX ON kv."Cars" USING hash (distdb_field(value, 'it''s\'));
INSERT INTO kv."Cars" VALUES ('ann', '', '{}');
