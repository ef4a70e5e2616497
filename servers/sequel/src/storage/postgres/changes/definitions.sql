-- A statement that changes definitions is executed by every server. The tables whose rows it has changed are then replaced by those of the
-- first server. The catalogs tell what it has done: a cursor keeps their earlier state, and costs nothing unless it is read.

-- The rows of catalogs that this transaction may have written or deleted, without what changes by itself. A label is the same on all servers.
CREATE OR REPLACE FUNCTION sequel.recent_definitions() RETURNS jsonb LANGUAGE plpgsql STABLE $PINNED SET role = 'none' SET jit = off AS $$
DECLARE
    schemas oid[] := ARRAY(SELECT oid FROM pg_namespace WHERE nspname ~ '^pg_(toast_)?temp_');
    temporary oid[] := sequel.objects_in(schemas);
    own oid[] := sequel.objects_in(ARRAY['sequel'::regnamespace::oid]);
    catalog record;
    found jsonb;
    definitions jsonb := '[]';
BEGIN
    FOR catalog IN SELECT * FROM (VALUES
            ('pg_attrdef', 'adrelid', 'NULL'), ('pg_class', 'relnamespace', $x$CASE WHEN relkind IN ('r', 'p', 'v', 'm', 'S', 'f') THEN relname END$x$),
            ('pg_attribute', 'attrelid', $x$(SELECT relname || '.' || attname FROM pg_class
                WHERE oid = attrelid AND relkind IN ('r', 'p', 'v', 'm', 'c', 'f') AND attnum > 0 AND NOT attisdropped)$x$),
            ('pg_constraint', 'connamespace', 'conname'), ('pg_depend', 'objid', 'NULL'), ('pg_description', 'objoid', 'NULL'),
            ('pg_enum', 'enumtypid', 'enumlabel'), ('pg_index', 'indrelid', 'NULL'), ('pg_inherits', 'inhrelid', 'NULL'),
            ('pg_namespace', 'oid', 'nspname'), ('pg_partitioned_table', 'partrelid', 'NULL'), ('pg_policy', 'polrelid', 'polname'),
            ('pg_proc', 'pronamespace', $x$proname || ' ' || hashtext(prosrc)$x$), ('pg_rewrite', 'ev_class', 'NULL'),
            ('pg_sequence', 'seqrelid', 'NULL'), ('pg_statistic_ext', 'stxrelid', 'NULL'),
            ('pg_trigger', 'tgrelid', 'CASE WHEN NOT tgisinternal THEN tgname END'), ('pg_type', 'typnamespace', 'NULL')
            ) catalogs (name, owner, label) WHERE sequel.writes_to(ARRAY[name::regclass]) > 0 LOOP
        EXECUTE format($sql$SELECT jsonb_agg(jsonb_build_object('catalog', %1$L, 'label', (%3$s)::text,
                'is_temporary', %2$I = ANY ($1), 'is_own', %2$I = ANY ($2), 'entry', to_jsonb(c) - $3))
            FROM %1$I c WHERE (age(c.xmin) BETWEEN -10000000 AND 0 OR age(c.xmax) BETWEEN -10000000 AND 0) %4$s$sql$,
            catalog.name, catalog.owner, catalog.label, CASE catalog.name WHEN 'pg_depend' THEN
                $x$AND (deptype IN ('e', 'x') OR deptype = 'a' AND classid = 'pg_class'::regclass AND refobjsubid > 0)$x$ END)
            INTO found USING temporary, own,
                '{relpages, reltuples, relallvisible, relallfrozen, relfrozenxid, relminmxid, relhasindex, relhastriggers, indcheckxmin}'::text[];
        definitions := definitions || coalesce(found, '[]');
    END LOOP;
    RETURN definitions;
END $$;

CREATE OR REPLACE FUNCTION sequel.objects_in(schemas oid[]) RETURNS oid[] LANGUAGE plpgsql STABLE AS $$
BEGIN
    RETURN schemas || ARRAY(SELECT oid FROM pg_class WHERE relnamespace = ANY (schemas)
        UNION ALL SELECT objid FROM pg_depend WHERE refclassid = 'pg_namespace'::regclass AND refobjid = ANY (schemas));
END $$;

CREATE OR REPLACE FUNCTION sequel.temporary_writes() RETURNS jsonb LANGUAGE plpgsql AS $$
BEGIN
    RETURN CASE WHEN pg_catalog.pg_my_temp_schema() = 0 THEN '{}' ELSE (
        SELECT coalesce(pg_catalog.jsonb_object_agg(oid, sequel.writes_to(ARRAY[oid::regclass])), '{}') FROM pg_catalog.pg_class
        WHERE relnamespace = pg_catalog.pg_my_temp_schema() AND relkind <> 'i') END;
END $$;

CREATE OR REPLACE FUNCTION sequel.remember_definitions() RETURNS void LANGUAGE plpgsql AS $$
DECLARE
    counts jsonb := pg_catalog.jsonb_build_object('catalogs', sequel.catalog_writes(), 'temporary', sequel.temporary_writes(),
        'extensions', sequel.writes_to('{pg_extension}'));
    earlier NO SCROLL CURSOR FOR SELECT counts UNION ALL SELECT sequel.recent_definitions();
BEGIN
    earlier := 'sequel_definitions';
    OPEN earlier;
END $$;

-- The counts before the statement, and the rows that it has added to the catalogs (1) or removed from them (-1). It is null if there are none.
CREATE OR REPLACE FUNCTION sequel.changed_definitions() RETURNS jsonb LANGUAGE plpgsql $PINNED AS $$
DECLARE
    earlier refcursor := 'sequel_definitions';
    counts jsonb;
    before jsonb;
BEGIN
    FETCH earlier INTO counts;
    IF counts -> 'catalogs' <> to_jsonb(sequel.catalog_writes()) THEN FETCH earlier INTO before; END IF;
    CLOSE earlier;
    IF before IS NULL THEN RETURN NULL; END IF;
    RETURN counts || jsonb_build_object('rows', ARRAY(
        SELECT own || jsonb_build_object('n', sum(n)) FROM (
            SELECT jsonb_array_elements(before), -1 UNION ALL SELECT jsonb_array_elements(sequel.recent_definitions()), 1) sides (own, n)
        GROUP BY own HAVING sum(n) <> 0));
END $$;

CREATE OR REPLACE FUNCTION sequel.rows_of(changed jsonb)
    RETURNS TABLE (catalog text, label text, is_temporary boolean, is_own boolean, entry jsonb, n int, is_capture boolean) LANGUAGE sql IMMUTABLE AS $$
    SELECT *, coalesce(entry ->> 'tgname' IN ('sequel_rows', 'sequel_truncate'), false)
    FROM pg_catalog.jsonb_to_recordset(changed -> 'rows') AS r (catalog text, label text, is_temporary boolean, is_own boolean, entry jsonb, n int)
$$;

-- What has to be the same after the statement: the names that have come and gone, the bounds of partitions, and the times in expressions.
-- The objects of an extension depend on its version.
CREATE OR REPLACE FUNCTION sequel.labels(changed jsonb) RETURNS text[] LANGUAGE sql $PINNED AS $$
    WITH own AS (
        SELECT * FROM sequel.rows_of(changed) WHERE NOT is_temporary AND NOT is_capture
            AND (changed -> 'extensions')::bigint = sequel.writes_to('{pg_extension}')
    ), expressions (text) AS (
        SELECT CASE catalog WHEN 'pg_attrdef' THEN (SELECT pg_get_expr(adbin, adrelid) FROM pg_attrdef WHERE oid = (entry ->> 'oid')::oid)
            WHEN 'pg_constraint' THEN pg_get_constraintdef((entry ->> 'oid')::oid) WHEN 'pg_rewrite' THEN pg_get_ruledef((entry ->> 'oid')::oid)
            WHEN 'pg_index' THEN CASE WHEN (entry -> 'indisunique')::boolean THEN pg_get_indexdef((entry ->> 'indexrelid')::oid) END
            WHEN 'pg_policy' THEN (SELECT concat(pg_get_expr(polqual, polrelid), pg_get_expr(polwithcheck, polrelid)) FROM pg_policy
                WHERE oid = (entry ->> 'oid')::oid) END
        FROM own WHERE n > 0
    )
    SELECT ARRAY(SELECT label COLLATE "C" FROM (
        SELECT format('%s %s %s', CASE WHEN sum(n) > 0 THEN 'new' ELSE 'dropped' END, substr(catalog, 4), label)
            FROM own WHERE label IS NOT NULL GROUP BY catalog, label HAVING sum(n) <> 0
        UNION SELECT 'bound ' || pg_get_expr(relpartbound, oid) FROM pg_class WHERE oid IN (
            SELECT (entry ->> 'inhrelid')::oid FROM own WHERE catalog = 'pg_inherits' AND n > 0) AND relpartbound IS NOT NULL
        UNION SELECT 'time ' || (regexp_matches(text, $r$'(\d{4}-\d\d-\d\d[^']*|\d\d:\d\d:\d\d[^']*)'::(?:date|time)$r$, 'g'))[1] FROM expressions
    ) labels (label) ORDER BY 1)
$$;

-- Gives the other servers the temporary functions of this session, and copies of the temporary tables that the statement has read.
CREATE OR REPLACE FUNCTION sequel.note_temporaries(changed jsonb, statement text) RETURNS void LANGUAGE plpgsql AS $$
DECLARE
    own record;
BEGIN
    IF EXISTS (SELECT FROM sequel.rows_of(changed) WHERE is_temporary AND n < 0 AND catalog <> 'pg_namespace') OR EXISTS (
            SELECT FROM jsonb_each(changed -> 'temporary') t JOIN pg_class c ON c.oid = t.key::oid
            WHERE c.oid IN (SELECT relation FROM pg_locks WHERE pid = pg_backend_pid())
                AND (c.relkind <> 'r' OR t.value::bigint <> sequel.writes_to(ARRAY[c.oid::regclass]) OR statement ~* '\mincluding\M')) THEN
        RAISE feature_not_supported USING HINT = 'Use a statement for each.',
            MESSAGE = 'a statement that changes definitions can read earlier temporary tables, but cannot use temporary objects otherwise';
    END IF;
    PERFORM sequel.note('o', 'none', 0);
    FOR own IN SELECT c.oid, c.relname FROM jsonb_each(changed -> 'temporary') t JOIN pg_class c ON c.oid = t.key::oid
            WHERE c.oid IN (SELECT relation FROM pg_locks WHERE pid = pg_backend_pid()) LOOP
        PERFORM sequel.note('s', format('CREATE TEMP TABLE %1$I (%2$s); GRANT ALL ON pg_temp.%1$I TO PUBLIC', own.relname, (
            SELECT string_agg(format('%I %s%s%s', attname, format_type(atttypid, atttypmod), ' COLLATE ' || nullif(attcollation, 0)::regcollation,
                CASE WHEN attnotnull THEN ' NOT NULL' END), ', ' ORDER BY attnum)
            FROM pg_attribute WHERE attrelid = own.oid AND attnum > 0 AND NOT attisdropped)), 0);
        PERFORM sequel.note_whole(own.oid);
    END LOOP;
    FOR own IN SELECT oid FROM pg_proc WHERE pronamespace = pg_my_temp_schema() AND prokind <> 'a' AND oid NOT IN (
            SELECT (entry ->> 'oid')::oid FROM sequel.rows_of(changed) WHERE catalog = 'pg_proc') LOOP
        PERFORM sequel.note('s', 'SET LOCAL check_function_bodies = off; ' || pg_get_functiondef(own.oid), 0);
    END LOOP;
END $$;

-- Sends the tables and materialized views whose rows have changed without a trigger, or by a statement that every server executes.
CREATE OR REPLACE FUNCTION sequel.note_tables(changed jsonb, is_redefined boolean, is_nested boolean, is_pure boolean) RETURNS void LANGUAGE plpgsql AS $$
DECLARE
    own record;
    value text;
BEGIN
    FOR own IN WITH rows AS (SELECT * FROM sequel.rows_of(changed)), rewritten AS (
                SELECT (entry ->> 'oid')::oid FROM rows WHERE catalog = 'pg_class' GROUP BY 1, entry -> 'relfilenode' HAVING sum(n) > 0
            ), locked AS (SELECT relation, mode FROM pg_locks WHERE pid = pg_backend_pid())
            SELECT c.oid::regclass AS name, c.*, c.oid IN (SELECT (entry ->> 'oid')::oid FROM rows WHERE catalog = 'pg_class' AND n < 0) AS is_old
            FROM pg_class c WHERE c.relkind IN ('r', 'm') AND c.relpersistence <> 't' AND c.relispopulated AND c.oid IN (TABLE rewritten
                UNION SELECT relation FROM sequel.changed_rows WHERE turn = pg_current_xact_id() AND is_redefined
                UNION SELECT (entry ->> 'tgrelid')::oid FROM rows WHERE is_capture AND is_nested
                    AND ((entry ->> 'tgrelid')::oid, 'RowExclusiveLock') IN (TABLE locked)
                UNION SELECT relation FROM locked JOIN pg_class m ON m.oid = relation WHERE m.relkind = 'm' AND mode = 'ExclusiveLock') LOOP
        IF own.relpersistence = 'u' THEN
            RAISE feature_not_supported USING MESSAGE = 'an unlogged table is emptied by a crash, on one server only', HINT = 'Omit UNLOGGED.';
        ELSIF own.relkind = 'm' AND NOT has_table_privilege('pg_class', 'UPDATE') THEN
            CONTINUE;
        ELSIF is_redefined AND is_pure AND own.is_old AND pg_relation_size(own.oid) > $MAX_CHANGES / 4 AND NOT EXISTS (
                SELECT FROM sequel.rows_of(changed) WHERE catalog = 'pg_attribute' AND (entry ->> 'attrelid')::oid = own.oid
                    AND entry ->> 'attgenerated' = '' GROUP BY entry -> 'attnum' HAVING sum(n) > 0) THEN
            -- Each server has converted its own rows, to the same values.
            CONTINUE;
        ELSE
            PERFORM sequel.note_whole(own.oid);
        END IF;
    END LOOP;
    -- PostgreSQL evaluates the default of a new column once, and does not store it in the rows.
    FOR own IN SELECT a.attrelid::regclass AS name, a.attname, format_type(a.atttypid, a.atttypmod) AS type, c.relowner, a.attmissingval::text AS array
            FROM pg_attribute a JOIN pg_class c ON c.oid = a.attrelid LEFT JOIN pg_attrdef d ON (d.adrelid, d.adnum) = (a.attrelid, a.attnum)
            WHERE a.atthasmissing AND c.relkind = 'r' AND c.relpersistence <> 't' AND (is_nested OR NOT is_pure OR coalesce(d.adbin ~ 'SQLVALUEFUNCTION', true))
                AND (a.attrelid, a.attnum) IN (SELECT (entry ->> 'attrelid')::oid, (entry ->> 'attnum')::int2 FROM sequel.rows_of(changed)
                    WHERE catalog = 'pg_attribute' GROUP BY 1, 2 HAVING sum(n) > 0)
                AND NOT EXISTS (SELECT FROM sequel.journal WHERE turn = pg_current_xact_id() AND kind = 't'
                    AND n > (SELECT max(n) FROM sequel.journal WHERE turn = pg_current_xact_id() AND kind = 'd')
                    AND body::jsonb ->> 'table' = a.attrelid::regclass::text) LOOP
        -- The value is the only element of an array.
        value := substr(own.array, 2, length(own.array) - 2);
        IF value LIKE '"%' THEN value := regexp_replace(substr(value, 2, length(value) - 2), '\\(.)', '\1', 'g'); END IF;
        PERFORM sequel.note('t', sequel.layout(own.name), 0);
        PERFORM sequel.note('s', format('UPDATE ONLY %1$s SET %2$I = %3$L WHERE %2$I::text IS DISTINCT FROM %3$L::%4$s::text',
            own.name, own.attname, value, own.type), 0);
    END LOOP;
END $$;

-- Whether definitions have changed that are not temporary. A new file is no new definition, unless it is that of a materialized view
-- to which the other servers cannot write.
CREATE OR REPLACE FUNCTION sequel.is_redefined(changed jsonb, is_alter boolean) RETURNS boolean LANGUAGE sql $PINNED AS $$
    SELECT (changed -> 'catalogs' -> 1)::bigint <> (sequel.catalog_writes())[2] OR is_alter AND pg_my_temp_schema() = 0
        OR NOT has_table_privilege(session_user, 'pg_class', 'UPDATE') AND EXISTS (SELECT FROM pg_locks JOIN pg_class c ON c.oid = relation
            WHERE pid = pg_backend_pid() AND c.relkind = 'm' AND mode IN ('ExclusiveLock', 'AccessExclusiveLock')) OR EXISTS (
        SELECT FROM sequel.rows_of(changed) WHERE NOT is_temporary AND NOT is_capture
            AND coalesce(entry ->> 'relkind', '') <> 't' AND (catalog = 'pg_class' OR coalesce(entry ->> 'attrelid', entry ->> 'indrelid') IS NULL
                OR coalesce(entry ->> 'attrelid', entry ->> 'indrelid')::oid IN (SELECT oid FROM pg_class WHERE relnamespace <> 'pg_toast'::regnamespace))
            AND coalesce(entry ->> 'relnamespace', '0')::oid <> 'pg_toast'::regnamespace
        GROUP BY catalog, entry - '{relfilenode, reltoastrelid}'::text[] HAVING sum(n) <> 0)
$$;

CREATE OR REPLACE FUNCTION sequel.note_definitions(changed jsonb, is_redefined boolean, index int, statement text, is_nested boolean, is_pure boolean)
    RETURNS void LANGUAGE plpgsql $PINNED SET role = 'none' SET jit = off AS $$
DECLARE
    labels text[] := sequel.labels(changed);
    touched text[];
BEGIN
    IF EXISTS (SELECT FROM sequel.rows_of(changed) WHERE is_own AND n > 0 AND catalog IN ('pg_class', 'pg_proc', 'pg_type'))
            AND NOT EXISTS (SELECT FROM sequel.rows_of(changed) WHERE is_own AND n < 0) THEN
        RAISE invalid_schema_name USING MESSAGE = 'no schema has been selected to create in';
    ELSIF EXISTS (SELECT FROM sequel.rows_of(changed) WHERE is_own) THEN
        RAISE insufficient_privilege USING MESSAGE = 'the schema sequel belongs to sequeld', HINT = 'It holds the position of this database in the log.';
    ELSIF statement ~* $r$'\s*(now|today|tomorrow|yesterday)\M$r$ AND EXISTS (SELECT FROM unnest(labels) label WHERE label ~ '^(time|bound)'
            AND label ~ concat_ws('|', current_date - 2, current_date - 1, current_date, current_date + 1, current_date + 2, '^time \d\d:')) THEN
        RAISE feature_not_supported USING MESSAGE = 'a literal such as ''now'' would put the time of each server into the definition',
            HINT = 'Write now() or CURRENT_DATE, or the time itself.';
    ELSIF statement ~* '\m(now\s*\(|clock_timestamp|current_timestamp|localtimestamp)' AND labels::text ~ 'bound [^"]*:\d\d\.\d' THEN
        RAISE feature_not_supported USING MESSAGE = 'the bound of a partition would be the time of each server', HINT = 'Write the time itself.';
    ELSIF EXISTS (SELECT FROM sequel.rows_of(changed) JOIN pg_partitioned_table p ON p.partrelid = (entry ->> 'partrelid')::oid
            JOIN pg_opclass c ON c.oid = ANY (p.partclass) WHERE p.partstrat = 'h' AND c.opcintype = 'anyenum'::regtype) THEN
        RAISE feature_not_supported USING MESSAGE = 'the hash of an enum is another one on each server', HINT = 'Partition by LIST.';
    ELSIF is_redefined AND is_nested AND (statement ~* '\mdblink_exec\M' OR EXISTS (SELECT FROM pg_locks l JOIN pg_foreign_table f ON f.ftrelid = l.relation
            WHERE l.pid = pg_backend_pid() AND l.mode = 'RowExclusiveLock')) THEN
        RAISE feature_not_supported USING HINT = 'Use a transaction for each.',
            MESSAGE = 'every server executes a statement that changes definitions, so it cannot write to another database';
    END IF;
    PERFORM sequel.attach(NULL);
    IF is_redefined THEN
        IF pg_my_temp_schema() <> 0 THEN PERFORM sequel.note_temporaries(changed, statement); END IF;
        touched := ARRAY(SELECT relation::regclass::text FROM sequel.changed_rows WHERE turn = pg_current_xact_id() GROUP BY relation);
        PERFORM sequel.note('d', json_build_object('labels', labels::text, 'touched', touched::text, 'has_rows', touched <> '{}')::text, index);
        PERFORM sequel.note('s', 'DISCARD TEMP', 0) WHERE pg_my_temp_schema() <> 0;
    END IF;
    PERFORM sequel.note_tables(changed, is_redefined, is_nested, is_pure);
    PERFORM sequel.check_sequences() WHERE is_redefined;
END $$;

-- A sequence that sequeld cannot read and set could not be sent.
CREATE OR REPLACE FUNCTION sequel.check_sequences() RETURNS void LANGUAGE plpgsql AS $$
DECLARE
    unusable text;
BEGIN
    SELECT c.oid::regclass INTO unusable FROM pg_sequence s JOIN pg_class c ON c.oid = s.seqrelid JOIN pg_namespace n ON n.oid = c.relnamespace
        WHERE c.relpersistence <> 't' AND (age(c.xmin) <= 0 OR age(n.xmin) <= 0) AND NOT EXISTS (
            SELECT FROM pg_roles r WHERE (r.rolname = session_user OR r.oid = c.relowner) AND pg_has_role(session_user, r.oid, 'MEMBER')
                AND has_schema_privilege(r.oid, n.oid, 'USAGE')
                AND has_sequence_privilege(r.oid, s.seqrelid, 'SELECT') AND has_sequence_privilege(r.oid, s.seqrelid, 'UPDATE'))
        LIMIT 1;
    IF unusable IS NOT NULL THEN
        RAISE insufficient_privilege USING HINT = 'Its role, or an owner that it is a member of, needs SELECT and UPDATE, and USAGE on the schema.',
            MESSAGE = 'sequeld could not save and restore the sequence ' || unusable || ' after this write';
    END IF;
END $$;

-- In a client's session, before a statement that may change definitions. Returns the values of the settings that the other servers need:
-- those that it may read if they are the application's own, and the carried ones.
CREATE OR REPLACE FUNCTION sequel.before_definition(carried text[], read text[]) RETURNS bytea LANGUAGE plpgsql AS $$
BEGIN
    PERFORM sequel.check_accounted(true);
    PERFORM sequel.note_rows();
    PERFORM sequel.remember_definitions();
    read := ARRAY(SELECT name FROM pg_catalog.unnest(read) name WHERE name LIKE '%.%' AND name NOT LIKE 'sequel.%'
        AND 'NO_SHOW_ALL' = ANY (pg_catalog.pg_settings_get_flags(name)));
    RETURN (SELECT pg_catalog.convert_to(pg_catalog.json_agg(pg_catalog.json_build_array(name, value) ORDER BY n)::text, 'UTF8')
        FROM pg_catalog.unnest(read || carried) WITH ORDINALITY listed (name, n), pg_catalog.current_setting(name, true) value WHERE value IS NOT NULL);
END $$;

-- After it. Returns whether the other servers have to execute it. Its deferred triggers run now, since theirs cannot wait.
CREATE OR REPLACE FUNCTION sequel.after_definition(index int, statement text, is_nested boolean, is_pure boolean) RETURNS boolean LANGUAGE plpgsql AS $$
DECLARE
    changed jsonb := sequel.changed_definitions();
    is_redefined boolean := changed IS NOT NULL AND sequel.is_redefined(changed, statement ~* '^\s*alter\M');
BEGIN
    PERFORM sequel.check_accounted(false);
    IF is_redefined AND sequel.has_changed_rows() THEN
        SET CONSTRAINTS ALL IMMEDIATE;
        PERFORM sequel.defer();
    END IF;
    IF changed IS NOT NULL THEN PERFORM sequel.note_definitions(changed, is_redefined, index, statement, is_nested, is_pure); END IF;
    PERFORM sequel.account();
    RETURN is_redefined;
END $$;

CREATE OR REPLACE FUNCTION sequel.has_changed_rows() RETURNS boolean LANGUAGE sql SET role = 'none'
    AS $$ SELECT EXISTS (SELECT FROM sequel.changed_rows WHERE turn = pg_catalog.pg_current_xact_id()) $$;

-- On the other servers, after the statement. The rows of the tables in `touched` are replaced next.
CREATE OR REPLACE FUNCTION sequel.expect_definitions(labels text[], touched text[]) RETURNS void LANGUAGE plpgsql $PINNED SET role = 'none' AS $$
DECLARE
    own text[] := sequel.labels(coalesce(sequel.changed_definitions(), '{"rows": []}'));
    other text;
BEGIN
    IF own <> labels THEN
        PERFORM sequel.differs(format('the statement has other effects on the definitions here: it lacks %s, and has %s',
            ARRAY(SELECT unnest(labels) EXCEPT SELECT unnest(own) LIMIT 3), ARRAY(SELECT unnest(own) EXCEPT SELECT unnest(labels) LIMIT 3)));
    END IF;
    WITH taken AS (DELETE FROM sequel.changed_rows WHERE turn = pg_current_xact_id() RETURNING relation)
        SELECT min(oid::regclass::text) INTO other FROM pg_class WHERE oid IN (TABLE taken) AND oid::regclass::text <> ALL (touched);
    IF other IS NOT NULL THEN PERFORM sequel.differs(format('the statement changes rows of %s only here', other)); END IF;
    PERFORM sequel.attach(NULL);
END $$;
