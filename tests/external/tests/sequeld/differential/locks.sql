CREATE TABLE account (id int PRIMARY KEY, balance int);
CREATE TABLE job (id int PRIMARY KEY, runs int NOT NULL DEFAULT 0);
CREATE TABLE guarded (id int PRIMARY KEY);
CREATE TABLE seen (id int);
INSERT INTO account VALUES (1, 100);
INSERT INTO job VALUES (1), (2), (3);
CREATE FUNCTION lock_account(id int) RETURNS void LANGUAGE sql SET search_path = public AS 'SELECT pg_advisory_xact_lock(id)';
CREATE FUNCTION withdraw() RETURNS int LANGUAGE plpgsql AS $$
DECLARE
    before int;
BEGIN
    PERFORM lock_account(1);
    SELECT balance INTO before FROM account WHERE id = 1;
    UPDATE account SET balance = before - 10 WHERE id = 1;
    RETURN before;
END $$;
CREATE FUNCTION run(query text, OUT result text) LANGUAGE plpgsql AS 'BEGIN EXECUTE query INTO result; END';
CREATE FUNCTION see(id int) RETURNS int LANGUAGE sql AS 'INSERT INTO seen VALUES (id) RETURNING id';
CREATE FUNCTION guard() RETURNS trigger LANGUAGE plpgsql AS 'BEGIN PERFORM lock_account(NEW.id); RETURN NEW; END';
CREATE TRIGGER guard BEFORE INSERT ON guarded FOR EACH ROW EXECUTE FUNCTION guard();
CREATE FUNCTION lock_jobs() RETURNS void LANGUAGE plpgsql AS 'BEGIN LOCK job IN EXCLUSIVE MODE; END';
CREATE FUNCTION first_job() RETURNS int LANGUAGE sql AS 'SELECT id FROM job WHERE id = 1 FOR UPDATE NOWAIT';
CREATE FUNCTION touch_job() RETURNS void LANGUAGE sql SET lock_timeout = '50ms' AS 'UPDATE job SET runs = 9 WHERE id = 1';
CREATE FUNCTION fetch_job() RETURNS int LANGUAGE sql AS $$
    UPDATE job SET runs = runs + 1 WHERE id = (SELECT id FROM job WHERE runs = 0 ORDER BY id LIMIT 1 FOR UPDATE SKIP LOCKED) RETURNING id $$;
CREATE FUNCTION see_when_free(id int) RETURNS void LANGUAGE plpgsql AS $$
BEGIN
    FOR attempt IN 1..500 LOOP
        BEGIN
            IF NOT pg_try_advisory_xact_lock(id) THEN RAISE raise_exception; END IF;
            PERFORM see(id);
            RETURN;
        EXCEPTION WHEN raise_exception THEN
            PERFORM pg_sleep(0.02);
        END;
    END LOOP;
END $$;
CREATE VIEW leader AS SELECT pg_try_advisory_lock(5) AS leads;
CREATE VIEW locked_job AS SELECT id FROM job WHERE id = 1 FOR UPDATE;
CREATE VIEW seen_job AS SELECT id, see(id) FROM job WHERE id = 1;
