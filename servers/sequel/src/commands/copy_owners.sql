-- Finds an object outside any extension whose owner differs from that of the schema sequel.
SELECT 1 FROM (
    SELECT tableoid, oid, relowner, relnamespace FROM pg_class WHERE relkind IN ('r', 'p', 'v', 'm', 'S', 'f')
    UNION ALL SELECT tableoid, oid, proowner, pronamespace FROM pg_proc
    UNION ALL SELECT tableoid, oid, typowner, typnamespace FROM pg_type WHERE typtype IN ('d', 'e', 'r')
    UNION ALL SELECT tableoid, oid, nspowner, oid FROM pg_namespace
) objects (catalog, id, owner, schema)
WHERE id >= 16384 AND schema::regnamespace::text !~ '^pg_' AND owner <> (SELECT nspowner FROM pg_namespace WHERE nspname = 'sequel')
    AND NOT EXISTS (SELECT FROM pg_depend WHERE classid = catalog AND objid = id AND deptype = 'e')
LIMIT 1
