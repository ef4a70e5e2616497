-- The definitions that checks of writes need, as `Definitions` of sql/catalog.rs. The search path is pg_catalog, so PostgreSQL writes its own
-- functions without a schema, and all others with one.
WITH own AS (
    SELECT oid FROM pg_namespace WHERE nspname !~ '^pg_' AND nspname NOT IN ('information_schema', 'sequel')
)
SELECT json_build_object('tables', ARRAY(
    SELECT json_build_object(
        'name', c.relname,
        -- The children of a table may repeat its keys, unless they are partitions.
        'keys', ARRAY(
            SELECT to_json(ARRAY(SELECT attname FROM pg_attribute
                    WHERE attrelid = c.oid AND attnum = ANY (i.indkey[0:i.indnkeyatts - 1]) ORDER BY 1))
                FROM pg_index i
                WHERE i.indrelid = c.oid AND i.indisunique AND i.indisvalid AND i.indpred IS NULL AND i.indexprs IS NULL
                    AND (c.relkind = 'p' OR NOT c.relhassubclass)),
        'nullable', ARRAY(SELECT attname FROM pg_attribute WHERE attrelid = c.oid AND attnum > 0 AND NOT attnotnull),
        -- An index depends on the columns of its expressions and of its WHERE.
        'unique', ARRAY(
            SELECT DISTINCT a.attname FROM pg_index i JOIN pg_attribute a ON a.attrelid = c.oid AND a.attnum > 0
                WHERE i.indrelid = c.oid AND (i.indisunique OR i.indisexclusion) AND i.indimmediate
                    AND (a.attnum = ANY (i.indkey[0:i.indnkeyatts - 1]) OR (i.indpred IS NOT NULL OR i.indexprs IS NOT NULL) AND EXISTS (
                        SELECT FROM pg_depend WHERE classid = 'pg_class'::regclass AND objid = i.indexrelid
                            AND refobjid = c.oid AND refobjsubid = a.attnum))),
        'floats', ARRAY(SELECT attname FROM pg_attribute WHERE attrelid = c.oid AND atttypid IN ('float4'::regtype, 'float8'::regtype)),
        -- A view has no keys here, and may pass its rows on to a table that numbers them.
        'defaults', ARRAY(
            SELECT json_build_object('column', '', 'expression', json_build_object('text', 'nextval()', 'has_own_path', true))
                WHERE c.relkind = 'v'
            UNION ALL
            SELECT json_build_object('column', a.attname, 'expression',
                    json_build_object('text', coalesce(pg_get_expr(d.adbin, d.adrelid), pg_get_expr(y.typdefaultbin, 0), 'nextval()'),
                        'has_own_path', true))
                FROM pg_attribute a JOIN pg_type y ON y.oid = a.atttypid
                    LEFT JOIN pg_attrdef d ON d.adrelid = a.attrelid AND d.adnum = a.attnum
                WHERE a.attrelid = c.oid AND NOT a.attisdropped AND a.attgenerated = ''
                    AND (a.attidentity <> '' OR a.atthasdef OR y.typdefaultbin IS NOT NULL)),
        -- The bits of tgtype: 1 for each row, 2 before, 4 on insert, 8 on delete, 16 on update. Partitions may have triggers of their own.
        'triggers', ARRAY(
            SELECT json_build_object('name', t.tgname, 'function', p.proname, 'for_each_row', t.tgtype & 1 = 1,
                    'is_before', t.tgtype & 2 = 2, 'on', ARRAY(
                    SELECT verb FROM (VALUES (4, 'insert'), (8, 'delete'), (16, 'update')) v (bit, verb) WHERE t.tgtype & v.bit <> 0))
                FROM pg_trigger t JOIN pg_proc p ON p.oid = t.tgfoid
                WHERE NOT t.tgisinternal AND t.tgenabled <> 'D' AND t.tgrelid = ANY (ARRAY(
                    WITH RECURSIVE family (oid) AS (
                        SELECT c.oid UNION SELECT inhrelid FROM pg_inherits JOIN family ON inhparent = family.oid WHERE c.relhassubclass)
                    TABLE family))),
        -- A foreign key has triggers on the table that it refers to, by which an index finds it.
        'cascades', ARRAY(
            SELECT DISTINCT child.relname FROM pg_trigger t JOIN pg_constraint k ON k.oid = t.tgconstraint
                    JOIN pg_class child ON child.oid = k.conrelid
                WHERE t.tgrelid = c.oid AND k.confrelid = c.oid AND k.confdeltype IN ('c', 'n', 'd')))
        FROM pg_class c WHERE c.relkind IN ('r', 'p', 'v', 'm') AND c.relnamespace IN (TABLE own)
), 'functions', ARRAY(
    SELECT json_build_object('name', p.proname, 'is_stable', p.provolatile <> 'v', 'body', json_build_object(
            'text', CASE l.lanname WHEN 'c' THEN p.prosrc || '()' ELSE coalesce(pg_get_function_sqlbody(p.oid), p.prosrc) END,
            'has_own_path', p.prosqlbody IS NOT NULL OR EXISTS (
                SELECT FROM unnest(p.proconfig) setting WHERE setting LIKE 'search_path=%' AND setting !~ '\msequel\M.*pg_catalog')))
        FROM pg_proc p JOIN pg_language l ON l.oid = p.prolang
        WHERE (l.lanname IN ('sql', 'plpgsql') OR p.prosrc = 'moddatetime') AND p.pronamespace IN (TABLE own)
), 'types', (
    SELECT coalesce(json_object_agg(oid, format_type(oid, NULL)), '{}') FROM pg_type WHERE oid >= 16384
), 'foreign', ARRAY(
    SELECT json_build_object('schema', n.nspname, 'name', c.relname,
            'has_namesake', EXISTS (SELECT FROM pg_class other WHERE other.relname = c.relname AND other.oid <> c.oid),
            'is_reachable', EXISTS (SELECT FROM pg_inherits WHERE inhrelid = c.oid)
                OR EXISTS (SELECT FROM pg_depend WHERE classid = 'pg_rewrite'::regclass AND refclassid = 'pg_class'::regclass AND refobjid = c.oid)
                OR EXISTS (SELECT FROM pg_proc p JOIN pg_language l ON l.oid = p.prolang, lower(coalesce(pg_get_function_sqlbody(p.oid), p.prosrc)) body
                    WHERE p.pronamespace IN (TABLE own) AND l.lanname NOT IN ('c', 'internal')
                        AND (l.lanname NOT IN ('sql', 'plpgsql') OR strpos(body, 'execute') > 0 OR strpos(body, lower(c.relname)) > 0)))
        FROM pg_foreign_table JOIN pg_class c ON c.oid = ftrelid JOIN pg_namespace n ON n.oid = c.relnamespace
), 'expressions', ARRAY(
    SELECT json_build_object('text', source, 'has_own_path', true) FROM (
        SELECT concat_ws(' ', pg_get_expr(polqual, polrelid), pg_get_expr(polwithcheck, polrelid)) FROM pg_policy
        UNION ALL SELECT pg_get_constraintdef(oid) FROM pg_constraint WHERE contype = 'c' AND connamespace IN (TABLE own)
        UNION ALL SELECT pg_get_triggerdef(oid) FROM pg_trigger WHERE tgqual IS NOT NULL
        UNION ALL SELECT pg_get_viewdef(oid) FROM pg_class WHERE relkind = 'v' AND oid >= 16384 AND relnamespace IN (TABLE own)
    ) sources (source) WHERE source LIKE '%current_setting%'
), 'presets', ARRAY(
    SELECT DISTINCT lower(split_part(setting, '=', 1)) FROM pg_db_role_setting, unnest(setconfig) setting
        WHERE setdatabase IN (0, (SELECT oid FROM pg_database WHERE datname = current_database()))
            AND setrole IN (0, (SELECT oid FROM pg_roles WHERE rolname = session_user))
), 'reserved_prefixes', ARRAY(
    SELECT extname::text FROM pg_extension UNION SELECT split_part(name, '.', 1) FROM pg_settings WHERE name LIKE '%.%'
))
