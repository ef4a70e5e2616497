-- Row triggers that use sequences or random values, directly or through the defaults of a table that they
-- insert into. PostgreSQL fires them in the physical order of the changed rows. An insert has a defined
-- order, or gets its own warning.
SELECT format('%I on %I.%I', t.tgname, n.nspname, c.relname)
    FROM pg_catalog.pg_trigger t JOIN pg_catalog.pg_proc p ON p.oid = t.tgfoid
        JOIN pg_catalog.pg_class c ON c.oid = t.tgrelid JOIN pg_catalog.pg_namespace n ON n.oid = c.relnamespace
    -- The bits of tgtype: 1 for each row, 8 on delete, 16 on update.
    WHERE NOT t.tgisinternal AND t.tgtype & 1 = 1 AND t.tgtype & 24 <> 0 AND (
        p.prosrc ~* $r$\m(nextval|random|gen_random_uuid)\s*\($r$ OR EXISTS (
            SELECT FROM regexp_matches(p.prosrc, $r$\minsert\s+into\s+(?:"?\w+"?\.)?"?(\w+)$r$, 'gi') named
                JOIN pg_catalog.pg_class target ON target.relname IN (named[1]::name, lower(named[1])::name)
                JOIN pg_catalog.pg_attribute a ON a.attrelid = target.oid AND NOT a.attisdropped
                LEFT JOIN pg_catalog.pg_attrdef d ON d.adrelid = a.attrelid AND d.adnum = a.attnum
                WHERE a.attidentity <> '' OR pg_get_expr(d.adbin, d.adrelid) ~ 'nextval|random'))
    ORDER BY 1
