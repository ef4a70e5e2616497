-- The statements that copy this database's settings, which pg_dump omits. The first $database is a
-- placeholder for the name of the copy. A list of names is stored with its quotes.
SELECT format('ALTER %sDATABASE $database SET %I = %s', CASE WHEN setrole <> 0 THEN format('ROLE %s IN ', setrole::regrole) END, name,
        CASE WHEN name !~ '^(search_path|temp_tablespaces|\w+_preload_libraries)$' THEN quote_literal(value)
            WHEN value IN ('', '""') THEN quote_literal('') ELSE value END)
    FROM pg_db_role_setting JOIN pg_database d ON d.oid = setdatabase, unnest(setconfig) setting,
        split_part(setting, '=', 1) name, substr(setting, length(name) + 2) value
    WHERE datname = current_database()
