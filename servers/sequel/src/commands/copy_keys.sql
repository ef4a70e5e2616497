-- Foreign keys fire in creation order, and pg_restore creates them in name order. That order decides whether
-- a DELETE cascades before another key rejects it, so the keys that compete with an action are recreated in
-- their original order.
DECLARE
    original text[] := $order;
    key record;
BEGIN
    SET LOCAL search_path = pg_catalog;
    IF EXISTS (SELECT FROM pg_event_trigger) THEN SET LOCAL session_replication_role = replica; END IF;
    FOR key IN
        SELECT k.conrelid::regclass AS child, k.conname, pg_get_constraintdef(k.oid) AS definition, obj_description(k.oid, 'pg_constraint') AS remark
            FROM (SELECT *, count(*) OVER rivals > 1 AND bool_or(confdeltype <> 'a' OR confupdtype <> 'a') OVER rivals AS competes
                    FROM pg_constraint WHERE contype = 'f' AND conparentid = 0
                    WINDOW rivals AS (PARTITION BY coalesce(pg_partition_root(confrelid)::oid, confrelid))) k
                JOIN pg_class c ON c.oid = k.conrelid JOIN pg_namespace n ON n.oid = c.relnamespace
            WHERE k.competes ORDER BY array_position(original, format('%I.%I.%I', n.nspname, c.relname, k.conname) COLLATE "C"), k.oid
    LOOP
        EXECUTE format('ALTER TABLE %s DROP CONSTRAINT %I', key.child, key.conname);
        EXECUTE format('ALTER TABLE %s ADD CONSTRAINT %I %s', key.child, key.conname, key.definition);
        EXECUTE format('COMMENT ON CONSTRAINT %I ON %s IS %L', key.conname, key.child, key.remark);
    END LOOP;
END
