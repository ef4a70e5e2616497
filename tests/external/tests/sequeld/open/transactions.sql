-- Conversations that have to be the same through sequeld as with PostgreSQL: one statement a line, each in a message of its own.
-- Those from "-- PostgreSQL only" on are left out with SQLite.

CREATE TABLE t (n int PRIMARY KEY, v text)
BEGIN
INSERT INTO t VALUES (1, 'a')
SELECT n, v FROM t ORDER BY n
UPDATE t SET v = 'b' WHERE n = 1 RETURNING v
COMMIT
BEGIN
DELETE FROM t
SELECT count(*) FROM t
ROLLBACK
SELECT n, v FROM t ORDER BY n

-- An error fails the transaction.
BEGIN
INSERT INTO t VALUES (2, 'lost')
INSERT INTO t VALUES (1, 'duplicate')
SELECT 1
INSERT INTO t VALUES (3, 'ignored')
ROLLBACK
SELECT n FROM t ORDER BY n

-- Savepoints, also from before the first write, and of one name.
BEGIN
SAVEPOINT a
INSERT INTO t VALUES (4, 'undone')
ROLLBACK TO a
INSERT INTO t VALUES (5, 'kept')
SAVEPOINT a
INSERT INTO t VALUES (5, 'duplicate')
ROLLBACK TO SAVEPOINT a
INSERT INTO t VALUES (6, 'kept')
SAVEPOINT b
INSERT INTO t VALUES (7, 'undone with its released savepoint')
RELEASE b
ROLLBACK TO b
ROLLBACK TO a
SELECT * FROM missing
ROLLBACK TO a
INSERT INTO t VALUES (8, 'kept')
RELEASE a
END
SELECT n FROM t ORDER BY n

-- Definitions.
BEGIN
SELECT count(*) FROM t
ALTER TABLE t ADD w int
CREATE TABLE u (n int REFERENCES t (n) DEFERRABLE INITIALLY DEFERRED)
INSERT INTO u VALUES (9)
INSERT INTO t VALUES (9, 'parent', 1)
SELECT w FROM t JOIN u USING (n)
COMMIT
BEGIN
DROP TABLE u
ROLLBACK
BEGIN
INSERT INTO u VALUES (404)
COMMIT
SELECT n FROM u

-- A cursor from before the first write.
BEGIN
DECLARE c CURSOR FOR SELECT n FROM t ORDER BY n
FETCH 1 FROM c
UPDATE t SET w = 2 WHERE n = 1
FETCH 1 FROM c
COMMIT

-- Modes.
BEGIN READ ONLY
DELETE FROM t
ROLLBACK
BEGIN ISOLATION LEVEL REPEATABLE READ
UPDATE t SET w = 3 WHERE n = 1
COMMIT AND CHAIN
UPDATE t SET w = 4 WHERE n = 1
ROLLBACK AND CHAIN
SELECT w FROM t WHERE n = 1
COMMIT
BEGIN
INSERT INTO t VALUES (10, 'before the mode', 0)
SET TRANSACTION READ ONLY
DELETE FROM t
ROLLBACK
BEGIN
INSERT INTO t VALUES (10, 'before the mode', 0)
SET TRANSACTION READ ONLY
COMMIT

-- Settings last as far as their transaction or savepoint does.
BEGIN
SET application_name = 'kept'
INSERT INTO t VALUES (11, 'a', 0)
COMMIT
SHOW application_name

-- PostgreSQL only

-- The COMMIT of a failed transaction is a rollback.
BEGIN
INSERT INTO t VALUES (2, 'lost')
INSERT INTO t VALUES (1, 'duplicate')
COMMIT
SELECT n FROM t ORDER BY n
BEGIN
SET TRANSACTION ISOLATION LEVEL SERIALIZABLE
SET LOCAL app.who = 'ann'
SET TimeZone = 'Asia/Tokyo'
INSERT INTO t VALUES (12, current_setting('app.who') || '2020-01-01 00:00+00'::timestamptz)
SAVEPOINT a
SET LOCAL app.who = 'bob'
SET DateStyle = 'ISO, DMY'
INSERT INTO t VALUES (13, current_setting('app.who'))
ROLLBACK TO a
SELECT set_config('app.role', 'admin', false)
INSERT INTO t VALUES (14, current_setting('app.who') || current_setting('app.role'))
SHOW search_path
SHOW transaction_isolation
LISTEN news
COMMIT
SELECT current_setting('TimeZone'), current_setting('DateStyle'), current_setting('app.who'), current_setting('app.role')
SELECT pg_listening_channels()
INSERT INTO t VALUES (15, current_setting('app.who') || current_setting('app.role'))
SELECT n, v FROM t WHERE n >= 12 ORDER BY n
RESET ALL

-- No number is given twice, and none is skipped that PostgreSQL would give.
CREATE TABLE s (id serial PRIMARY KEY, v text UNIQUE, at timestamptz DEFAULT now(), chance float8 DEFAULT random(), key uuid DEFAULT gen_random_uuid())
CREATE SEQUENCE cached CACHE 10
BEGIN
INSERT INTO s (v) VALUES ('a') RETURNING id
SELECT currval('s_id_seq'), lastval()
ROLLBACK
BEGIN
INSERT INTO s (v) VALUES ('a') RETURNING id
SAVEPOINT a
INSERT INTO s (v) VALUES ('a') RETURNING id
ROLLBACK TO a
INSERT INTO s (v) VALUES ('b')
SELECT random() < 2
INSERT INTO s (v) VALUES ('c') RETURNING id
SELECT count(*) FROM s WHERE at = now() AND at = CURRENT_TIMESTAMP
SAVEPOINT a
INSERT INTO s (v) VALUES ('d')
ROLLBACK TO a
COMMIT
BEGIN
INSERT INTO s (v) VALUES ('a')
ROLLBACK
INSERT INTO s (v) VALUES ('e')
SELECT id, v FROM s ORDER BY id
BEGIN
SELECT nextval('cached')
SELECT nextval('cached')
ALTER SEQUENCE s_id_seq RESTART 100
INSERT INTO s (v) VALUES ('f') RETURNING id
ALTER SEQUENCE s_id_seq RENAME TO renamed
COMMIT
INSERT INTO s (v) VALUES ('g') RETURNING id

-- A query that turns out to write, with a cursor and a setting from before it.
CREATE FUNCTION add(v text) RETURNS int LANGUAGE sql AS $$INSERT INTO s (v) VALUES (v) RETURNING id$$
CREATE VIEW adding AS SELECT add('view') AS id
BEGIN
SET LOCAL app.who = 'eve'
DECLARE c CURSOR FOR SELECT v FROM s ORDER BY id
SELECT add(current_setting('app.who'))
FETCH 1 FROM c
SELECT * FROM adding
SELECT add('locked') FROM t WHERE n = 1 FOR UPDATE
COMMIT
SELECT id, v FROM s WHERE id > 101 ORDER BY id

-- Locks.
BEGIN
SELECT n FROM t WHERE (n = 1) FOR UPDATE
LOCK TABLE s
SELECT pg_advisory_xact_lock(7)
COMMIT

-- Deferred triggers run at the COMMIT, or earlier on request.
CREATE FUNCTION audit() RETURNS trigger LANGUAGE plpgsql AS $$BEGIN PERFORM add('audit ' || NEW.n); RETURN NULL; END$$
CREATE CONSTRAINT TRIGGER audited AFTER INSERT ON u INITIALLY DEFERRED FOR EACH ROW EXECUTE FUNCTION audit()
BEGIN
INSERT INTO u VALUES (1)
SELECT count(*) FROM s WHERE v LIKE 'audit%'
SET CONSTRAINTS ALL IMMEDIATE
SELECT count(*) FROM s WHERE v LIKE 'audit%'
SET CONSTRAINTS ALL DEFERRED
INSERT INTO u VALUES (5)
SELECT random() < 2
COMMIT
SELECT id, v FROM s WHERE v LIKE 'audit%' ORDER BY id

-- Types, roles, prepared statements and timeouts.
BEGIN
CREATE TYPE mood AS ENUM ('glad')
CREATE TABLE senders (m mood)
INSERT INTO senders VALUES ('glad') RETURNING m::text
SELECT relname FROM pg_class WHERE relkind = 'r' AND pg_table_is_visible(oid) AND relname !~ '^pg_' ORDER BY 1
PREPARE put(text) AS INSERT INTO s (v) VALUES ($1) RETURNING id
EXECUTE put('prepared')
SAVEPOINT a
SET LOCAL ROLE pg_read_all_data
INSERT INTO s (v) VALUES ('denied')
ROLLBACK TO a
SET LOCAL statement_timeout = 300
INSERT INTO s (v) SELECT 'late' FROM pg_sleep(5)
ROLLBACK TO a
GRANT ALL ON s, renamed TO pg_read_all_data
SET LOCAL ROLE pg_read_all_data
INSERT INTO s (v) VALUES (current_user) RETURNING id
COMMIT
SELECT id, v FROM s ORDER BY id DESC LIMIT 2

-- A held cursor cannot write behind the back of the log, but it can read.
BEGIN
DECLARE held CURSOR WITH HOLD FOR SELECT n FROM t ORDER BY n
COMMIT
FETCH 1 FROM held
CLOSE held

-- Statements that lock rows and also write.
BEGIN
SELECT n FROM t WHERE (n = 1) FOR UPDATE
WITH a AS (SELECT nextval('renamed') AS id) SELECT id FROM t, a WHERE (n = 1) FOR SHARE OF t
COMMIT
SELECT add('after the locks')

-- A transaction drops the sequence that it has drawn from.
CREATE TABLE dropped (id serial)
BEGIN
INSERT INTO dropped DEFAULT VALUES
CREATE TABLE kept AS SELECT id FROM dropped
DROP TABLE dropped, s CASCADE
DROP SEQUENCE cached
COMMIT
SELECT id FROM kept
