CREATE SCHEMA archive;
CREATE TABLE users (id serial PRIMARY KEY, name varchar(9) NOT NULL UNIQUE, level varchar(9) DEFAULT 'low', age int CHECK (age > 0));
CREATE INDEX users_level_like ON users (level varchar_pattern_ops);
CREATE TABLE posts (id int PRIMARY KEY, author int REFERENCES users, slug text, CONSTRAINT one_slug UNIQUE (slug));
CREATE TABLE runs (id int PRIMARY KEY);
CREATE TABLE tags (run int NOT NULL REFERENCES runs, tag text NOT NULL, UNIQUE (run, tag));
CREATE TABLE hens (id int PRIMARY KEY, egg int);
CREATE TABLE eggs (id int PRIMARY KEY, hen int REFERENCES hens);
ALTER TABLE hens ADD FOREIGN KEY (egg) REFERENCES eggs;

CREATE TABLE prices (
    id int PRIMARY KEY, gross int GENERATED ALWAYS AS (net * 2) STORED, net int, tax int GENERATED ALWAYS AS (net) STORED
);
CREATE TABLE archive.prices (id int PRIMARY KEY);

CREATE TABLE events (id int, at timestamptz, PRIMARY KEY (id, at)) PARTITION BY RANGE (at);
CREATE TABLE y2024 PARTITION OF events FOR VALUES FROM ('2024-01-01') TO ('2025-01-01');
CREATE TABLE y2025 PARTITION OF events FOR VALUES FROM ('2025-01-01') TO ('2026-01-01');
CREATE TABLE y2026 PARTITION OF events FOR VALUES FROM ('2026-01-01') TO ('2027-01-01') PARTITION BY LIST (id);
CREATE TABLE rest2026 PARTITION OF y2026 DEFAULT;

INSERT INTO users VALUES (1, 'ann', 'low', 30);
INSERT INTO posts VALUES (1, 1, 'a');
INSERT INTO runs VALUES (1);
INSERT INTO tags VALUES (1, 'a');
INSERT INTO prices (id, net) VALUES (1, 10);
INSERT INTO events VALUES (1, '2024-06-01'), (2, '2025-06-01'), (3, '2026-06-01');

-- Step: keys change under foreign keys, and partitions come and go.
BEGIN;
ALTER TABLE users ALTER id TYPE bigint, ALTER name DROP NOT NULL, DROP CONSTRAINT users_age_check;
ALTER TABLE posts ALTER author TYPE bigint;
ALTER TABLE posts RENAME CONSTRAINT one_slug TO unique_slug;
INSERT INTO users VALUES (5000000000, NULL, 'low', -1);

ALTER TABLE runs DROP CONSTRAINT runs_pkey CASCADE, ADD space text DEFAULT 'main', ADD PRIMARY KEY (space, id);
INSERT INTO runs VALUES (1, 'other');
DROP TABLE hens, eggs;

ALTER TABLE prices RENAME net TO amount;
ALTER TABLE prices ALTER tax DROP EXPRESSION, ADD half int GENERATED ALWAYS AS (amount / 2) STORED;
UPDATE prices SET tax = 3;

DROP TABLE y2024;
ALTER TABLE y2026 RENAME TO current;
CREATE TABLE archive.fours PARTITION OF current FOR VALUES IN (4);
INSERT INTO events VALUES (4, '2026-06-01');
COMMIT;

-- Step: a default and an index are in the way of a cast, and tables move.
BEGIN;
DROP INDEX users_level_like;
ALTER TABLE users ALTER level DROP DEFAULT, ALTER level TYPE int USING length(level);
ALTER TABLE posts DROP CONSTRAINT unique_slug;
INSERT INTO posts VALUES (2, 1, 'a');

ALTER TABLE events DETACH PARTITION y2025;
ALTER TABLE prices RENAME TO old_prices;
ALTER INDEX prices_pkey RENAME TO old_prices_pkey;
ALTER TABLE old_prices SET SCHEMA archive;
COMMIT;

SELECT 'ALTER TABLE archive.old_prices ALTER gross SET EXPRESSION AS (amount * 3), ADD one int GENERATED ALWAYS AS (id)'
WHERE current_setting('server_version_num')::int >= 180000 \gexec

-- Step: a table becomes a partition.
ALTER TABLE events ATTACH PARTITION y2025 FOR VALUES FROM ('2025-01-01') TO ('2026-01-01');
