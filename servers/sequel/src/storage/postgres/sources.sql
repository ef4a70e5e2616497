-- All code that a statement can run, as `Source` of sql/reach.rs, the names of types, and the channels that the code names. Where one
-- definition leads to another without code, the text is a statement that would do the same.
WITH own AS (
    SELECT oid FROM pg_namespace WHERE nspname !~ '^pg_' AND nspname NOT IN ('information_schema', 'sequel')
), relations AS (
    SELECT oid, relname, relkind FROM pg_class WHERE relnamespace IN (TABLE own) AND relkind IN ('r', 'p', 'v', 'm', 'f')
), functions AS (
    SELECT p.oid, p.proname, p.prosrc, p.proconfig, l.lanname, format('%I()', p.proname) AS call
        FROM pg_proc p JOIN pg_language l ON l.oid = p.prolang WHERE p.pronamespace IN (TABLE own) AND l.lanname NOT IN ('c', 'internal')
), of_relations (relation, runs_on, text) AS (
    SELECT r.ev_class, CASE WHEN r.ev_type = '1' AND c.relkind = 'v' THEN 'mention' ELSE 'write' END, pg_get_ruledef(r.oid)
        FROM pg_rewrite r JOIN relations c ON c.oid = r.ev_class
    UNION ALL SELECT polrelid, 'mention', concat_ws(' ', pg_get_expr(polqual, polrelid), pg_get_expr(polwithcheck, polrelid)) FROM pg_policy
    UNION ALL SELECT tgrelid, 'write', pg_get_triggerdef(oid) FROM pg_trigger
        WHERE NOT tgisinternal AND tgname NOT IN ('sequel_rows', 'sequel_truncate')
    -- The commit of another database can fail, which has to concern only one client.
    UNION ALL SELECT ftrelid, 'write', 'EXECUTE' FROM pg_foreign_table
    UNION ALL SELECT adrelid, 'write', pg_get_expr(adbin, adrelid) FROM pg_attrdef
    UNION ALL SELECT conrelid, 'write', pg_get_constraintdef(oid) FROM pg_constraint WHERE contype = 'c' AND conrelid <> 0
    UNION ALL SELECT attrelid, 'write', atttypid::regtype::text FROM pg_attribute WHERE atttypid >= 16384
    UNION ALL SELECT confrelid, 'write', 'DELETE FROM ' || conrelid::regclass FROM pg_constraint
        WHERE confdeltype IN ('c', 'n', 'd') OR confupdtype IN ('c', 'n', 'd')
    UNION ALL SELECT inhparent, 'write', 'DELETE FROM ' || inhrelid::regclass FROM pg_inherits
    UNION ALL SELECT DISTINCT r.ev_class, 'write', 'DELETE FROM ' || d.refobjid::regclass FROM pg_rewrite r
        JOIN pg_depend d ON d.classid = 'pg_rewrite'::regclass AND d.objid = r.oid AND d.refclassid = 'pg_class'::regclass WHERE r.oid >= 16384
), sources (name, runs_on, text) AS (
    SELECT proname, 'call', concat_ws('; ', pg_get_function_arguments(oid), 'RETURNS ' || pg_get_function_result(oid),
                CASE WHEN lanname NOT IN ('sql', 'plpgsql') THEN 'EXECUTE' END,
                CASE WHEN proconfig::text LIKE '%client\_min\_messages=%' THEN 'SET LOCAL client_min_messages' END,
                'SET LOCAL lock_timeout = ' || quote_literal(substring(proconfig::text FROM '\mlock_timeout=(\w+)')),
                coalesce(pg_get_function_sqlbody(oid), prosrc))
        FROM functions
    UNION ALL SELECT relname, runs_on, text FROM of_relations JOIN relations ON oid = relation
    UNION ALL SELECT t.typname, 'mention', concat_ws(' ', t.typbasetype::regtype, t.typdefault, pg_get_constraintdef(k.oid))
        FROM pg_type t LEFT JOIN pg_constraint k ON k.contypid = t.oid WHERE t.typtype = 'd' AND t.typnamespace IN (TABLE own)
    UNION ALL SELECT p.proname, 'call', f.call
        FROM pg_aggregate a JOIN pg_proc p ON p.oid = a.aggfnoid JOIN functions f ON f.oid IN (a.aggtransfn, a.aggfinalfn) WHERE p.oid >= 16384
    UNION ALL SELECT '', 'any', call FROM functions WHERE oid IN (SELECT oprcode::oid FROM pg_operator UNION ALL SELECT castfunc FROM pg_cast)
)
SELECT json_build_array(ARRAY(SELECT to_json(s) FROM sources s WHERE text IS NOT NULL),
    (SELECT coalesce(json_object_agg(oid, format_type(oid, NULL)), '{}') FROM pg_type WHERE oid >= 16384),
    ARRAY(SELECT DISTINCT coalesce(lower(m[1]), m[2], m[3]) FROM sources,
        regexp_matches(text, $r$\mnotify\s+(?:(\w+)|"([^"]+)")|\mpg_notify\s*\(\s*'([^']+)'$r$, 'gi') m))
