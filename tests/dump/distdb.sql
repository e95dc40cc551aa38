-- For `distdb dump`: odd names, privileges, and definitions whose order is hard. It follows schema.sql and modes.sql.
CREATE EXTENSION citext;
CREATE UNLOGGED TABLE "line
\echo $do$ ';" (":id" int PRIMARY KEY DEFERRABLE, "a
b" citext UNIQUE WITH (fillfactor = 50)) WITH (partitions = 2);
INSERT INTO "line
\echo $do$ ';" VALUES (1, 'X');
CREATE TABLE no_columns ();
INSERT INTO no_columns DEFAULT VALUES;

-- A quoted body that needs the search path, in all places where a restore calls it.
CREATE FUNCTION twice(n int) RETURNS int IMMUTABLE RETURN n * 2;
CREATE FUNCTION outer_twice(n int) RETURNS int LANGUAGE sql IMMUTABLE AS 'SELECT twice(n)';
CREATE DOMAIN small AS int DEFAULT twice(1) CHECK (outer_twice(VALUE) < 100);
CREATE DOMAIN smaller AS small;
CREATE TYPE pair AS (a small, b text COLLATE "C");
CREATE TABLE computed (n smaller CHECK (outer_twice(n) > 0), m int GENERATED ALWAYS AS (outer_twice(n)) STORED, p pair[], t text);
CREATE INDEX ON computed (outer_twice(n));
INSERT INTO computed (n, p) VALUES (4, '{"(1,x)"}');
ALTER TABLE computed ADD CHECK (m < 0) NOT VALID, ALTER t SET STATISTICS 5, ALTER t SET STORAGE MAIN;
COMMENT ON COLUMN pair.b IS 'second';
COMMENT ON CONSTRAINT small_check ON DOMAIN small IS E'back\\slash';

-- Cycles, and older objects that need newer ones.
CREATE FUNCTION next_word() RETURNS int RETURN (SELECT max(n) + 1 FROM words);
ALTER TABLE words ALTER n SET DEFAULT next_word();
CREATE VIEW looped AS SELECT 1 AS n;
CREATE FUNCTION of_looped() RETURNS SETOF looped LANGUAGE sql AS 'SELECT 2';
CREATE OR REPLACE VIEW looped WITH (security_barrier) AS SELECT n FROM of_looped();
ALTER VIEW looped ALTER n SET DEFAULT 3;
CREATE FUNCTION down(n int) RETURNS int RETURN 0;
CREATE OR REPLACE FUNCTION down(n int) RETURNS int RETURN CASE WHEN n > 0 THEN down(n - 1) ELSE 0 END;
CREATE VIEW middle AS SELECT 2 AS n;
CREATE MATERIALIZED VIEW older WITH (partitions = 2) AS SELECT n FROM middle;
CREATE MATERIALIZED VIEW newer AS SELECT outer_twice(1) AS n;
CREATE OR REPLACE VIEW middle AS SELECT n FROM newer;
ALTER MATERIALIZED VIEW older RENAME n TO renamed;

CREATE ROLE "it's $do$";
SET ROLE dump_reader;
GRANT SELECT ON shop.customers TO "it's $do$";
RESET ROLE;
GRANT SELECT ON kv.records TO dump_reader;
REVOKE EXECUTE ON FUNCTION md5(text) FROM PUBLIC;
ALTER DEFAULT PRIVILEGES FOR ROLE dump_reader REVOKE EXECUTE ON FUNCTIONS FROM PUBLIC;
ALTER TABLE events OWNER TO "it's $do$";
GRANT CREATE ON DATABASE distdb TO dump_reader;
COMMENT ON DATABASE distdb IS 'it''s all';
ALTER DATABASE distdb SET datestyle = 'SQL, DMY';
ALTER ROLE dump_reader IN DATABASE distdb SET search_path = "Odd Names", shop;
