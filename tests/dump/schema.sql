-- A schema with every kind of object that pg_dump must reproduce. It is valid in PostgreSQL 15 and in distdb.
CREATE EXTENSION pgcrypto;
CREATE EXTENSION "uuid-ossp";
CREATE SCHEMA shop;
CREATE SCHEMA "Odd Names";

CREATE TYPE shop.state AS ENUM ('new', 'paid', 'sent');
ALTER TYPE shop.state ADD VALUE 'packed' BEFORE 'sent';
CREATE DOMAIN shop.amount AS numeric(10, 2) DEFAULT 0 NOT NULL CONSTRAINT not_negative CHECK (VALUE >= 0);
CREATE DOMAIN shop.email AS text CHECK (VALUE ~ '@');
CREATE TYPE shop.address AS (street text, zip varchar(10), since date);

CREATE SEQUENCE shop.tickets AS integer START WITH 100 INCREMENT BY 5 MAXVALUE 1000 CYCLE;
CREATE SEQUENCE countdown INCREMENT BY -1 MINVALUE -50 MAXVALUE 0;

CREATE FUNCTION shop.with_tax(net numeric, rate numeric DEFAULT 0.25) RETURNS numeric
    LANGUAGE sql IMMUTABLE STRICT AS 'SELECT net * (1 + rate)';
CREATE FUNCTION shop.touch() RETURNS trigger LANGUAGE plpgsql AS $$
BEGIN
    NEW.changed := '2030-01-01 00:00+00';
    RETURN NEW;
END $$;
CREATE FUNCTION shop.split(whole integer, OUT half integer, OUT rest integer)
    LANGUAGE sql STABLE SECURITY DEFINER SET search_path = shop, public AS 'SELECT whole / 2, whole % 2';
CREATE FUNCTION shop.numbers(VARIADIC given integer[]) RETURNS TABLE (n integer, label text)
    LANGUAGE sql ROWS 10 AS $$ SELECT g, g::text FROM unnest(given) g $$;

CREATE TABLE shop.customers (
    id serial PRIMARY KEY,
    public_id uuid NOT NULL DEFAULT uuid_generate_v4() UNIQUE,
    name varchar(40) COLLATE "C" NOT NULL CHECK (name <> ''),
    unused integer,
    email shop.email,
    home shop.address,
    tags text[] DEFAULT '{}',
    profile jsonb DEFAULT '{"a": 1}',
    active boolean NOT NULL DEFAULT true,
    since date DEFAULT CURRENT_DATE,
    changed timestamptz(3) DEFAULT now(),
    CONSTRAINT one_email UNIQUE NULLS NOT DISTINCT (email)
) WITH (fillfactor = 80);
ALTER TABLE shop.customers DROP COLUMN unused;
CREATE UNIQUE INDEX customers_name ON shop.customers (lower(name)) WHERE active;
CREATE INDEX customers_city ON shop.customers ((profile ->> 'city'), since DESC NULLS LAST);
CREATE INDEX customers_like ON shop.customers (name varchar_pattern_ops) INCLUDE (since);
CREATE INDEX customers_hashed ON shop.customers USING hash (public_id);

CREATE TABLE shop.orders (
    id bigint GENERATED ALWAYS AS IDENTITY (START WITH 10) PRIMARY KEY,
    customer integer NOT NULL REFERENCES shop.customers ON DELETE CASCADE DEFERRABLE INITIALLY DEFERRED,
    previous bigint REFERENCES shop.orders (id) ON UPDATE RESTRICT ON DELETE SET NULL,
    ticket integer DEFAULT nextval('shop.tickets'),
    state shop.state DEFAULT 'new',
    net shop.amount,
    count smallint DEFAULT 1,
    double_count integer GENERATED ALWAYS AS (count * 2) STORED,
    changed timestamptz,
    CONSTRAINT sensible CHECK (state IN ('new', 'paid', 'packed', 'sent') AND count BETWEEN 1 AND 100)
);
CREATE TABLE shop.lines (
    order_id bigint,
    place integer,
    note text,
    PRIMARY KEY (order_id, place),
    UNIQUE (order_id, note) DEFERRABLE
);
ALTER TABLE shop.lines ADD FOREIGN KEY (order_id) REFERENCES shop.orders MATCH FULL NOT VALID;
ALTER TABLE shop.lines ADD CONSTRAINT short CHECK (length(note) < 100) NOT VALID;
CREATE TABLE "Odd Names"."Select" ("From" char(3), "a""b" bytea, "order" interval day to second(2), bits bit(4),
    host inet, at time(2), ratio double precision DEFAULT -1.5, grid integer[]);

CREATE TRIGGER touch BEFORE INSERT OR UPDATE OF count, state ON shop.orders FOR EACH ROW EXECUTE FUNCTION shop.touch();
CREATE TRIGGER renamed BEFORE UPDATE ON shop.customers FOR EACH ROW WHEN (OLD.name IS DISTINCT FROM NEW.name)
    EXECUTE FUNCTION shop.touch('why', '2');
ALTER TABLE shop.customers DISABLE TRIGGER renamed;
CREATE TRIGGER summed AFTER DELETE ON shop.orders REFERENCING OLD TABLE AS removed EXECUTE FUNCTION shop.touch();
CREATE PROCEDURE shop.pay(which bigint) LANGUAGE sql AS $$ UPDATE shop.orders SET state = 'paid' WHERE id = which $$;

CREATE VIEW shop.active AS SELECT id, name FROM shop.customers WHERE active WITH CASCADED CHECK OPTION;
CREATE VIEW shop.a_summary AS
    SELECT c.name, count(*) AS orders, sum(shop.with_tax(o.count, 0.2)) AS total
    FROM shop.active c JOIN shop.orders o ON o.customer = c.id GROUP BY c.name HAVING count(*) > 0 ORDER BY c.name;

INSERT INTO shop.customers (public_id, name, email, home, tags, since, changed) VALUES
    ('00000000-0000-0000-0000-000000000001', 'Ann', 'a@example.org', ROW('Main St', '123', '2020-01-01'), '{a,"b c"}',
        '2024-02-29', '2024-03-01 12:00:00.123+00'),
    ('00000000-0000-0000-0000-000000000002', E'Bob\t"\\', NULL, NULL, NULL, NULL, NULL);
INSERT INTO shop.orders (customer, net, count) VALUES (1, 10.5, 2), (2, 99, 1);
INSERT INTO shop.lines VALUES (10, 1, E'two\nlines'), (10, 2, NULL);
INSERT INTO "Odd Names"."Select" VALUES ('a', '\x00ff', '1 day 02:03:04.5', '1010', '10.0.0.1/8', '12:30', 'NaN', '{{1,2},{3,4}}');

-- A dump must qualify these names, and creates the keys after the function.
CREATE TABLE stock (id integer PRIMARY KEY, name text UNIQUE, n integer, tags text[]);
CREATE TABLE moves (id integer, n integer);
CREATE FUNCTION restock(who text, amount integer) RETURNS integer BEGIN ATOMIC
    INSERT INTO moves VALUES (1, NULL), (2, DEFAULT);
    INSERT INTO moves SELECT id, n FROM stock WHERE name = who;
    INSERT INTO stock AS s (id, name, tags[1]) VALUES (amount, 'a', 'b')
        ON CONFLICT (name) DO UPDATE SET n = s.n + excluded.n WHERE s.n > 0;
    WITH gone AS (DELETE FROM moves USING stock s WHERE s.id = moves.id RETURNING moves.id)
        UPDATE stock SET (n, name) = (1, 'x'), tags = DEFAULT FROM gone WHERE gone.id = stock.id;
    SELECT id, name FROM stock WHERE n > amount;
    UPDATE stock SET n = n + restock.amount WHERE name = who RETURNING id;
END;
ALTER TABLE stock RENAME name TO label;
ALTER FUNCTION restock RENAME TO refill;

CREATE MATERIALIZED VIEW shop.totals AS SELECT name, total FROM shop.a_summary;
CREATE UNIQUE INDEX totals_name ON shop.totals (name);
CREATE MATERIALIZED VIEW shop.later AS SELECT 1 AS one WITH NO DATA;

COMMENT ON SCHEMA shop IS 'the shop';
COMMENT ON TABLE shop.customers IS 'who''s buying';
COMMENT ON COLUMN shop.customers.email IS 'may be missing';
COMMENT ON CONSTRAINT sensible ON shop.orders IS 'limits';
COMMENT ON CONSTRAINT one_email ON shop.customers IS 'one account each';
COMMENT ON INDEX shop.customers_name IS 'for logins';
COMMENT ON VIEW shop.active IS 'not closed';
COMMENT ON SEQUENCE shop.tickets IS 'for the queue';
COMMENT ON TYPE shop.state IS 'of an order';
COMMENT ON DOMAIN shop.amount IS 'money';
COMMENT ON FUNCTION shop.with_tax(numeric, numeric) IS 'gross';
COMMENT ON TRIGGER touch ON shop.orders IS 'keeps changed';

GRANT USAGE ON SCHEMA shop TO dump_reader;
GRANT SELECT, INSERT ON shop.customers TO dump_reader WITH GRANT OPTION;
GRANT SELECT ON shop.active TO PUBLIC;
GRANT USAGE ON SEQUENCE shop.tickets TO dump_reader;
REVOKE EXECUTE ON FUNCTION shop.split(integer) FROM PUBLIC;
ALTER DEFAULT PRIVILEGES IN SCHEMA shop GRANT SELECT ON TABLES TO dump_reader;
ALTER TABLE shop.lines OWNER TO dump_reader;
GRANT SELECT (id, net), UPDATE (state) ON shop.orders TO dump_reader;
GRANT UPDATE (name) ON shop.customers TO dump_reader WITH GRANT OPTION;

ALTER TABLE shop.customers ENABLE ROW LEVEL SECURITY;
ALTER TABLE shop.lines ENABLE ROW LEVEL SECURITY, FORCE ROW LEVEL SECURITY;
CREATE POLICY own ON shop.customers TO dump_reader USING (name = CURRENT_USER) WITH CHECK (active);
CREATE POLICY "Known orders" ON shop.lines AS RESTRICTIVE FOR SELECT USING (EXISTS (SELECT FROM shop.orders o WHERE o.id = order_id));
COMMENT ON POLICY own ON shop.customers IS 'by name';
