CREATE SCHEMA "odd; schema";
CREATE TYPE "odd; schema"."Mood" AS ENUM ('sad', 'it''s ok');
CREATE TYPE state AS ENUM ('new', 'unused', 'done');
CREATE TYPE kind AS ENUM ('a');
CREATE DOMAIN price AS numeric(8, 2);
CREATE TYPE pair AS (n int, cost price);
CREATE TYPE span AS RANGE (SUBTYPE = float8);
CREATE EXTENSION citext;

CREATE TABLE changes (id int, before text, value text, after text, conversion text DEFAULT 'v');
INSERT INTO changes VALUES
    (1, 'int', '7', 'bigint', 'v'),
    (2, 'bigint', '7', 'smallint', 'v'),
    (3, 'int', '7', 'text', 'v'),
    (4, 'text', '7', 'int', 'v::int'),
    (5, 'text', 'seven', 'int', 'length(v)'),
    (6, 'text', '{"a": 1}', 'jsonb', 'v::jsonb'),
    (7, 'json', '{"b":1, "a":2}', 'jsonb', 'v'),
    (8, 'timestamp', '2026-01-01 10:00', 'timestamptz', 'v'),
    (9, 'timestamptz', '2026-01-01 10:00+02', 'timestamp(0)', 'v AT TIME ZONE ''+05'''),
    (10, 'date', '2026-01-01', 'timestamp(3)', 'v'),
    (11, 'varchar(5)', 'abc', 'varchar(50)', 'v'),
    (12, 'text', 'abc', 'char(5)', 'v'),
    (13, 'numeric(6,3)', '1.256', 'numeric(8,2)', 'v'),
    (14, 'real', '0.1', 'float8', 'v'),
    (15, 'int', '1', 'boolean', 'v > 0'),
    (16, 'text', 'a0eebc99-9c0b-4ef8-bb6d-6bb9bd380a11', 'uuid', 'v::uuid'),
    (17, 'text', 'a', 'text[]', 'ARRAY[v]'),
    (18, 'bytea', 'abc', 'text', 'encode(v, ''escape'')'),
    (19, 'text', 'sad', '"odd; schema"."Mood"', 'v::"odd; schema"."Mood"'),
    (20, 'numeric', '1.5', 'price', 'v'),
    (21, 'text', 'Ab', 'citext', 'v'),
    (22, 'bigint', '60', 'interval day to second(0)', 'v * interval ''1s''');

SELECT format('CREATE TABLE t%s (id int PRIMARY KEY, v %s); INSERT INTO t%1$s VALUES (1, %3$L)', id, before, value)
FROM changes \gexec

CREATE TABLE custom (id int PRIMARY KEY, moods "odd; schema"."Mood"[], p pair, s span, state state, kind kind);
CREATE TABLE jobs (id int PRIMARY KEY, state state);
INSERT INTO custom VALUES (1, '{sad}', '(1,2.5)', '[1,2)', 'done', 'a');
INSERT INTO jobs VALUES (1, 'new');

-- Step: each column gets another type.
SELECT format('ALTER TABLE t%s ALTER v TYPE %s USING %s', id, after, conversion) FROM changes \gexec

ALTER TYPE "odd; schema"."Mood" ADD VALUE 'a\b' BEFORE 'sad';
INSERT INTO t19 VALUES (2, 'a\b');

-- Step: the types themselves change.
BEGIN;
ALTER TYPE "odd; schema"."Mood" RENAME VALUE 'sad' TO 'blue';
ALTER TYPE pair ADD ATTRIBUTE note text;

ALTER TYPE state RENAME TO old_state;
CREATE TYPE state AS ENUM ('done', 'new');
ALTER TABLE custom ALTER state TYPE state USING state::text::state, DROP kind;
ALTER TABLE jobs ALTER state TYPE state USING state::text::state;

DROP TYPE old_state, kind;
CREATE TABLE kind (id int PRIMARY KEY);
COMMIT;
