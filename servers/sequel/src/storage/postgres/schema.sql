-- The state of sequeld in a PostgreSQL database. A dump includes it, so every dump can seed another server.

CREATE SCHEMA sequel;
GRANT USAGE ON SCHEMA sequel TO PUBLIC;
COMMENT ON SCHEMA sequel IS 'belongs to sequeld: how far this database is in the log of requests';

-- One row. Every transaction of sequeld asserts the previous position.
CREATE TABLE sequel.applied (log text NOT NULL, position bigint NOT NULL, time bigint NOT NULL);

-- The last batch of each process that has sent requests.
CREATE TABLE sequel.senders (sender bigint PRIMARY KEY, number bigint NOT NULL);

-- Results of requests that clients have named.
CREATE TABLE sequel.named (name text PRIMARY KEY, position bigint NOT NULL, reply bytea NOT NULL);
CREATE INDEX ON sequel.named (position);

-- Sequences are not transactional, so they are ahead after a crash, a rollback or a dump.
CREATE TABLE sequel.sequences (sequence regclass PRIMARY KEY, value bigint NOT NULL, called boolean NOT NULL);
