-- Has objects whose text changes when it is dumped and restored, or between versions of PostgreSQL.
CREATE SCHEMA "o'; ""x";
CREATE TYPE mood AS ENUM ('sad', 'glad');
CREATE TYPE pair AS (a int, b json);
CREATE TYPE span AS RANGE (subtype = float8);
CREATE DOMAIN code AS varchar(5) NOT NULL DEFAULT 'a' CHECK (VALUE IN ('a', 'b'));
CREATE COLLATION bytes FROM "C";
CREATE SEQUENCE "o'; ""x"."down'" INCREMENT -1;
CREATE SEQUENCE uncalled;
CREATE TABLE orders (
    id serial PRIMARY KEY,
    state varchar(9) NOT NULL DEFAULT 'new' CHECK (state IN ('new', 'paid')),
    amount int CHECK (amount BETWEEN 0 AND 99 AND amount <> 13),
    twice int GENERATED ALWAYS AS (amount * 2) STORED,
    "system_user" text COLLATE bytes UNIQUE,
    "json" json DEFAULT '{}',
    mood mood,
    at timestamp DEFAULT (current_timestamp AT TIME ZONE 'utc')
);
CREATE INDEX open_orders ON orders (lower("system_user") DESC) WHERE state IN ('new', 'open');
CREATE TABLE events (id int GENERATED ALWAYS AS IDENTITY PRIMARY KEY, parent int REFERENCES orders) PARTITION BY RANGE (id);
CREATE TABLE early_events PARTITION OF events FOR VALUES FROM (0) TO (1000);
CREATE INDEX ON events (parent);
CREATE TABLE notes (id int PRIMARY KEY REFERENCES events, during int4range, EXCLUDE USING gist (during WITH &&));
CREATE UNLOGGED TABLE cache (id int PRIMARY KEY);
CREATE VIEW paid WITH (security_barrier) AS SELECT id, "system_user" FROM orders WHERE state IN ('paid', 'sent');
CREATE VIEW labels AS SELECT 'a' AS label, id FROM orders UNION SELECT 'b', id + 1 FROM events;
CREATE MATERIALIZED VIEW totals AS SELECT sum(amount) FROM orders WITH NO DATA;
CREATE FUNCTION touch() RETURNS trigger LANGUAGE plpgsql AS 'BEGIN RETURN NEW; END';
CREATE FUNCTION open_count(low int, extra json DEFAULT '{}') RETURNS bigint
    RETURN (SELECT count(*) FROM orders WHERE state IN ('new', 'open') AND id > low);
CREATE AGGREGATE total (int) (sfunc = int4pl, stype = int);
CREATE TRIGGER touch BEFORE UPDATE ON orders FOR EACH ROW WHEN (NEW.state IN ('a', 'b')) EXECUTE FUNCTION touch();
CREATE TRIGGER touch AFTER UPDATE ON events FOR EACH ROW EXECUTE FUNCTION touch();
CREATE RULE remove AS ON DELETE TO paid DO INSTEAD DELETE FROM orders WHERE id = OLD.id AND state IN ('a', 'b');
ALTER TABLE orders ENABLE ROW LEVEL SECURITY;
CREATE POLICY own ON orders USING (state IN ('new', 'paid') AND EXISTS (SELECT FROM events WHERE parent = orders.id));

INSERT INTO orders (amount) VALUES (1), (2);
INSERT INTO events (parent) VALUES (1);
SELECT setval('uncalled', 50, false), setval('"o''; ""x"."down''"', -7);
