-- A database for test_replicate.py, which both PostgreSQL and distdb accept.
CREATE ROLE keeper;
CREATE ROLE "Clerk's";
CREATE ROLE guest;
CREATE SCHEMA "odd ""schema" AUTHORIZATION keeper;
CREATE EXTENSION citext;
CREATE EXTENSION pg_trgm;
CREATE COLLATION german (provider = icu, locale = 'de');
CREATE TEXT SEARCH DICTIONARY stems (TEMPLATE = snowball, language = 'english');
CREATE TEXT SEARCH CONFIGURATION words (COPY = simple);
ALTER TEXT SEARCH CONFIGURATION words ALTER MAPPING FOR asciiword WITH stems;
CREATE TYPE mood AS ENUM ('sad', 'it''s \ fine');
CREATE DOMAIN price AS numeric(10, 2) DEFAULT 1 NOT NULL CHECK (VALUE > 0);
CREATE TYPE pair AS (a int, b text);
CREATE SEQUENCE tickets AS int INCREMENT -2 MAXVALUE 500 START 100 CYCLE;
CREATE SEQUENCE unused START 7;

CREATE TABLE customers (
    id int GENERATED ALWAYS AS IDENTITY (START 10) PRIMARY KEY,
    gone int,
    email citext CONSTRAINT has_email NOT NULL UNIQUE,
    name varchar(40) COLLATE german,
    story text,
    shout text GENERATED ALWAYS AS (name || '!') STORED
);
ALTER TABLE customers DROP gone;
CREATE TABLE orders (
    id serial PRIMARY KEY,
    customer int REFERENCES customers ON DELETE CASCADE ON UPDATE CASCADE,
    total price,
    ticket int DEFAULT nextval('tickets'),
    doubled int GENERATED ALWAYS AS (id * 2) VIRTUAL
);
CREATE TABLE ranks (id int PRIMARY KEY DEFERRABLE INITIALLY DEFERRED, place int UNIQUE DEFERRABLE);
ALTER TABLE ranks REPLICA IDENTITY FULL;
CREATE TABLE audit (id bigserial PRIMARY KEY, what text);
CREATE TABLE "odd ""schema"."täble; $1" ("select" text NOT NULL, "a ""b"", c" int);
CREATE UNIQUE INDEX "by name" ON "odd ""schema"."täble; $1" ("select");
ALTER TABLE "odd ""schema"."täble; $1" REPLICA IDENTITY USING INDEX "by name";
CREATE TABLE heap (
    n numeric, j json, p pair, f float8, day date, at timestamptz, span interval, raw bytea, list text[], code char(3),
    feeling mood, bits bit(3), more numeric GENERATED ALWAYS AS (n + 1) STORED
);
CREATE INDEX ON heap (n);
ALTER TABLE heap REPLICA IDENTITY FULL;
CREATE DOMAIN weight AS int;
CREATE TABLE crates (size numeric PRIMARY KEY, load weight);
CREATE TABLE bare ();
ALTER TABLE bare REPLICA IDENTITY FULL;

-- These need objects that are created later, or that only the search path finds.
CREATE VIEW early AS SELECT 1 AS id;
CREATE VIEW large WITH (security_barrier = true) AS SELECT id, total FROM orders WHERE total > 5 WITH CHECK OPTION;
CREATE OR REPLACE VIEW early AS SELECT id FROM large;
CREATE FUNCTION largest() RETURNS SETOF large LANGUAGE sql BEGIN ATOMIC SELECT * FROM large; END;
CREATE FUNCTION top() RETURNS int IMMUTABLE LANGUAGE sql RETURN 1000;
CREATE FUNCTION fits(n numeric) RETURNS bool IMMUTABLE LANGUAGE plpgsql AS 'BEGIN RETURN n < top(); END';
CREATE FUNCTION rest_of(n int) RETURNS int IMMUTABLE LANGUAGE sql AS 'SELECT public.top() - n';
CREATE INDEX ON heap (rest_of(length(raw)));
ALTER TABLE orders ADD CHECK (fits(total));
CREATE PROCEDURE rest(INOUT n int, VARIADIC t text[]) LANGUAGE plpgsql AS 'BEGIN END';
CREATE MATERIALIZED VIEW sums AS SELECT customer, sum(total) FROM orders GROUP BY 1;
CREATE MATERIALIZED VIEW grand AS SELECT sum(sum) FROM sums;
CREATE UNIQUE INDEX ON sums (customer);
CREATE INDEX ON customers USING gin (name gin_trgm_ops);
CREATE INDEX ON orders (customer DESC, (id + 1)) INCLUDE (total) WHERE ticket > 0;
CREATE STATISTICS together ON customer, ticket FROM orders;

CREATE FUNCTION note() RETURNS trigger SECURITY DEFINER LANGUAGE plpgsql AS $$
BEGIN INSERT INTO audit (what) VALUES (TG_NAME || ' ' || TG_OP); RETURN NULL; END $$;
CREATE TRIGGER ordinary AFTER INSERT OR UPDATE OR DELETE ON orders FOR EACH ROW EXECUTE FUNCTION note();
CREATE TRIGGER constant AFTER INSERT OR UPDATE OR TRUNCATE ON ranks EXECUTE FUNCTION note();
CREATE TRIGGER mirrored AFTER UPDATE ON ranks FOR EACH ROW EXECUTE FUNCTION note();
ALTER TABLE ranks ENABLE ALWAYS TRIGGER constant, ENABLE REPLICA TRIGGER mirrored;

INSERT INTO customers (email, name, story)
SELECT n || '@Example.org', 'Jörg ' || n, (SELECT string_agg(md5(k::text), '') FROM generate_series(1, 400) k)
FROM generate_series(1, 4) n;
INSERT INTO orders (customer, total) SELECT 10 + n % 4, n FROM generate_series(1, 12) n;
INSERT INTO ranks SELECT n, n FROM generate_series(1, 5) n;
SET CONSTRAINTS ALL IMMEDIATE;
ALTER TABLE ranks ADD CONSTRAINT later CHECK (place > 1) NOT VALID;
INSERT INTO "odd ""schema"."täble; $1" VALUES (E'a\tb\n\\.\n', 1), ('', NULL);
INSERT INTO heap SELECT n, '{"a":  1}', (NULL, NULL)::pair, 0.1::float8 + 0.2, '2020-03-04', '2020-03-04 05:06:07.8+09',
    '-1 day -2 hours', '\x00ff', '{NULL,"a,b"}', 'x', 'it''s \ fine', B'101'
FROM unnest('{1.0,1.00,2,2,2,NULL,NULL}'::numeric[]) n;
INSERT INTO crates VALUES (1.0, 1), (2, -1);
ALTER DOMAIN weight ADD CONSTRAINT positive CHECK (VALUE > 0) NOT VALID;
INSERT INTO bare SELECT FROM generate_series(1, 2);
CREATE OR REPLACE FUNCTION rest_of(n int) RETURNS int IMMUTABLE LANGUAGE sql AS 'SELECT top() - n';

ALTER TABLE orders OWNER TO keeper;
ALTER TABLE customers ENABLE ROW LEVEL SECURITY, FORCE ROW LEVEL SECURITY;
CREATE POLICY few ON customers AS RESTRICTIVE FOR UPDATE TO "Clerk's" USING (id < 12) WITH CHECK (id < 13);
GRANT SELECT ON orders TO "Clerk's" WITH GRANT OPTION;
SET ROLE "Clerk's";
GRANT SELECT ON orders TO guest;
RESET ROLE;
GRANT UPDATE (name) ON customers TO guest;
GRANT USAGE ON orders_id_seq TO guest;
REVOKE EXECUTE ON FUNCTION largest FROM PUBLIC;
ALTER DEFAULT PRIVILEGES FOR ROLE keeper IN SCHEMA public GRANT SELECT ON TABLES TO guest;
COMMENT ON TABLE orders IS 'said: table';
COMMENT ON COLUMN customers.name IS 'said: it''s a \ column';
COMMENT ON FUNCTION fits IS 'said: function';
COMMENT ON DOMAIN price IS 'said: domain';
COMMENT ON CONSTRAINT later ON ranks IS 'said: constraint';
COMMENT ON CONSTRAINT positive ON DOMAIN weight IS 'said: constraint of a domain';
COMMENT ON TRIGGER ordinary ON orders IS 'said: trigger';
COMMENT ON POLICY few ON customers IS 'said: policy';
COMMENT ON INDEX heap_n_idx IS 'said: index';

-- Values would be garbled if the command kept these.
ALTER DATABASE shop SET datestyle = 'SQL, DMY';
ALTER DATABASE shop SET intervalstyle = 'sql_standard';
ALTER DATABASE shop SET extra_float_digits = -3;
ALTER DATABASE shop SET timezone = 'Asia/Kolkata';
ALTER DATABASE shop SET search_path = public, "odd ""schema";
