-- The functions of sequeld. A server replaces them when it finds others, so a copy from another version gets those of this one.

-- A publication FOR ALL TABLES refuses updates of a table without a key.
ALTER TABLE sequel.applied REPLICA IDENTITY FULL;

-- Begins a request: nothing that an earlier one has left in the session counts.
-- It is called for each of them, so it has assignments, which cost less than queries. psql would take the name "begin" for a keyword.
CREATE OR REPLACE FUNCTION sequel.enter(at text, seed float8, names text[], settings text[]) RETURNS void LANGUAGE plpgsql AS $$
DECLARE
    ignored text;
BEGIN
    RESET SESSION AUTHORIZATION;
    EXECUTE 'CLOSE ALL';
    DISCARD TEMP;
    DISCARD SEQUENCES;
    RESET ALL;
    ignored := setseed(seed);
    ignored := pg_catalog.set_config('sequel.time', at, true);
    ignored := pg_catalog.set_config('application_name', '', true);
    IF names <> '{}' THEN
        FOR i IN 1 .. array_length(names, 1) LOOP
            ignored := pg_catalog.set_config(names[i], settings[i], true);
        END LOOP;
    END IF;
END $$;

-- Begins writes that this server executes, with the settings of their clients.
CREATE OR REPLACE FUNCTION sequel.admit(seed float8, names text[], settings text[]) RETURNS void LANGUAGE plpgsql AS $$
DECLARE
    accounted text := pg_catalog.current_setting('sequel.accounted', true);
BEGIN
    PERFORM sequel.enter('', seed, names, settings);
    accounted := pg_catalog.set_config('sequel.accounted', accounted, true);
END $$;

-- Whether constraints may be checked only at the end of a transaction. Each request has to see its own errors, and none of the settings of
-- the one before it.
CREATE OR REPLACE FUNCTION sequel.has_deferred() RETURNS boolean LANGUAGE sql STABLE
    AS $$ SELECT EXISTS (SELECT FROM pg_catalog.pg_constraint WHERE condeferrable) $$;
CREATE OR REPLACE FUNCTION sequel.defer() RETURNS void LANGUAGE plpgsql AS $$
DECLARE
    to_defer text;
    to_check text;
    needs_all boolean;
BEGIN
    -- A name may belong to constraints of several tables, and means all of them. It cannot be deferred if one of them is not deferrable,
    -- or if the role of the request may not use its schema. Then all are deferred, and the others are set back.
    SELECT string_agg(name, ', ') FILTER (WHERE is_deferred), string_agg(name, ', ') FILTER (WHERE is_usable AND NOT is_deferred),
            bool_or(is_deferred AND NOT (is_usable AND is_deferrable))
        INTO to_defer, to_check, needs_all FROM (
            SELECT format('%I.%I', n.nspname, c.conname) AS name, pg_catalog.has_schema_privilege(n.oid, 'USAGE') AS is_usable,
                    bool_or(c.condeferred) AS is_deferred, bool_and(c.condeferrable) AS is_deferrable
                FROM pg_catalog.pg_constraint c JOIN pg_catalog.pg_namespace n ON n.oid = c.connamespace
                GROUP BY n.oid, n.nspname, c.conname HAVING bool_or(c.condeferrable)) constraints;
    IF needs_all THEN
        SET CONSTRAINTS ALL DEFERRED;
        IF to_check IS NOT NULL THEN EXECUTE 'SET CONSTRAINTS ' || to_check || ' IMMEDIATE'; END IF;
    ELSIF to_defer IS NOT NULL THEN
        EXECUTE 'SET CONSTRAINTS ' || to_defer || ' DEFERRED';
    END IF;
END $$;

-- The role in which sequeld has a privilege on a sequence: the present one, or the owner, whose rights it may take without inheriting them.
CREATE OR REPLACE FUNCTION sequel.role_for(sequence regclass, privilege text) RETURNS text LANGUAGE plpgsql STABLE AS $$
BEGIN
    RETURN (SELECT CASE WHEN has_sequence_privilege(oid, privilege) AND has_schema_privilege(relnamespace, 'USAGE')
                OR NOT pg_has_role(session_user, relowner, 'MEMBER') THEN pg_catalog.current_setting('role') ELSE pg_get_userbyid(relowner)::text END
        FROM pg_catalog.pg_class WHERE oid = sequence);
END $$;

CREATE OR REPLACE FUNCTION sequel.save(sequence regclass) RETURNS void LANGUAGE plpgsql AS $$
DECLARE
    at bigint;
    is_called boolean;
    own text := pg_catalog.current_setting('role');
    reader text := sequel.role_for(sequence, 'SELECT');
BEGIN
    IF reader <> own THEN PERFORM pg_catalog.set_config('role', reader, true); END IF;
    EXECUTE 'SELECT last_value, is_called FROM ' || sequence INTO at, is_called;
    IF reader <> own THEN PERFORM pg_catalog.set_config('role', own, true); END IF;
    INSERT INTO sequel.sequences VALUES (sequence, at, is_called)
        ON CONFLICT ON CONSTRAINT sequences_pkey DO UPDATE SET value = excluded.value, called = excluded.called;
END $$;

-- Whoever moves a sequence holds a lock on it until the end of the transaction.
CREATE OR REPLACE FUNCTION sequel.save_sequences() RETURNS void LANGUAGE plpgsql AS $$
BEGIN
    IF EXISTS (SELECT FROM pg_catalog.pg_sequence) THEN
        PERFORM sequel.save(moved) FROM (
            SELECT DISTINCT l.relation::regclass AS moved
                FROM pg_catalog.pg_locks l JOIN pg_catalog.pg_class c ON c.oid = l.relation AND c.relkind = 'S' AND c.relpersistence <> 't'
                WHERE l.pid = pg_backend_pid() AND l.locktype = 'relation' AND l.mode <> 'AccessShareLock') locked;
    END IF;
END $$;

-- A dump has the bare number of a sequence that is dropped, and in the copy that may be the number of another one.
CREATE OR REPLACE FUNCTION sequel.forget_sequences() RETURNS void LANGUAGE sql AS $$
    DELETE FROM sequel.sequences s WHERE NOT EXISTS (SELECT FROM pg_catalog.pg_sequence q WHERE q.seqrelid = s.sequence);
$$;
CREATE OR REPLACE FUNCTION sequel.restore_sequences() RETURNS void LANGUAGE plpgsql AS $$
DECLARE
    own text := pg_catalog.current_setting('role');
    saved record;
BEGIN
    PERFORM sequel.forget_sequences();
    FOR saved IN SELECT * FROM sequel.sequences LOOP
        PERFORM pg_catalog.set_config('role', sequel.role_for(saved.sequence, 'UPDATE'), true);
        PERFORM setval(saved.sequence, saved.value, saved.called);
        PERFORM pg_catalog.set_config('role', own, true);
    END LOOP;
END $$;

-- Whether this session has changed definitions, by whichever statement or function (history.rs). PostgreSQL counts the rows that a session
-- writes to each catalog, also those that are rolled back, and resets the counts only between transactions. TRUNCATE changes none of these.
CREATE OR REPLACE FUNCTION sequel.has_redefined(is_permitted boolean) RETURNS boolean LANGUAGE plpgsql AS $$
BEGIN
    -- The last request may have set these, and the session waits both before and after its commit.
    RESET idle_in_transaction_session_timeout;
    RESET idle_session_timeout;
    -- The commit would run the query of a cursor WITH HOLD, whose error belongs to no request.
    EXECUTE 'CLOSE ALL';
    PERFORM FROM pg_catalog.unnest('{pg_catalog.pg_attribute, pg_catalog.pg_constraint, pg_catalog.pg_db_role_setting, pg_catalog.pg_depend,
            pg_catalog.pg_enum, pg_catalog.pg_namespace, pg_catalog.pg_proc, pg_catalog.pg_type}'::regclass[]) changed
        WHERE pg_catalog.pg_stat_get_xact_tuples_inserted(changed) + pg_catalog.pg_stat_get_xact_tuples_updated(changed)
            + pg_catalog.pg_stat_get_xact_tuples_deleted(changed) > 0;
    IF NOT FOUND THEN RETURN false; END IF;
    IF NOT is_permitted THEN RAISE EXCEPTION 'definitions have changed in a shared transaction or session' USING ERRCODE = 'XXDEF'; END IF;
    DISCARD TEMP;
    PERFORM sequel.attach(NULL);
    RETURN true;
END $$;

-- Ends a transaction. The database has to be where the server believes.
CREATE OR REPLACE FUNCTION sequel.finish(previous bigint, next bigint, at bigint, who bigint[], numbers bigint[]) RETURNS void LANGUAGE plpgsql AS $$
BEGIN
    PERFORM sequel.save_sequences();
    IF next = previous THEN
        -- A lock makes the commit durable too. A new version of the row would fail the next turn of a session with an older snapshot.
        PERFORM FROM sequel.applied WHERE position = previous FOR UPDATE;
    ELSE
        UPDATE sequel.applied SET position = next, time = at WHERE position = previous;
    END IF;
    IF NOT FOUND THEN RAISE EXCEPTION 'this database is not at position %', previous USING ERRCODE = 'XXSEQ'; END IF;
    INSERT INTO sequel.senders SELECT * FROM unnest(who, numbers)
        ON CONFLICT ON CONSTRAINT senders_pkey DO UPDATE SET number = excluded.number;
END $$;

-- The newest results are kept.
CREATE OR REPLACE FUNCTION sequel.name(called text, at bigint, result bytea, since bigint) RETURNS void LANGUAGE sql AS $$
    DELETE FROM sequel.named WHERE position < since;
    INSERT INTO sequel.named VALUES (called, at, result);
$$;

-- The tables that this role can read whole, or the others.
-- An extension fills its own tables, and a copy refreshes materialized views, so neither need be equal.
CREATE OR REPLACE FUNCTION sequel.tables(readable boolean) RETURNS SETOF regclass LANGUAGE sql STABLE AS $$
    SELECT c.oid::regclass FROM pg_class c JOIN pg_namespace n ON n.oid = c.relnamespace
        WHERE c.relkind = 'r' AND n.nspname !~ '^pg_' AND n.nspname NOT IN ('information_schema', 'sequel')
            AND readable = (has_schema_privilege(n.oid, 'USAGE') AND has_table_privilege(c.oid, 'SELECT') AND NOT row_security_active(c.oid))
            AND NOT EXISTS (SELECT FROM pg_depend d WHERE d.classid = 'pg_class'::regclass AND d.objid = c.oid AND d.deptype = 'e')
$$;
CREATE OR REPLACE FUNCTION sequel.lock_tables() RETURNS void LANGUAGE plpgsql AS $$
DECLARE
    names text := (SELECT string_agg('ONLY ' || t, ', ') FROM sequel.tables(true) t);
BEGIN
    IF names IS NOT NULL THEN EXECUTE 'LOCK ' || names || ' IN ACCESS SHARE MODE'; END IF;
END $$;

-- What each table and sequence holds. A sum does not depend on the order of the rows, and two equal rows do not cancel each other out.
-- Columns are taken by name, since a copy may have inherited ones in another order.
CREATE OR REPLACE FUNCTION sequel.sums() RETURNS TABLE (name text, holds text) LANGUAGE plpgsql AS $$
DECLARE
    relation regclass;
    columns text;
    types text;
BEGIN
    FOR relation IN SELECT sequel.tables(true) LOOP
        SELECT string_agg(quote_ident(attname), ', ' ORDER BY attname), string_agg(format_type(atttypid, atttypmod), ', ' ORDER BY attname)
            INTO columns, types FROM pg_attribute WHERE attrelid = relation AND attnum > 0 AND NOT attisdropped;
        EXECUTE format('SELECT count(*) || '' rows '' || coalesce(sum(hashtextextended(ROW(%s)::text, 0)), 0) + $1 FROM ONLY %s', columns, relation)
            INTO holds USING hashtextextended(concat(columns, types), 0);
        name := relation;
        RETURN NEXT;
    END LOOP;
    RETURN QUERY SELECT t::text, 'unreadable -' FROM sequel.tables(false) t;
    RETURN QUERY SELECT 'sequence ' || s.sequence, format('at %s %s', s.value, s.called)
        FROM sequel.sequences s JOIN pg_sequence q ON q.seqrelid = s.sequence JOIN pg_class c ON c.oid = q.seqrelid
        WHERE c.relpersistence <> 't';
END $$;
