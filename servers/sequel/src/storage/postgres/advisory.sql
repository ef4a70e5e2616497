-- The wrappers of PostgreSQL's advisory lock functions (server/front/locks). The setting sequel.locks says who calls them:
--
--   ask      a client's session. It gets the lock from the cluster, and then takes PostgreSQL's own, which counts and releases it.
--   replay   the applier, in a transaction whose session has held the locks. It returns the results that the session has seen.
--   refuse   the applier, in any other write.
--   (none)   a direct connection, or a write that a release before 0.3.0 has stored. They are PostgreSQL's functions.
--
-- Errors have the code assert_failure, which WHEN OTHERS does not catch: a replay would not take the handler's path.

-- The advisory locks of a session, as `Lock` of core/locks.rs.
CREATE OR REPLACE FUNCTION sequel.locks_of(process int) RETURNS SETOF text LANGUAGE sql STABLE AS $$
    SELECT ((classid::bigint << 32) | objid::bigint) || ',' || (objsubid = 2) || ',' || (mode = 'ShareLock')
        FROM pg_catalog.pg_locks WHERE pid = process AND locktype = 'advisory' AND granted
$$;

-- Asks the server in the middle of a statement. The question is a notice. The answer is a lock that another connection takes
-- (advisory.rs), since a read-only transaction sees that whatever its snapshot is.
CREATE OR REPLACE FUNCTION sequel.ask(question text) RETURNS boolean LANGUAGE plpgsql AS $$
DECLARE
    -- random() belongs to the write.
    id int := pg_catalog.uuid_hash(pg_catalog.gen_random_uuid()) & 2147483647;
    polls int := 0;
    answer bigint;
BEGIN
    LOOP
        -- The repetition also ends a session whose connection is closed.
        IF polls % 50 = 0 THEN
            RAISE INFO '% % %', id, pg_catalog.current_setting('lock_timeout'), question USING ERRCODE = 'QLASK';
            IF polls > 0 THEN PERFORM sequel.check_deadlock(); END IF;
        END IF;
        polls := polls + 1;
        PERFORM pg_catalog.pg_sleep(least(polls, 100) / 4000.0);
        SELECT objid::bigint - 1936028000 INTO answer FROM pg_catalog.pg_locks
            WHERE locktype = 'advisory' AND objsubid = 2 AND classid = id::oid AND objid BETWEEN 1936028000 AND 1936028002;
        EXIT WHEN FOUND;
    END LOOP;
    IF answer = 2 THEN RAISE assert_failure USING MESSAGE = 'sequeld: lock failed'; END IF;
    RETURN answer = 1;
END $$;

-- Precedes the replay of a statement. A call whose results differ reads them from a cursor: unlike a setting, its position
-- survives the rollback of an EXCEPTION block.
CREATE OR REPLACE FUNCTION sequel.record_results(results text) RETURNS void LANGUAGE plpgsql AS $$
DECLARE
    mixed text[];
    remaining refcursor;
BEGIN
    PERFORM pg_catalog.set_config('sequel.lock_results', results, true);
    FOR mixed IN SELECT pg_catalog.regexp_matches(results, ';([^=]+)=([tf]*(?:tf|ft)[tf]*)', 'g') LOOP
        remaining := 'sequel ' || pg_catalog.replace(mixed[1], 'advisory_', '');
        IF EXISTS (SELECT FROM pg_catalog.pg_cursors WHERE name = remaining::text) THEN CLOSE remaining; END IF;
        OPEN remaining NO SCROLL FOR SELECT pg_catalog.unnest(pg_catalog.string_to_array(mixed[2], NULL));
    END LOOP;
END $$;

-- The next recorded result of a call. The last one repeats. A call that the session has not made gets no lock.
CREATE OR REPLACE FUNCTION sequel.recorded_result(call text) RETURNS boolean LANGUAGE plpgsql AS $$
DECLARE
    results text := coalesce(pg_catalog.current_setting('sequel.lock_results', true), '');
    own text := pg_catalog.split_part(pg_catalog.split_part(results, ';' || call || '=', 2), ';', 1);
    remaining refcursor := 'sequel ' || pg_catalog.replace(call, 'advisory_', '');
    result text;
BEGIN
    IF own ~ 'tf|ft' THEN FETCH remaining INTO result; END IF;
    RETURN coalesce(result, pg_catalog.right(own, 1)) = 't';
END $$;

-- Does the work of the function with this name, without its suffix _shared.
CREATE OR REPLACE FUNCTION sequel.advisory(name text, key bigint, is_pair boolean, is_shared boolean) RETURNS boolean LANGUAGE plpgsql AS $$
DECLARE
    caller text := pg_catalog.current_setting('sequel.locks', true);
    lock text := key || ',' || is_pair || ',' || is_shared;
    result boolean := true;
BEGIN
    IF caller = 'replay' THEN RETURN sequel.recorded_result(name || ' ' || lock); END IF;
    IF caller = 'refuse' THEN RAISE assert_failure USING MESSAGE = 'sequeld: lock without a turn'; END IF;
    IF caller = 'ask' AND name NOT LIKE '%unlock%' AND lock NOT IN (SELECT * FROM sequel.locks_of(pg_catalog.pg_backend_pid())) THEN
        result := sequel.ask(CASE WHEN name LIKE '%try%' THEN 'try ' ELSE 'wait ' END || lock);
    END IF;
    IF result THEN
        EXECUTE pg_catalog.format('SELECT pg_catalog.%I(%s)::text <> ''false''', name || CASE WHEN is_shared THEN '_shared' ELSE '' END,
                CASE WHEN key IS NULL THEN '' WHEN is_pair THEN '($1 >> 32)::int, $1::bit(32)::int' ELSE '$1' END)
            INTO result USING key;
    END IF;
    IF caller = 'ask' AND key IS NOT NULL AND name <> 'pg_advisory_xact_lock' THEN
        RAISE INFO '% % %', name, lock, result::text USING ERRCODE = 'QLDID';
    END IF;
    RETURN result;
END $$;

DO $$
DECLARE
    own record;
BEGIN
    FOR own IN SELECT * FROM pg_catalog.pg_proc WHERE pronamespace = 'pg_catalog'::regnamespace AND proname ~ '^pg_(try_)?advisory_' LOOP
        EXECUTE format('CREATE OR REPLACE FUNCTION sequel.%I(%s) RETURNS %s LANGUAGE plpgsql STRICT AS %L',
            own.proname, oidvectortypes(own.proargtypes), own.prorettype::regtype,
            format('BEGIN %s sequel.advisory(%L, %s, %L, %L); END',
                CASE own.prorettype WHEN 'void'::regtype THEN 'PERFORM' ELSE 'RETURN' END, replace(own.proname, '_shared', ''),
                (ARRAY['NULL', '$1', '($1::bigint << 32) | ($2 & 4294967295)'])[own.pronargs + 1], own.pronargs = 2, own.proname ~ 'shared'));
    END LOOP;
END $$;

-- After a statement that may have taken locks which no other server knows of. ShareUpdateExclusiveLock is permitted for ANALYZE.
CREATE OR REPLACE FUNCTION sequel.check_locks(has_turn boolean) RETURNS void LANGUAGE plpgsql AS $$
BEGIN
    IF NOT has_turn AND EXISTS (SELECT FROM pg_catalog.pg_locks WHERE pid = pg_catalog.pg_backend_pid() AND locktype = 'relation'
            AND mode IN ('ShareLock', 'ShareRowExclusiveLock', 'ExclusiveLock', 'AccessExclusiveLock')) THEN
        RAISE feature_not_supported USING MESSAGE = 'a function has locked a table on this server only',
            HINT = 'Send LOCK TABLE before you call it.';
    END IF;
    IF EXISTS (SELECT FROM sequel.locks_of(pg_catalog.pg_backend_pid())) THEN PERFORM sequel.ask('check'); END IF;
END $$;
