-- The functions for turns (core/turn.rs).
--
-- A session locks the row of sequel.applied while it writes in its turn. That keeps it apart from the applier, which would otherwise
-- draw from the same sequences.

-- In a client's session, at the start of its turn and after each rollback to a savepoint.
CREATE OR REPLACE FUNCTION sequel.fence(fence bigint, request text) RETURNS void LANGUAGE plpgsql SET role = 'none' AS $$
BEGIN
    PERFORM FROM sequel.applied WHERE time = fence FOR SHARE;
    IF NOT FOUND THEN
        RAISE serialization_failure USING MESSAGE = 'could not serialize access due to concurrent update';
    END IF;
    IF request IS NOT NULL THEN
        IF EXISTS (SELECT FROM sequel.named WHERE name = request) THEN
            RAISE duplicate_object USING MESSAGE = 'a write with this sequel.request was executed before';
        END IF;
    END IF;
    -- A rollback may have undone definitions, which the counts still include.
    IF pg_catalog.current_setting('sequel.accounted', true) <> '' THEN PERFORM sequel.check_accounted(false); END IF;
    PERFORM sequel.account();
END $$;

-- In that session, before its changes are collected. Nothing may fail or change rows from then on, and the log makes the commit durable.
CREATE OR REPLACE FUNCTION sequel.begin_commit() RETURNS void LANGUAGE plpgsql AS $$
DECLARE
    ignored text;
BEGIN
    SET CONSTRAINTS ALL IMMEDIATE;
    IF EXISTS (SELECT FROM pg_catalog.pg_cursor() WHERE is_holdable AND creation_time >= pg_catalog.now()) THEN
        RAISE feature_not_supported USING MESSAGE = 'a transaction that writes cannot have a cursor WITH HOLD',
            HINT = 'Declare it in a transaction of its own, or without HOLD.';
    END IF;
    ignored := pg_catalog.set_config('role', 'none', true);
    ignored := pg_catalog.set_config('statement_timeout', '0', true);
    ignored := pg_catalog.set_config('idle_in_transaction_session_timeout', '0', true);
    ignored := pg_catalog.set_config('synchronous_commit', 'off', true);
END $$;

-- In the applier, before a statement of a script that has a context.
CREATE OR REPLACE FUNCTION sequel.context(at text, seed float8, names text[], settings text[]) RETURNS void LANGUAGE plpgsql AS $$
DECLARE
    numbering text;
    is_strict text;
    locks text := pg_catalog.current_setting('sequel.locks', true);
    exact text;
    ignored text := pg_catalog.setseed(seed);
BEGIN
    IF names IS NULL THEN RETURN; END IF;
    numbering := pg_catalog.current_setting('sequel.numbering', true);
    is_strict := pg_catalog.current_setting('sequel.strict', true);
    exact := pg_catalog.current_setting('sequel.exact', true);
    RESET SESSION AUTHORIZATION;
    RESET ALL;
    ignored := pg_catalog.set_config('sequel.locks', locks, true);
    ignored := pg_catalog.set_config('sequel.numbering', numbering, true);
    ignored := pg_catalog.set_config('sequel.strict', is_strict, true);
    ignored := pg_catalog.set_config('sequel.exact', exact, true);
    ignored := pg_catalog.set_config('sequel.time', at, true);
    ignored := pg_catalog.set_config('application_name', '', true);
    FOR i IN 1 .. pg_catalog.cardinality(names) LOOP
        ignored := pg_catalog.set_config(names[i], settings[i], true);
    END LOOP;
END $$;

-- The relations that this transaction may have changed. The lock on a sequence outlasts a rollback to a savepoint.
CREATE OR REPLACE FUNCTION sequel.touched() RETURNS oid[] LANGUAGE plpgsql AS $$
BEGIN
    RETURN ARRAY(SELECT DISTINCT relation FROM pg_catalog.pg_locks
        WHERE pid = pg_catalog.pg_backend_pid() AND locktype = 'relation' AND mode <> 'AccessShareLock');
END $$;

-- The states of sequences, for set_sequences(); null if there are none. In a transaction, they are those that it has touched. After a
-- rollback, they are those that differ from their committed states.
CREATE OR REPLACE FUNCTION sequel.drawn(is_rolled_back boolean) RETURNS text LANGUAGE plpgsql AS $$
DECLARE
    own text := pg_catalog.current_setting('role');
    touched oid[] := CASE WHEN NOT is_rolled_back THEN sequel.touched() END;
    states jsonb := '[]';
    known record;
    at bigint;
    is_called boolean;
BEGIN
    PERFORM pg_catalog.set_config('role', 'none', true);
    FOR known IN SELECT c.oid, pg_catalog.format('%I.%I', n.nspname, c.relname) AS name, s.value, s.called
            FROM pg_catalog.pg_sequence q JOIN pg_catalog.pg_class c ON c.oid = q.seqrelid JOIN pg_catalog.pg_namespace n ON n.oid = c.relnamespace
                LEFT JOIN sequel.sequences s ON s.sequence = c.oid
            WHERE c.relpersistence <> 't' AND CASE WHEN NOT is_rolled_back THEN c.oid = ANY (touched) WHEN s.value IS NULL THEN false
                -- This is much faster than a query for each sequence.
                WHEN s.called AND pg_catalog.has_sequence_privilege(c.oid, 'SELECT')
                    THEN pg_catalog.pg_sequence_last_value(c.oid) IS DISTINCT FROM s.value ELSE true END LOOP
        PERFORM pg_catalog.set_config('role', sequel.role_for(known.oid, 'SELECT'), true);
        EXECUTE 'SELECT last_value, is_called FROM ' || known.name INTO at, is_called;
        PERFORM pg_catalog.set_config('role', 'none', true);
        IF NOT is_rolled_back OR (at, is_called) <> (known.value, known.called) THEN
            states := states || pg_catalog.jsonb_build_object('name', known.name, 'value', at, 'called', is_called);
        END IF;
    END LOOP;
    PERFORM pg_catalog.set_config('role', own, true);
    RETURN nullif(states, '[]');
END $$;

-- Gives sequences these states. Returns its argument.
CREATE OR REPLACE FUNCTION sequel.set_sequences(states text) RETURNS text LANGUAGE plpgsql STRICT AS $$
DECLARE
    own text := pg_catalog.current_setting('role');
    state record;
    sequence regclass;
BEGIN
    FOR state IN SELECT * FROM pg_catalog.jsonb_to_recordset(states::jsonb) AS s (name text, value bigint, called boolean) LOOP
        PERFORM pg_catalog.set_config('role', 'none', true);
        -- A cast to regclass would need USAGE on the schema.
        SELECT c.oid INTO STRICT sequence FROM pg_catalog.pg_class c JOIN pg_catalog.pg_namespace n ON n.oid = c.relnamespace
            WHERE n.nspname = (pg_catalog.parse_ident(state.name))[1]::name AND c.relname = (pg_catalog.parse_ident(state.name))[2]::name;
        PERFORM pg_catalog.set_config('role', sequel.role_for(sequence, 'UPDATE'), true);
        PERFORM pg_catalog.setval(sequence, state.value, state.called);
    END LOOP;
    PERFORM pg_catalog.set_config('role', own, true);
    RETURN states;
END $$;

-- Terminates a session that is still writing in a turn, and keeps it out until this transaction ends. It may have committed.
CREATE OR REPLACE FUNCTION sequel.evict(previous bigint) RETURNS void LANGUAGE plpgsql AS $$
BEGIN
    PERFORM FROM sequel.applied FOR UPDATE SKIP LOCKED;
    IF NOT FOUND THEN
        PERFORM pg_catalog.pg_terminate_backend(l.pid) FROM pg_catalog.pg_locks l JOIN pg_catalog.pg_database d ON d.oid = l.database
            WHERE d.datname = pg_catalog.current_database() AND l.relation = 'sequel.applied'::regclass AND l.mode = 'RowShareLock'
                AND l.pid <> pg_catalog.pg_backend_pid();
    END IF;
    PERFORM FROM sequel.applied WHERE position = previous FOR UPDATE;
    IF NOT FOUND THEN RAISE EXCEPTION 'this database is not at position %', previous USING ERRCODE = 'XXSEQ'; END IF;
END $$;

-- In a session that waits for its turn, or for an advisory lock. PostgreSQL cannot see that wait, and so misses a deadlock with an earlier write. The writer is
-- the applier, which has the advisory lock of lock.rs, or the session that holds the turn.
CREATE OR REPLACE FUNCTION sequel.check_deadlock() RETURNS void LANGUAGE plpgsql AS $$
BEGIN
    IF EXISTS (SELECT FROM pg_catalog.pg_locks l JOIN pg_catalog.pg_class c ON c.relname = 'applied' AND c.relnamespace = 'sequel'::regnamespace
            WHERE l.granted AND (l.locktype = 'advisory' AND l.objid = 1936028021 OR l.relation = c.oid AND l.mode = 'RowShareLock')
                AND pg_catalog.pg_backend_pid() = ANY (pg_catalog.pg_blocking_pids(l.pid))) THEN
        RAISE deadlock_detected USING MESSAGE = 'deadlock detected',
            DETAIL = 'This transaction waits for its turn to write or for an advisory lock, and holds a lock that an earlier write waits for.';
    END IF;
END $$;
