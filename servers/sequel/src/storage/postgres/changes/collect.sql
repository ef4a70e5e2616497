-- Returns the changes of a transaction as the pieces that changes/mod.rs reads.

-- The numbers of rows that this session has written to catalogs, also if that was rolled back: to those that sequel.recent_definitions()
-- reads, to the others, and to those of large objects. PostgreSQL resets them only between transactions.
CREATE OR REPLACE FUNCTION sequel.writes_to(relations regclass[]) RETURNS bigint LANGUAGE plpgsql AS $$
DECLARE
    total bigint := 0;
    r oid;
BEGIN
    FOREACH r IN ARRAY relations LOOP
        total := total + pg_catalog.pg_stat_get_xact_tuples_inserted(r) + pg_catalog.pg_stat_get_xact_tuples_updated(r)
            + pg_catalog.pg_stat_get_xact_tuples_deleted(r);
    END LOOP;
    RETURN total;
END $$;
CREATE OR REPLACE FUNCTION sequel.catalog_writes() RETURNS bigint[] LANGUAGE plpgsql AS $$
BEGIN
    RETURN ARRAY[
        sequel.writes_to('{pg_attrdef, pg_attribute, pg_class, pg_constraint, pg_depend, pg_description, pg_enum, pg_index, pg_inherits,
            pg_namespace, pg_partitioned_table, pg_policy, pg_proc, pg_rewrite, pg_sequence, pg_statistic_ext, pg_trigger, pg_type}'),
        sequel.writes_to('{pg_aggregate, pg_am, pg_amop, pg_amproc, pg_auth_members, pg_authid, pg_cast, pg_collation, pg_conversion,
            pg_database, pg_db_role_setting, pg_default_acl, pg_event_trigger, pg_extension, pg_foreign_data_wrapper, pg_foreign_server,
            pg_foreign_table, pg_language, pg_opclass, pg_operator, pg_opfamily, pg_parameter_acl, pg_publication, pg_publication_namespace,
            pg_publication_rel, pg_seclabel, pg_shdescription, pg_shseclabel, pg_subscription, pg_tablespace, pg_transform, pg_ts_config,
            pg_ts_config_map, pg_ts_dict, pg_ts_parser, pg_ts_template, pg_user_mapping}'),
        sequel.writes_to('{pg_largeobject, pg_largeobject_metadata}')];
END $$;

-- Notes that all writes to catalogs so far are accounted for.
CREATE OR REPLACE FUNCTION sequel.account() RETURNS void LANGUAGE plpgsql AS $$
DECLARE
    ignored text := pg_catalog.set_config('sequel.accounted', sequel.catalog_writes()::text, true);
BEGIN
    IF NOT pg_catalog.current_setting('track_counts')::boolean THEN
        RAISE object_not_in_prerequisite_state USING MESSAGE = 'sequeld cannot replicate writes while track_counts is off';
    END IF;
END $$;

CREATE OR REPLACE FUNCTION sequel.check_accounted(with_definitions boolean) RETURNS void LANGUAGE plpgsql AS $$
DECLARE
    known bigint[] := nullif(pg_catalog.current_setting('sequel.accounted', true), '');
    counted bigint[] := sequel.catalog_writes();
BEGIN
    IF pg_catalog.current_setting('sequel.captures', true) = 'off' THEN
        RAISE insufficient_privilege USING MESSAGE = 'the setting sequel.captures belongs to sequeld';
    ELSIF counted[3] <> known[3] THEN
        RAISE feature_not_supported USING MESSAGE = 'large objects are not replicated', HINT = 'Keep the data in a column of the type bytea.';
    ELSIF with_definitions AND counted <> known THEN
        RAISE feature_not_supported USING MESSAGE = 'a function has changed definitions where sequeld cannot repeat that on the other servers',
            HINT = 'Call it in a DO block.';
    END IF;
END $$;

-- The pieces that replace all rows of a table. TRUNCATE is faster, and the holder of the same lock has disturbed no reader by it.
CREATE OR REPLACE FUNCTION sequel.whole(of regclass) RETURNS TABLE (kind "char", body text, count bigint) LANGUAGE plpgsql AS $$
DECLARE
    layout jsonb := sequel.layout(of);
    owner text := (SELECT sequel.role_of(relowner) FROM pg_class WHERE oid = of);
    is_forced boolean;
BEGIN
    IF pg_relation_size(of) > 4::bigint * $MAX_CHANGES THEN
        RAISE program_limit_exceeded USING MESSAGE = format('all rows of %s would have to be sent, and exceed %s MiB', of, $MAX_CHANGES >> 20),
            HINT = 'Change its definition first, and then its rows in several transactions.';
    END IF;
    RETURN QUERY VALUES ('t'::"char", layout::text, 0::bigint), ('e', NULL, (
        EXISTS (SELECT FROM pg_locks WHERE pid = pg_backend_pid() AND relation = of AND mode = 'AccessExclusiveLock')
        AND has_table_privilege(of, 'TRUNCATE') AND NOT EXISTS (SELECT FROM pg_constraint WHERE confrelid = of))::int);
    PERFORM set_config('role', owner, true);
    is_forced := row_security_active(of);
    IF is_forced THEN PERFORM sequel.unnoticed(format('ALTER TABLE ONLY %s NO FORCE ROW LEVEL SECURITY', of)); END IF;
    RETURN QUERY EXECUTE format('SELECT ''r''::"char", ROW(%s)::text, 1::bigint FROM ONLY %s', (
        SELECT string_agg(CASE WHEN (own -> 'is_virtual')::boolean THEN 'NULL::int' ELSE own ->> 'name' END, ', ' ORDER BY n)
        FROM jsonb_array_elements(layout -> 'columns') WITH ORDINALITY columns (own, n)), of);
    IF is_forced THEN PERFORM sequel.unnoticed(format('ALTER TABLE ONLY %s FORCE ROW LEVEL SECURITY', of)); END IF;
    PERFORM set_config('role', 'none', true);
END $$;

-- Executes a command that no event trigger records.
CREATE OR REPLACE FUNCTION sequel.unnoticed(command text) RETURNS void LANGUAGE plpgsql SET session_replication_role = replica AS $$
BEGIN
    EXECUTE command;
    PERFORM sequel.account();
END $$;

-- Takes the rows that were captured so far, and the positions of sequences. What a later change has undone cancels out. The old and the new
-- version of a row follow each other, unless a comma in a value hides the key. Mere insertions keep their order, which the commands of their
-- triggers reveal.
CREATE OR REPLACE FUNCTION sequel.take_rows() RETURNS TABLE (kind "char", body text, count bigint) LANGUAGE plpgsql AS $$
DECLARE
    own xid8 := pg_current_xact_id();
    changed record;
    layout text;
    key jsonb;
    has_drawn boolean;
    unknown text;
BEGIN
    SELECT bool_or(c.relkind = 'S'), min(c.oid::regclass::text) FILTER (WHERE c.relkind = 'r' AND c.oid >= 16384 AND l.mode = 'RowExclusiveLock'
            AND NOT sequel.is_captured(c.oid) AND NOT (c.relnamespace = 'sequel'::regnamespace
                AND c.relname IN ('changed_rows', 'journal', 'layouts', 'sequences')))
        INTO has_drawn, unknown FROM pg_lock_status() l JOIN pg_class c ON c.oid = l.relation
        WHERE l.pid = pg_backend_pid() AND l.mode <> 'AccessShareLock' AND c.relpersistence <> 't';
    IF unknown IS NOT NULL THEN
        RAISE insufficient_privilege USING MESSAGE = format('sequeld cannot replicate writes to %s', unknown),
            HINT = 'The table has to be created through sequeld, and the role of sequeld has to be a member of its owner.';
    END IF;
    FOR changed IN SELECT relation, bool_or(old IS NULL AND new IS NULL) AS is_truncated, bool_or(old IS NOT NULL) AS has_old
            FROM sequel.changed_rows WHERE turn = own GROUP BY 1 LOOP
        IF changed.is_truncated OR NOT EXISTS (SELECT FROM pg_class WHERE oid = changed.relation AND relpersistence <> 't') THEN
            DELETE FROM sequel.changed_rows WHERE turn = own AND relation = changed.relation;
            RETURN QUERY SELECT pieces.* FROM pg_class c, sequel.whole(c.oid) pieces WHERE c.oid = changed.relation AND c.relpersistence <> 't';
            CONTINUE;
        END IF;
        layout := sequel.layout(changed.relation);
        IF NOT changed.has_old THEN
            RETURN QUERY SELECT 't'::"char", layout, 0::bigint UNION ALL (SELECT 'r', new, 1::bigint FROM sequel.changed_rows
                WHERE turn = own AND relation = changed.relation ORDER BY cmin::text::bigint);
            DELETE FROM sequel.changed_rows WHERE turn = own AND relation = changed.relation;
            CONTINUE;
        END IF;
        key := layout::jsonb -> 'key';
        RETURN QUERY WITH taken AS (DELETE FROM sequel.changed_rows WHERE turn = own AND relation = changed.relation RETURNING old, new)
            SELECT 't'::"char", layout, 0::bigint UNION ALL (
            SELECT 'r', side.text, sum(side.n) FROM taken, LATERAL (VALUES (old, -1), (new, 1)) side (text, n)
            WHERE side.text IS NOT NULL GROUP BY 2 HAVING sum(side.n) <> 0
            ORDER BY concat(split_part(side.text, ',', (key -> 0 -> 0)::int + 1), ',', split_part(side.text, ',', (key -> 1 -> 0)::int + 1), ',',
                split_part(side.text, ',', (key -> 2 -> 0)::int + 1)) COLLATE "C", 3);
    END LOOP;
    IF has_drawn THEN RETURN QUERY SELECT 'q'::"char", sequel.drawn(false), 0::bigint; END IF;
END $$;

-- The number of the last piece in the journal, and three ways to append pieces.
CREATE OR REPLACE FUNCTION sequel.journal_end() RETURNS bigint LANGUAGE plpgsql AS $$
BEGIN
    RETURN (SELECT coalesce(max(n), 0) FROM sequel.journal WHERE turn = pg_current_xact_id());
END $$;
CREATE OR REPLACE FUNCTION sequel.note(kind "char", body text, count bigint) RETURNS void LANGUAGE plpgsql AS $$
BEGIN
    INSERT INTO sequel.journal VALUES (pg_current_xact_id(), sequel.journal_end() + 1, kind, body, count);
END $$;
CREATE OR REPLACE FUNCTION sequel.note_rows() RETURNS void LANGUAGE plpgsql $PINNED SET role = 'none' SET enable_seqscan = off SET jit = off AS $$
DECLARE
    last bigint := sequel.journal_end();
BEGIN
    INSERT INTO sequel.journal SELECT pg_current_xact_id(), last + n, kind, body, count FROM sequel.take_rows() WITH ORDINALITY p (kind, body, count, n);
END $$;
CREATE OR REPLACE FUNCTION sequel.note_whole(of regclass) RETURNS void LANGUAGE plpgsql AS $$
DECLARE
    last bigint := sequel.journal_end();
BEGIN
    DELETE FROM sequel.changed_rows WHERE turn = pg_current_xact_id() AND relation = of;
    INSERT INTO sequel.journal SELECT pg_current_xact_id(), last + n, kind, body, count FROM sequel.whole(of) WITH ORDINALITY p (kind, body, count, n);
END $$;

-- All pieces. Bytes are not converted to the client's encoding.
CREATE OR REPLACE FUNCTION sequel.collect() RETURNS TABLE (kind "char", body bytea, count bigint, hash bigint) LANGUAGE plpgsql
    $PINNED SET role = 'none' SET enable_seqscan = off SET jit = off SET plan_cache_mode = force_generic_plan AS $$
BEGIN
    PERFORM sequel.check_accounted(true);
    RETURN QUERY WITH taken AS (DELETE FROM sequel.journal j WHERE turn = pg_current_xact_id() RETURNING j.*)
        SELECT t.kind, convert_to(t.body, 'UTF8'), t.count, hashtextextended(t.body, 0) FROM taken t ORDER BY n;
    RETURN QUERY SELECT t.kind, convert_to(t.body, 'UTF8'), t.count, hashtextextended(t.body, 0) FROM sequel.take_rows() t;
    kind := 'n';
    count := extract(epoch FROM now()) * 1000000;
    hash := pg_my_temp_schema()::bigint;
    RETURN NEXT;
END $$;

CREATE OR REPLACE FUNCTION sequel.execute(commands text) RETURNS void LANGUAGE plpgsql AS $$
BEGIN
    EXECUTE commands;
END $$;

-- Stops a server on which changes do not have the expected effect.
CREATE OR REPLACE FUNCTION sequel.differs(how text) RETURNS text LANGUAGE plpgsql AS $$
BEGIN
    RAISE EXCEPTION USING MESSAGE = how;
END $$;
