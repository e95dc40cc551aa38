-- One of each stored object and encoding of the features `roles` and `application_sql`, for make.py.
-- The lines after "-- Queries" must give the same rows each time they run.
CREATE EXTENSION citext;
CREATE ROLE clerk;
ALTER ROLE clerk SET default_transaction_isolation = 'serializable';
CREATE TYPE state AS ENUM ('open', 'done');
ALTER TYPE state ADD VALUE 'started' BEFORE 'done';
CREATE TYPE size AS (width int, unit text);
CREATE DOMAIN amount AS numeric(8,2) CHECK (VALUE >= 0);
CREATE TABLE owners (id serial PRIMARY KEY, email citext UNIQUE, name text COLLATE "de-x-icu", address inet, flags bit(4));
CREATE TABLE items (
    id bigint GENERATED ALWAYS AS IDENTITY PRIMARY KEY, owner int REFERENCES owners ON DELETE CASCADE DEFERRABLE,
    state state NOT NULL DEFAULT 'open', size size, price amount, twice numeric GENERATED ALWAYS AS (price * 2) STORED,
    details jsonb UNIQUE NULLS NOT DISTINCT, edits int DEFAULT 0 CHECK (edits < 9));
CREATE INDEX ON items (state) INCLUDE (price) WHERE price > 10;
CREATE INDEX ON items ((details ->> 'n'));
CREATE INDEX ON owners (address, flags);
CREATE FUNCTION count_edit() RETURNS trigger LANGUAGE plpgsql AS 'BEGIN NEW.edits := OLD.edits + 1; RETURN NEW; END';
CREATE TRIGGER count_edit BEFORE UPDATE ON items FOR EACH ROW WHEN (NEW.price <> OLD.price) EXECUTE FUNCTION count_edit();
CREATE FUNCTION total(state) RETURNS numeric STABLE RETURN (SELECT sum(price) FROM items WHERE state = $1);
INSERT INTO owners (email, name, address, flags) VALUES ('A@example.org', 'Zoe', '192.0.2.1', '1010'), ('b@example.org', 'Ärne', '::1', '0001');
INSERT INTO items (owner, state, size, price, details)
    SELECT 1 + g % 2, (enum_range(NULL::state))[1 + g % 3], ROW(g, 'cm')::size, g, jsonb_build_object('n', g) FROM generate_series(1, 30) g;
CREATE VIEW open_items AS SELECT i.id, o.name FROM items i JOIN owners o ON o.id = i.owner WHERE state = 'open';
CREATE MATERIALIZED VIEW counts AS SELECT state, count(*) FROM items GROUP BY state;
ALTER TABLE owners RENAME name TO full_name;
COMMENT ON COLUMN items.price IS 'Net';
GRANT SELECT ON open_items TO clerk;
-- Queries
SELECT * FROM owners ORDER BY full_name
SELECT * FROM items ORDER BY state, id
SELECT id FROM owners WHERE email = 'a@EXAMPLE.org' UNION ALL SELECT id FROM owners WHERE address = '::1' AND flags = '0001'
SELECT id FROM items WHERE details = '{"n": 7.0}' UNION ALL SELECT id FROM items WHERE details ->> 'n' = '9'
SELECT price FROM items WHERE state = 'started' AND price > 10 ORDER BY price
SELECT *, total(state) FROM counts ORDER BY state
BEGIN; SET LOCAL ROLE clerk; SELECT * FROM open_items ORDER BY id; ROLLBACK
BEGIN; UPDATE items SET price = 5 WHERE id = 1 RETURNING edits, twice; DELETE FROM owners WHERE id = 1; SELECT count(*) FROM items; ROLLBACK
BEGIN; INSERT INTO items (owner) VALUES (1) RETURNING id > 30, state; ROLLBACK
SELECT pg_get_constraintdef(oid) FROM pg_constraint WHERE conrelid = 'items'::regclass OR contypid = 'amount'::regtype ORDER BY 1
SELECT col_description('items'::regclass, 5), rolconfig FROM pg_roles WHERE rolname = 'clerk'
