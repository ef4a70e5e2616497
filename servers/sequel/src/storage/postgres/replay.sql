-- The functions that the requests of releases up to 0.3.0 call, which every server executes with one time and one seed. Defaults, views and
-- functions that were created through those releases name them too. Outside of such a request, they are PostgreSQL's.

-- The time of a request, and the usual one outside of requests.
CREATE OR REPLACE FUNCTION sequel.now() RETURNS timestamptz LANGUAGE sql STABLE PARALLEL SAFE
    AS $$ SELECT coalesce(nullif(pg_catalog.current_setting('sequel.time', true), '')::timestamptz, pg_catalog.now()) $$;
CREATE OR REPLACE FUNCTION sequel.clock_timestamp() RETURNS timestamptz LANGUAGE sql STABLE PARALLEL SAFE
    AS $$ SELECT coalesce(nullif(pg_catalog.current_setting('sequel.time', true), '')::timestamptz, pg_catalog.clock_timestamp()) $$;
CREATE OR REPLACE FUNCTION sequel.statement_timestamp() RETURNS timestamptz LANGUAGE sql STABLE PARALLEL SAFE
    AS $$ SELECT coalesce(nullif(pg_catalog.current_setting('sequel.time', true), '')::timestamptz, pg_catalog.statement_timestamp()) $$;
CREATE OR REPLACE FUNCTION sequel.transaction_timestamp() RETURNS timestamptz LANGUAGE sql STABLE PARALLEL SAFE AS $$ SELECT sequel.now() $$;
CREATE OR REPLACE FUNCTION sequel.timeofday() RETURNS text LANGUAGE sql STABLE PARALLEL SAFE
    AS $$ SELECT to_char(sequel.clock_timestamp(), 'Dy Mon DD HH24:MI:SS.US YYYY TZ') $$;

-- Whether a setting that is a list has this name.
CREATE OR REPLACE FUNCTION sequel.lists(list text, name text) RETURNS boolean LANGUAGE sql STABLE PARALLEL SAFE
    AS $$ SELECT (pg_catalog.lower(name) = ANY (pg_catalog.string_to_array(pg_catalog.current_setting(list, true), ','))) IS TRUE $$;

-- A custom setting that a session has had once is empty afterwards, and otherwise missing. The applier has had those of all clients, so it
-- answers from the request (session.rs). A request without sequel.exact gets the answers of the versions that do not know it.
CREATE OR REPLACE FUNCTION sequel.empty_setting(name text, missing_ok boolean, older_answer text) RETURNS text LANGUAGE plpgsql STABLE PARALLEL SAFE AS $$
BEGIN
    IF (name LIKE '%.%' AND pg_catalog.current_setting('sequel.time', true) <> '') IS NOT TRUE THEN
        RETURN pg_catalog.current_setting(name, missing_ok);
    ELSIF coalesce(pg_catalog.current_setting('sequel.exact', true), '') = '' THEN
        RETURN older_answer;
    ELSIF sequel.lists('sequel.defined', name) OR NOT missing_ok AND sequel.lists('sequel.exact', name) THEN
        RETURN '';
    ELSIF NOT missing_ok THEN
        RAISE undefined_object USING MESSAGE = pg_catalog.format('unrecognized configuration parameter "%s"', name);
    END IF;
    RETURN NULL;
END $$;

-- A watched read does not see the path that sequel.watch() has given it.
CREATE OR REPLACE FUNCTION sequel.nonempty_setting(name text) RETURNS text LANGUAGE sql STABLE PARALLEL SAFE AS $$
    SELECT CASE WHEN name = 'search_path' AND pg_catalog.current_setting(name, true) = nullif(pg_catalog.current_setting('sequel.watch_path', true), '')
        THEN pg_catalog.current_setting('sequel.own_path', true) ELSE nullif(pg_catalog.current_setting(name, true), '') END $$;
CREATE OR REPLACE FUNCTION sequel.current_setting(name text, missing_ok boolean) RETURNS text LANGUAGE sql STABLE PARALLEL SAFE
    AS $$ SELECT coalesce(sequel.nonempty_setting(name), sequel.empty_setting(name, missing_ok, NULL)) $$;
CREATE OR REPLACE FUNCTION sequel.current_setting(name text) RETURNS text LANGUAGE sql STABLE PARALLEL SAFE
    AS $$ SELECT coalesce(sequel.nonempty_setting(name), sequel.empty_setting(name, false, '')) $$;

CREATE OR REPLACE FUNCTION sequel.age(timestamptz) RETURNS interval LANGUAGE sql STABLE PARALLEL SAFE
    AS $$ SELECT pg_catalog.age(sequel.now()::date::timestamptz, $1) $$;
CREATE OR REPLACE FUNCTION sequel.age(timestamp) RETURNS interval LANGUAGE sql STABLE PARALLEL SAFE
    AS $$ SELECT pg_catalog.age(sequel.now()::date::timestamp, $1) $$;

-- random() begins anew with each request, and is the same in all versions from 15 on. These bits are made of it, outside of requests not.
CREATE OR REPLACE FUNCTION sequel.gen_random_uuid() RETURNS uuid LANGUAGE plpgsql VOLATILE AS $$
DECLARE
    bits bytea := '';
BEGIN
    IF coalesce(pg_catalog.current_setting('sequel.time', true), '') = '' THEN RETURN pg_catalog.gen_random_uuid(); END IF;
    FOR i IN 1 .. 4 LOOP
        bits := bits || int4send(floor(pg_catalog.random() * 4294967296 - 2147483648)::int);
    END LOOP;
    bits := set_byte(set_byte(bits, 6, get_byte(bits, 6) & 15 | 64), 8, get_byte(bits, 8) & 63 | 128);
    RETURN encode(bits, 'hex')::uuid;
END $$;

-- Tells the client of a definition which triggers have begun to draw numbers (numbering.sql).
CREATE OR REPLACE FUNCTION sequel.warn(triggers text[]) RETURNS void LANGUAGE plpgsql AS $$
DECLARE
    found text;
    hint text := 'Give what it writes a key that comes from the changed row, or change one row at a time.';
BEGIN
    FOR found IN SELECT unnest(triggers) EXCEPT SELECT unnest(nullif(pg_catalog.current_setting('sequel.numbering', true), '')::text[]) ORDER BY 1 LOOP
        found := format('the trigger %s draws numbers or random values, which may differ on every server if one statement changes several rows', found);
        IF sequel.current_setting('sequel.strict', true) = 'on' THEN RAISE feature_not_supported USING MESSAGE = found, HINT = hint; END IF;
        RAISE WARNING USING MESSAGE = found, HINT = hint;
    END LOOP;
END $$;

CREATE OR REPLACE FUNCTION sequel.set_config(text, text, boolean) RETURNS text LANGUAGE plpgsql AS $$
DECLARE
    value text := pg_catalog.set_config($1, $2, $3);
    ignored text;
BEGIN
    IF value = '' AND pg_catalog.current_setting('sequel.time', true) <> '' AND NOT sequel.lists('sequel.defined', $1) THEN
        ignored := pg_catalog.set_config('sequel.defined',
            pg_catalog.concat(pg_catalog.current_setting('sequel.defined', true), ',', pg_catalog.lower($1)), true);
    END IF;
    RETURN value;
END $$;
