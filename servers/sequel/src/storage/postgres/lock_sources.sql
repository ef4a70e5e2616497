-- The code that a call of a function, a read of a relation or a write to it may execute, as `Source` of sql/locks/mod.rs.
SELECT coalesce(json_agg(json_build_object('usage', usage, 'name', name, 'text', text)), '[]') FROM (
    SELECT 'call', p.proname, p.pronamespace, concat_ws('; ', (SELECT string_agg('SET ' || replace(setting, '=', '=''') || '''', '; ')
                FROM unnest(p.proconfig) setting WHERE setting LIKE 'lock_timeout=%'),
            CASE WHEN l.lanname NOT IN ('sql', 'plpgsql') THEN '; EXECUTE' END, coalesce(pg_get_function_sqlbody(p.oid), p.prosrc))
        FROM pg_proc p JOIN pg_language l ON l.oid = p.prolang WHERE p.oid >= 16384 AND l.lanname NOT IN ('c', 'internal')
    UNION ALL SELECT usage, c.relname, c.relnamespace, text FROM pg_class c JOIN (
        SELECT CASE ev_type WHEN '1' THEN 'read' ELSE 'write' END, ev_class, pg_get_ruledef(oid) FROM pg_rewrite WHERE oid >= 16384
        UNION ALL SELECT 'read', polrelid, concat_ws(' ', pg_get_expr(polqual, polrelid), pg_get_expr(polwithcheck, polrelid)) FROM pg_policy
        UNION ALL SELECT 'write', tgrelid, tgfoid::regproc || '()' FROM pg_trigger WHERE NOT tgisinternal
        UNION ALL SELECT 'write', adrelid, pg_get_expr(adbin, adrelid) FROM pg_attrdef
        -- A write continues in partitions, in the tables of cascading keys, and in those of a view.
        UNION ALL SELECT 'write', inhparent, 'DELETE FROM ' || inhrelid::regclass FROM pg_inherits
        UNION ALL SELECT 'write', confrelid, 'DELETE FROM ' || conrelid::regclass FROM pg_constraint
            WHERE confdeltype IN ('c', 'n', 'd') OR confupdtype IN ('c', 'n', 'd')
        UNION ALL SELECT DISTINCT 'write', r.ev_class, 'DELETE FROM ' || d.refobjid::regclass FROM pg_rewrite r
            JOIN pg_depend d ON d.classid = 'pg_rewrite'::regclass AND d.objid = r.oid AND d.refclassid = 'pg_class'::regclass
            WHERE r.oid >= 16384
    ) parts (usage, relation, text) ON c.oid = relation
) sources (usage, name, schema, text) WHERE schema IS DISTINCT FROM to_regnamespace('sequel')
