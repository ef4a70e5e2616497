-- The functions with which a client's session asks what a statement has done (server/front/open/watch.rs and clock.rs).

-- PostgreSQL shows neither the scope of a value nor the names of custom settings, so this records both while a statement is watched.
CREATE OR REPLACE FUNCTION sequel.set_config(text, text, boolean) RETURNS text LANGUAGE plpgsql AS $$
DECLARE
    name text := pg_catalog.lower($1);
    calls jsonb := nullif(pg_catalog.current_setting('sequel.calls', true), '');
    is_write boolean := pg_catalog.current_setting('sequel.time', true) <> '';
    value text;
    ignored text;
BEGIN
    IF calls IS NOT NULL AND is_write AND name IN ('exit_on_error', 'transaction_timeout') THEN
        RAISE feature_not_supported USING MESSAGE = 'a write cannot set ' || name || ', which would end the session that executes all writes';
    END IF;
    value := pg_catalog.set_config($1, $2, $3);
    IF calls IS NOT NULL THEN
        calls := calls || pg_catalog.jsonb_build_object(name,
            pg_catalog.jsonb_build_object('last', value, 'kept', CASE WHEN $3 THEN calls -> name ->> 'kept' ELSE value END));
        ignored := pg_catalog.set_config('sequel.calls', calls::text, true);
    END IF;
    IF value = '' AND is_write AND NOT sequel.lists('sequel.defined', name) THEN
        ignored := pg_catalog.set_config('sequel.defined', pg_catalog.concat(pg_catalog.current_setting('sequel.defined', true), ',', name), true);
    END IF;
    RETURN value;
END $$;

-- The values of these settings. An empty name stands for all that PostgreSQL lists.
CREATE OR REPLACE FUNCTION sequel.setting_values(names jsonb) RETURNS jsonb LANGUAGE plpgsql AS $$
BEGIN
    IF names ? '' THEN
        names := names || (SELECT pg_catalog.jsonb_agg(pg_catalog.lower(name)) FROM pg_catalog.pg_settings WHERE context IN ('user', 'superuser'));
    END IF;
    RETURN (SELECT coalesce(pg_catalog.jsonb_strip_nulls(pg_catalog.jsonb_object_agg(name, pg_catalog.current_setting(name, true))), '{}')
        FROM pg_catalog.jsonb_array_elements_text(names) name);
END $$;

-- Before a statement. PostgreSQL reports NOTIFY and LISTEN only as debug messages.
CREATE OR REPLACE FUNCTION sequel.watch(names jsonb, traces_notify boolean, traces_calls boolean) RETURNS jsonb LANGUAGE plpgsql AS $$
DECLARE
    before jsonb := sequel.setting_values(names);
    path text := pg_catalog.current_setting('search_path');
    ignored text;
BEGIN
    IF traces_calls THEN
        ignored := pg_catalog.set_config('sequel.calls', '{}', true);
        IF coalesce(pg_catalog.current_setting('sequel.time', true), '') = '' THEN
            ignored := pg_catalog.set_config('sequel.own_path', path, true);
            ignored := pg_catalog.set_config('sequel.watch_path', pg_catalog.set_config('search_path', sequel.with_own_functions(path), true), true);
        END IF;
    END IF;
    IF traces_notify THEN
        ignored := pg_catalog.set_config('sequel.own_level', pg_catalog.current_setting('client_min_messages'), true);
        ignored := pg_catalog.set_config('trace_notify', 'on', true);
        ignored := pg_catalog.set_config('client_min_messages', 'debug1', true);
    END IF;
    RETURN pg_catalog.jsonb_build_object('values', before);
END $$;

-- After it. A path or a level that the statement has set remains.
CREATE OR REPLACE FUNCTION sequel.unwatch(names jsonb) RETURNS jsonb LANGUAGE plpgsql AS $$
DECLARE
    calls jsonb := coalesce(nullif(pg_catalog.current_setting('sequel.calls', true), ''), '{}');
    level text := pg_catalog.current_setting('sequel.own_level', true);
    is_muted boolean := (level <> '' AND pg_catalog.current_setting('client_min_messages') <> 'debug1') IS TRUE;
    ignored text;
BEGIN
    IF level <> '' THEN
        ignored := pg_catalog.set_config('trace_notify', 'off', true);
        IF NOT is_muted THEN ignored := pg_catalog.set_config('client_min_messages', level, true); END IF;
    END IF;
    ignored := pg_catalog.set_config('search_path', sequel.current_setting('search_path'), true);
    ignored := pg_catalog.set_config('sequel.watch_path', '', true);
    ignored := pg_catalog.set_config('sequel.own_level', '', true);
    ignored := pg_catalog.set_config('sequel.calls', '', true);
    RETURN pg_catalog.jsonb_build_object('values', sequel.setting_values(names), 'calls', calls, 'is_muted', is_muted);
END $$;

-- What now, today, tomorrow and yesterday mean in this transaction, in a form that all time types read.
CREATE OR REPLACE FUNCTION sequel.clock_words() RETURNS SETOF text LANGUAGE sql STABLE AS $$
    VALUES (pg_catalog.to_char(pg_catalog.now(), 'YYYY-MM-DD HH24:MI:SS.USOF')), (pg_catalog.to_char(current_date, 'YYYY-MM-DD')),
        (pg_catalog.to_char(current_date + 1, 'YYYY-MM-DD')), (pg_catalog.to_char(current_date - 1, 'YYYY-MM-DD'))
$$;

-- For each column of a COPY, whether its type consists of times, has times and texts, or has no time.
CREATE OR REPLACE FUNCTION sequel.time_columns(relation text, listed jsonb) RETURNS SETOF text LANGUAGE sql STABLE AS $$
    WITH RECURSIVE parts (place, type) AS (
        SELECT coalesce(l.place, a.attnum), a.atttypid FROM pg_catalog.pg_attribute a
                LEFT JOIN pg_catalog.jsonb_array_elements_text(listed) WITH ORDINALITY l (name, place) ON a.attname = l.name::name
            WHERE a.attrelid = pg_catalog.to_regclass(relation) AND a.attnum > 0 AND NOT a.attisdropped AND a.attgenerated = ''
                AND (listed = '[]' OR l.place IS NOT NULL)
        UNION
        SELECT place, part FROM parts JOIN pg_catalog.pg_type t ON t.oid = type, LATERAL (
            VALUES (t.typbasetype), (t.typelem)
            UNION ALL SELECT rngsubtype FROM pg_catalog.pg_range WHERE t.oid IN (rngtypid, rngmultitypid)
            UNION ALL SELECT atttypid FROM pg_catalog.pg_attribute WHERE attrelid = t.typrelid AND attnum > 0) inner_types (part))
    SELECT CASE WHEN NOT bool_or(typcategory = 'D') THEN 'other' WHEN bool_or(typcategory IN ('E', 'S', 'U')) THEN 'mixed' ELSE 'time' END
        FROM parts JOIN pg_catalog.pg_type t ON t.oid = type GROUP BY place ORDER BY place
$$;

-- Returns the numbers that a trial has drawn. The states are those of drawn() before it.
CREATE OR REPLACE FUNCTION sequel.undraw(states text) RETURNS void LANGUAGE plpgsql AS $$
DECLARE
    own text := pg_catalog.current_setting('role');
BEGIN
    PERFORM pg_catalog.set_config('role', 'none', true);
    PERFORM sequel.set_back(sequel.touched());
    PERFORM sequel.set_sequences(states);
    PERFORM pg_catalog.set_config('role', own, true);
END $$;
