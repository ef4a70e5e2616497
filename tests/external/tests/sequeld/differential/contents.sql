-- Everything that writes can change, one line each. Rows are named by their table.
SELECT c.relname || ' ' || unnest(xpath('//line/text()', query_to_xml(
        format(CASE c.relkind WHEN 'S' THEN 'SELECT (last_value, is_called)::text AS line FROM %s' ELSE 'SELECT t::text AS line FROM %s t' END,
            c.oid::regclass), true, false, '')))::text
    FROM pg_class c WHERE c.relnamespace = 'public'::regnamespace AND c.relkind IN ('r', 'S', 'v')
UNION ALL SELECT concat_ws(' ', 'column', c.relname, c.relowner::regrole, rank() OVER (PARTITION BY c.oid ORDER BY attnum), attname,
        format_type(atttypid, atttypmod), attnotnull)
    FROM pg_class c JOIN pg_attribute ON attrelid = c.oid WHERE c.relnamespace = 'public'::regnamespace AND attnum > 0 AND NOT attisdropped
UNION ALL SELECT concat_ws(' ', 'constraint', conrelid::regclass, conname, pg_get_constraintdef(oid))
    FROM pg_constraint WHERE connamespace = 'public'::regnamespace
UNION ALL SELECT concat_ws(' ', 'trigger', tgname, tgenabled) FROM pg_trigger WHERE NOT tgisinternal AND tgname !~ '^sequel_'
UNION ALL SELECT concat_ws(' ', 'enum', enumtypid::regtype, string_agg(enumlabel, ' ' ORDER BY enumsortorder)) FROM pg_enum GROUP BY enumtypid
UNION ALL SELECT concat_ws(' ', 'function', proname, proowner::regrole) FROM pg_proc WHERE pronamespace = 'public'::regnamespace
UNION ALL SELECT 'setting ' || unnest(setconfig) FROM pg_db_role_setting
