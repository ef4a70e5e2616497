-- The foreign keys in the order in which their actions fire, as an array literal.
SELECT quote_literal(ARRAY(
    SELECT format('%I.%I.%I', n.nspname, c.relname, k.conname)
        FROM pg_constraint k JOIN pg_class c ON c.oid = k.conrelid JOIN pg_namespace n ON n.oid = c.relnamespace
        WHERE k.contype = 'f' AND k.conparentid = 0
        ORDER BY (SELECT min(tgname::text COLLATE "C") FROM pg_trigger WHERE tgconstraint = k.oid AND tgrelid = k.confrelid), k.oid
)::text)
