-- The functions with which a client's session watches a statement (server/front/open/watch.rs).

-- Before the statement. PostgreSQL reports NOTIFY only as a debug message. Dynamic SQL finds the wrappers of lock functions by the path.
-- Returns the level of messages that the client wants.
CREATE OR REPLACE FUNCTION sequel.watch(traces_notify boolean, wraps_locks boolean) RETURNS text LANGUAGE plpgsql AS $$
DECLARE
    level text := pg_catalog.current_setting('client_min_messages');
    path text := pg_catalog.current_setting('search_path');
    ignored text;
BEGIN
    IF wraps_locks THEN
        ignored := pg_catalog.set_config('sequel.own_path', path, true);
        path := CASE WHEN path LIKE '%pg\_catalog%' THEN pg_catalog.regexp_replace(path, 'pg_catalog', 'sequel, pg_catalog')
            WHEN pg_catalog.btrim(path) = '' THEN 'sequel, pg_catalog' ELSE path || ', sequel, pg_catalog' END;
        ignored := pg_catalog.set_config('sequel.watch_path', pg_catalog.set_config('search_path', path, true), true);
    END IF;
    IF traces_notify THEN
        ignored := pg_catalog.set_config('sequel.own_level', level, true);
        ignored := pg_catalog.set_config('trace_notify', 'on', true);
        ignored := pg_catalog.set_config('client_min_messages', 'debug1', true);
    END IF;
    RETURN level;
END $$;

-- After it. A path or a level that the statement has set remains. Returns whether it may have notified unnoticed.
CREATE OR REPLACE FUNCTION sequel.unwatch() RETURNS boolean LANGUAGE plpgsql AS $$
DECLARE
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
    RETURN is_muted;
END $$;
