-- The triggers that note which rows a write changes, and what the other servers have to know of their tables.
-- $PINNED stands for the settings under which a row has the same text on all servers (changes/mod.rs).

-- The rows of these two tables never outlast their transaction. Dead ones remain for a while, so all access is by index.
-- An entry without rows stands for a TRUNCATE.
CREATE UNLOGGED TABLE IF NOT EXISTS sequel.changed_rows (turn xid8 NOT NULL, relation oid NOT NULL, old text, new text);
CREATE INDEX IF NOT EXISTS changed_rows_turn ON sequel.changed_rows (turn, relation);
-- What sequel.collect() returns of the time up to the last change of definitions.
CREATE UNLOGGED TABLE IF NOT EXISTS sequel.journal (turn xid8 NOT NULL, n bigint NOT NULL, kind "char", body text, count bigint);
CREATE INDEX IF NOT EXISTS journal_turn ON sequel.journal (turn, n);
-- A cache of sequel.layout().
CREATE UNLOGGED TABLE IF NOT EXISTS sequel.layouts (relation oid PRIMARY KEY, layout text NOT NULL);

CREATE OR REPLACE FUNCTION sequel.capture() RETURNS trigger LANGUAGE plpgsql SECURITY DEFINER $PINNED AS $$
BEGIN
    -- A cast could be a function of the table's owner.
    INSERT INTO sequel.changed_rows VALUES (pg_current_xact_id(), TG_RELID, textin(record_out(OLD)), textin(record_out(NEW)));
    RETURN NULL;
END $$;

CREATE OR REPLACE FUNCTION sequel.is_captured(relation oid) RETURNS boolean LANGUAGE plpgsql STABLE AS $$
BEGIN
    RETURN (SELECT pg_catalog.count(*) = 2 FROM pg_catalog.pg_trigger
        WHERE tgrelid = relation AND tgname IN ('sequel_rows', 'sequel_truncate') AND tgenabled = 'A');
END $$;

-- Gives tables their triggers, and returns for how many it has. Event triggers must not record that.
CREATE OR REPLACE FUNCTION sequel.attach(most int) RETURNS int LANGUAGE plpgsql
    SET search_path = pg_catalog, pg_temp SET role = 'none' SET session_replication_role = replica AS $$
DECLARE
    own record;
    attached int := 0;
BEGIN
    DELETE FROM sequel.layouts;
    FOR own IN SELECT c.oid::regclass::text AS name, c.relowner FROM pg_class c
            WHERE c.relkind = 'r' AND c.relpersistence <> 't' AND c.oid >= 16384
                AND c.relnamespace NOT IN ('sequel'::regnamespace, 'information_schema'::regnamespace)
                AND c.oid NOT IN (SELECT tgrelid FROM pg_trigger WHERE tgname IN ('sequel_rows', 'sequel_truncate') AND tgenabled = 'A'
                    GROUP BY tgrelid HAVING count(*) = 2)
                AND pg_has_role(session_user, c.relowner, 'MEMBER') AND has_table_privilege(c.relowner, c.oid, 'TRIGGER')
                AND (has_schema_privilege(c.relnamespace, 'USAGE') OR has_schema_privilege(c.relowner, c.relnamespace, 'USAGE'))
            LIMIT most LOOP
        PERFORM set_config('role', sequel.role_of(own.relowner), true);
        EXECUTE format($sql$
            CREATE OR REPLACE TRIGGER sequel_rows AFTER INSERT OR UPDATE OR DELETE ON %1$s FOR EACH ROW
                WHEN (current_setting('sequel.captures', true) = 'on') EXECUTE FUNCTION sequel.capture();
            CREATE OR REPLACE TRIGGER sequel_truncate AFTER TRUNCATE ON %1$s
                WHEN (current_setting('sequel.captures', true) = 'on') EXECUTE FUNCTION sequel.capture();
            ALTER TABLE ONLY %1$s ENABLE ALWAYS TRIGGER sequel_rows, ENABLE ALWAYS TRIGGER sequel_truncate$sql$, own.name);
        PERFORM set_config('role', 'none', true);
        attached := attached + 1;
    END LOOP;
    RETURN attached;
END $$;

-- The role in which sequeld has the rights of this owner.
CREATE OR REPLACE FUNCTION sequel.role_of(owner oid) RETURNS text LANGUAGE sql STABLE AS $$
    SELECT CASE WHEN pg_catalog.pg_has_role(session_user, owner, 'USAGE') THEN 'none' ELSE pg_catalog.pg_get_userbyid(owner)::text END
$$;

-- The column of a primary key, a unique index or any other index, by which the other servers find a row.
CREATE OR REPLACE FUNCTION sequel.key_of(relation oid) RETURNS TABLE (is_unique boolean, attnums int2[], operators text[]) LANGUAGE sql STABLE AS $$
    SELECT i.indisunique AND bool_and(a.attnotnull), array_agg(a.attnum ORDER BY k.n),
        array_agg(format('OPERATOR(%s.%s)', o.oprnamespace::regnamespace, o.oprname) ORDER BY k.n)
    FROM pg_index i CROSS JOIN unnest(i.indkey[0:i.indnkeyatts - 1], i.indclass::oid[]) WITH ORDINALITY k (attnum, class, n)
        JOIN pg_attribute a ON a.attrelid = i.indrelid AND a.attnum = k.attnum AND a.attgenerated <> 'v'
        JOIN pg_type t ON t.oid = a.atttypid
        JOIN pg_opclass c ON c.oid = k.class AND c.opcmethod = (SELECT oid FROM pg_am WHERE amname = 'btree')
        JOIN pg_amop m ON (m.amopfamily, m.amoplefttype, m.amoprighttype, m.amopstrategy) = (c.opcfamily, c.opcintype, c.opcintype, 3)
        JOIN pg_operator o ON o.oid = m.amopopr
    -- PostgreSQL finds no operator for a domain over an enum.
    WHERE i.indrelid = relation AND i.indisvalid AND i.indpred IS NULL AND NOT (t.typtype = 'd' AND c.opcintype = 'anyenum'::regtype)
    GROUP BY i.indexrelid, i.indisunique, i.indisprimary, i.indnkeyatts HAVING count(*) = i.indnkeyatts
    ORDER BY 1 DESC, i.indisprimary DESC, i.indisunique DESC, i.indexrelid LIMIT 1
$$;

-- What would act or refuse when the other servers change rows, with the statements that suspend and resume it.
CREATE OR REPLACE FUNCTION sequel.obstacles(relation regclass) RETURNS TABLE (suspend text, resume text) LANGUAGE sql STABLE AS $$
    SELECT format('ALTER TABLE ONLY %s DISABLE %s %I', relation, kind, name),
        format('ALTER TABLE ONLY %s ENABLE %s %s %I', relation, CASE mode WHEN 'A' THEN 'ALWAYS' ELSE 'REPLICA' END, kind, name)
    FROM (SELECT 'TRIGGER', tgname, tgenabled FROM pg_trigger WHERE tgrelid = relation AND tgname NOT IN ('sequel_rows', 'sequel_truncate')
        UNION ALL SELECT 'RULE', rulename, ev_enabled FROM pg_rewrite WHERE ev_class = relation) actors (kind, name, mode)
    WHERE mode IN ('A', 'R')
    UNION ALL
    SELECT format('ALTER TABLE ONLY %s NO FORCE ROW LEVEL SECURITY', relation), format('ALTER TABLE ONLY %s FORCE ROW LEVEL SECURITY', relation)
    FROM pg_class WHERE oid = relation AND relforcerowsecurity AND (row_security_active(oid) OR sequel.role_of(relowner) <> 'none')
    UNION ALL
    -- No command lets a materialized view be written to, or suspends a check that depends on the clock or the session.
    SELECT format('UPDATE pg_class SET relkind = ''r'', relhasrules = false, relchecks = 0 WHERE oid = %L::regclass', relation),
        format('UPDATE pg_class SET relkind = %L, relhasrules = %L, relchecks = %s WHERE oid = %L::regclass', relkind, relhasrules, relchecks, relation)
    FROM pg_class WHERE oid = relation AND has_table_privilege('pg_class', 'UPDATE') AND (relkind = 'm' OR EXISTS (
        SELECT FROM pg_constraint WHERE conrelid = relation AND contype = 'c' AND (NOT convalidated OR conbin ~ 'SQLVALUEFUNCTION' OR EXISTS (
            SELECT FROM regexp_matches(conbin, 'funcid (\d+)', 'g') call JOIN pg_proc p ON p.oid = call[1]::oid WHERE p.provolatile <> 'i'))))
    UNION ALL
    -- The owner of a table that is only appended to may have given up privileges.
    SELECT format('GRANT %s ON %s TO %s', privilege, relation, relowner::regrole), format('REVOKE %s ON %s FROM %s', privilege, relation, relowner::regrole)
    FROM pg_class, unnest('{SELECT,INSERT,UPDATE,DELETE}'::text[]) privilege WHERE oid = relation AND NOT has_table_privilege(
        CASE sequel.role_of(relowner) WHEN 'none' THEN session_user ELSE pg_get_userbyid(relowner) END, oid, privilege)
$$;

-- The further obstacles when they write all rows of a table again, some of which may be older than a constraint.
CREATE OR REPLACE FUNCTION sequel.unvalidated(relation regclass) RETURNS TABLE (suspend text, resume text) LANGUAGE sql STABLE AS $$
    SELECT format('ALTER TABLE %s DROP CONSTRAINT %I', relation, conname),
        format('ALTER TABLE %1$s ADD CONSTRAINT %2$I %3$s; COMMENT ON CONSTRAINT %2$I ON %1$s IS %4$L',
            relation, conname, pg_get_constraintdef(oid), obj_description(oid, 'pg_constraint'))
    FROM pg_constraint WHERE conrelid = relation AND contype = 'c' AND NOT convalidated AND NOT has_table_privilege('pg_class', 'UPDATE')
        AND NOT EXISTS (SELECT FROM pg_inherits WHERE relation IN (inhrelid, inhparent))
$$;

-- The search path for the functions that an index, a constraint or a generated column of a table calls; null if there are none. The path would
-- change the text of a column such as regclass.
CREATE OR REPLACE FUNCTION sequel.path_of(relation regclass) RETURNS text LANGUAGE sql STABLE AS $$
    WITH called AS (
        SELECT p.pronamespace FROM pg_depend d JOIN pg_proc p ON d.refclassid = 'pg_proc'::regclass AND p.oid = d.refobjid
            JOIN pg_language l ON l.oid = p.prolang AND l.lanname NOT IN ('c', 'internal')
        WHERE (d.classid, d.objid) IN (
            SELECT 'pg_class'::regclass::oid, indexrelid FROM pg_index WHERE indrelid = relation
            UNION ALL SELECT 'pg_class'::regclass, relid FROM pg_partition_ancestors(relation)
            UNION ALL SELECT 'pg_constraint'::regclass, oid FROM pg_constraint WHERE conrelid = relation
                OR contypid <> 0 AND EXISTS (SELECT FROM pg_attribute WHERE attrelid = relation AND atttypid >= 16384)
            UNION ALL SELECT 'pg_attrdef'::regclass, e.oid FROM pg_attrdef e JOIN pg_attribute a ON (a.attrelid, a.attnum) = (e.adrelid, e.adnum)
                WHERE e.adrelid = relation AND a.attgenerated <> '')
    )
    SELECT array_to_string(ARRAY['pg_catalog'] || ARRAY(SELECT quote_ident(nspname) FROM pg_namespace n
        WHERE nspname !~ '^pg_' AND nspname NOT IN ('information_schema', 'sequel')
        ORDER BY oid <> (SELECT relnamespace FROM pg_class WHERE oid = relation), oid NOT IN (TABLE called), nspname <> 'public',
            oid NOT IN (SELECT extnamespace FROM pg_extension), oid LIMIT 100), ', ')
    WHERE EXISTS (TABLE called) AND NOT EXISTS (SELECT FROM pg_attribute WHERE attrelid = relation AND format_type(atttypid, NULL) ~ '^reg(class|type|proc|oper|config|dict|coll)')
$$;

-- A table as `Layout` of changes/table.rs. A column is guarded if an UPDATE of it could fail although the result is valid.
CREATE OR REPLACE FUNCTION sequel.layout(of regclass) RETURNS text LANGUAGE plpgsql AS $$
DECLARE
    known text := (SELECT layout FROM sequel.layouts WHERE relation = of);
BEGIN
    IF known IS NOT NULL THEN RETURN known; END IF;
    WITH columns AS (
        SELECT a.*, row_number() OVER (ORDER BY attnum) - 1 AS place FROM pg_attribute a WHERE attrelid = of AND attnum > 0 AND NOT attisdropped
    )
    SELECT json_build_object('table', format('%I.%I', CASE c.relpersistence WHEN 't' THEN 'pg_temp' ELSE n.nspname END, c.relname),
            'role', sequel.role_of(c.relowner), 'path', sequel.path_of(of), 'is_unique', coalesce(k.is_unique, false),
            'key', ARRAY(SELECT json_build_array(place, operator) FROM unnest(k.attnums, k.operators) WITH ORDINALITY u (attnum, operator, n)
                JOIN columns USING (attnum) ORDER BY u.n),
            'columns', ARRAY(SELECT json_build_object('name', quote_ident(attname), 'type', format_type(atttypid, atttypmod),
                    'is_generated', attgenerated <> '', 'is_virtual', attgenerated = 'v', 'is_guarded', attidentity = 'a' OR EXISTS (
                    SELECT FROM pg_index i WHERE i.indrelid = of AND (i.indisunique OR i.indisexclusion)
                        AND (attnum = ANY (i.indkey[0:i.indnkeyatts - 1]) OR i.indexprs IS NOT NULL AND i.indexprs ~ ':varattno 0 '
                            OR (i.indpred IS NOT NULL OR i.indexprs IS NOT NULL) AND EXISTS (SELECT FROM pg_depend
                                WHERE classid = 'pg_class'::regclass AND objid = i.indexrelid AND refobjid = of AND refobjsubid = attnum))))
                FROM columns ORDER BY place),
            'obstacles', ARRAY(SELECT json_build_array(suspend, resume) FROM sequel.obstacles(of)),
            'unvalidated', ARRAY(SELECT json_build_array(suspend, resume) FROM sequel.unvalidated(of)))
    INTO known FROM pg_class c JOIN pg_namespace n ON n.oid = c.relnamespace LEFT JOIN sequel.key_of(of) k ON true WHERE c.oid = of;
    INSERT INTO sequel.layouts VALUES (of, known);
    RETURN known;
END $$;
