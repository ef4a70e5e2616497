//! Warnings that need no catalog. Those that do are tested with PostgreSQL, in `tests/external`.

use super::*;

#[test]
fn unordered_rows_cause_a_specific_warning() {
    for (sql, name) in [
        ("DELETE FROM t WHERE id IN (SELECT id FROM t LIMIT 5)", "LIMIT"),
        ("DELETE FROM t WHERE id IN (SELECT id FROM t ORDER BY random() LIMIT 5)", "LIMIT"),
        ("DELETE FROM t WHERE id IN (SELECT id FROM t ORDER BY paid LIMIT 5)", "LIMIT"),
        ("UPDATE t SET a = 1 WHERE id = (SELECT id FROM t ORDER BY rank LIMIT 1 FOR UPDATE)", "LIMIT"),
        ("INSERT INTO t SELECT (SELECT a FROM v LIMIT 1) FROM u ORDER BY id", "LIMIT"),
        ("INSERT INTO t SELECT DISTINCT ON (a) a, b FROM u ORDER BY a", "DISTINCT ON"),
        ("INSERT INTO t (a) SELECT a FROM u", "INSERT"),
        ("INSERT INTO t (a) (SELECT a FROM u)", "INSERT"),
        ("INSERT INTO t (a) SELECT a FROM (SELECT a FROM u) v", "INSERT"),
        ("WITH gone AS (DELETE FROM u RETURNING a) INSERT INTO t (a) SELECT a FROM gone", "INSERT"),
        ("MERGE INTO t USING u ON t.a = u.a WHEN NOT MATCHED THEN INSERT (a) VALUES (u.a)", "MERGE"),
        ("INSERT INTO t (a) SELECT a FROM u ORDER BY created", "INSERT"),
        ("DELETE FROM t WHERE id IN (SELECT id FROM t ORDER BY customer_id LIMIT 5)", "LIMIT"),
        ("INSERT INTO t SELECT count(*) FROM pg_catalog.pg_stat_activity", "pg_stat_activity"),
        ("INSERT INTO t VALUES ('t'::regclass::oid)", "OID"),
        ("UPDATE t SET a = (SELECT oid FROM pg_class WHERE id = 1)", "OID"),
        ("INSERT INTO t VALUES (current_setting('port'))", "'port'"),
        ("INSERT INTO t VALUES (current_database())", "current_database"),
        ("UPDATE t SET a = (SELECT sum(b::float8) FROM u)", "floating-point"),
        ("UPDATE t SET v = c.v FROM t c WHERE c.parent = t.id", "UPDATE … FROM"),
        ("UPDATE t SET v = (SELECT c.v FROM t c WHERE c.parent = t.id LIMIT 1)", "LIMIT"),
        ("UPDATE t SET v = a.id FROM u a, u b WHERE a.id = b.id AND a.parent = t.v", "UPDATE … FROM"),
        ("UPDATE t SET v = random() WHERE id = parent", "random"),
        ("INSERT INTO t SELECT a FROM u UNION ALL SELECT max(a) FROM v", "INSERT"),
        ("INSERT INTO t SELECT count(*) FILTER (WHERE a > 0) OVER () FROM u", "INSERT"),
        ("UPDATE t SET a = (SELECT jsonb_agg(u.note ORDER BY u.rank) FROM u WHERE u.t = t.id)", "array_agg"),
        (
            "INSERT INTO t SELECT (row_number() OVER w) FROM u WINDOW w AS (ORDER BY rank) ORDER BY id",
            "row_number",
        ),
        ("INSERT INTO t SELECT sum(a) OVER (ORDER BY rank ROWS 2 PRECEDING) FROM u ORDER BY id", "ROWS"),
        ("UPDATE t SET a = (SELECT avg(sqrt(b)) FROM u)", "floating-point"),
        ("WITH a AS (SELECT 1), b AS (SELECT x FROM u) INSERT INTO t SELECT x FROM b", "INSERT"),
        ("UPDATE t SET token = DEFAULT", "DEFAULT"),
        ("UPDATE t SET a = (SELECT jsonb_object_agg(a, b) FROM u)", "string_agg"),
        ("ALTER TABLE t ADD COLUMN number bigserial", "numbers"),
        ("UPDATE t SET v = floor(random() * 6) WHERE a < 9", "random"),
        ("UPDATE t SET v = random() WHERE id = 9 OR a = 1", "random"),
        ("CREATE TABLE v AS SELECT a, gen_random_uuid() FROM t", "random"),
        ("UPDATE t SET a = u.a FROM u WHERE u.b = t.b", "UPDATE … FROM"),
        ("UPDATE t SET a = (SELECT string_agg(b, ',') FROM u)", "string_agg"),
        ("UPDATE t SET a = ARRAY(SELECT b FROM u)", "array_agg"),
        ("INSERT INTO t SELECT row_number() OVER () FROM u ORDER BY id", "row_number"),
        ("DELETE FROM t WHERE id IN (SELECT id FROM t TABLESAMPLE SYSTEM (1))", "TABLESAMPLE"),
        ("BEGIN DELETE FROM v; INSERT INTO t SELECT a FROM u; END", "INSERT"),
    ] {
        let found = warning(&Tokens::of(sql), &Catalog::default(), Text::Statement);
        assert!(found.as_ref().is_some_and(|found| found.contains(name)), "{sql}: {found:?}");
    }
}

#[test]
fn a_clock_word_causes_a_warning_only_in_a_body() {
    for (value, is_time) in
        [("Now", true), ("[now,)", true), ("tomorrow 08:00", true), ("today is fine", false)]
    {
        let sql = format!("UPDATE t SET at = '{value}' WHERE id = 7");
        let found = |text| warning(&Tokens::of(&sql), &Catalog::default(), text);
        assert_eq!(
            (found(Text::Body).as_deref(), found(Text::Statement)),
            (is_time.then_some(TIME_WARNING), None)
        );
    }
}

#[test]
fn deterministic_writes_cause_no_warning() {
    for sql in [
        "UPDATE t SET a = 1 WHERE id = (SELECT id FROM t ORDER BY rank, id LIMIT 1)",
        "INSERT INTO t (a) SELECT a FROM shop.orders ORDER BY a, order_id",
        "ALTER TABLE t ADD FOREIGN KEY (u) REFERENCES u ON UPDATE SET DEFAULT",
        "INSERT INTO t (a) VALUES (random()), ((SELECT max(a) FROM u))",
        "INSERT INTO t (a) SELECT random() FROM generate_series(1, 9)",
        "INSERT INTO t (a) SELECT 1 WHERE NOT EXISTS (SELECT FROM t LIMIT 1)",
        "INSERT INTO t VALUES (1) ON CONFLICT (id) DO UPDATE SET a = 1 WHERE t.a IS DISTINCT FROM 1",
        "UPDATE t SET n = n + 1, serial = extract(year FROM at)",
        "UPDATE t SET token = gen_random_uuid() WHERE id = $1",
        "UPDATE t SET a = v.a FROM (VALUES (1, 2)) v (id, a) WHERE v.id = t.id",
        "UPDATE t SET a = (SELECT array_agg(b ORDER BY b) FROM u)",
        "CREATE TABLE t (id serial, u int REFERENCES u ON UPDATE CASCADE, r uuid DEFAULT gen_random_uuid())",
        "ALTER TABLE t ALTER id SET DEFAULT nextval('s')",
        "ALTER TABLE t ALTER id ADD GENERATED ALWAYS AS IDENTITY",
        "UPDATE t SET token = gen_random_uuid() WHERE \"t\".\"id\" = $1",
        "ALTER TABLE t ADD COLUMN serial text",
        "REVOKE INSERT, UPDATE ON t FROM clerk",
        "INSERT INTO t SELECT a, count(*) FROM u GROUP BY a ORDER BY a",
        "INSERT INTO t SELECT count(*) FROM u",
        "INSERT INTO t VALUES (current_setting('app.who'), current_setting('TimeZone'))",
        "UPDATE t SET a = u.a FROM u WHERE u.id = t.b",
        "UPDATE t SET a = v.n FROM (SELECT b, count(*) AS n FROM u GROUP BY b) v WHERE t.b = v.b",
        "CREATE EXTENSION pg_stat_statements",
        "UPDATE t SET v = random() WHERE id IN (1)",
        "UPDATE t SET v = random() WHERE 1 = id",
        "UPDATE t SET v = p.v FROM t p WHERE p.id = t.parent",
        "UPDATE t SET v = (SELECT u.v FROM u WHERE t.parent = u.id LIMIT 1)",
        "WITH new AS (INSERT INTO u VALUES (1) RETURNING a) INSERT INTO t SELECT a FROM new",
        "UPDATE t SET a = (SELECT jsonb_object_agg(key, value) FROM jsonb_each(b))",
        "UPDATE t SET a = (SELECT string_agg(b, ',' ORDER BY b) || string_agg(DISTINCT c, '') FROM u)",
        "UPDATE t SET a = (SELECT array_agg(b ORDER BY rank, u.id) FROM u)",
        "INSERT INTO t SELECT sum(a) OVER (ORDER BY rank), lag(a) OVER w FROM u WINDOW w AS (ORDER BY id) ORDER BY id",
        ") (",
    ] {
        assert_eq!(warning(&Tokens::of(sql), &Catalog::default(), Text::Statement), None, "{sql}");
    }
}

#[test]
fn loops_and_variables_in_bodies_cause_warnings() {
    for (body, name) in [
        ("BEGIN FOR r IN SELECT a FROM u LOOP INSERT INTO t VALUES (r.a); END LOOP; END", Some("loop")),
        ("BEGIN FOR a, b IN (SELECT a, b FROM u) LOOP NULL; END LOOP; END", Some("loop")),
        ("DECLARE c CURSOR FOR SELECT a FROM u; BEGIN OPEN c; END", Some("cursor")),
        ("BEGIN SELECT a INTO x FROM u WHERE b = 1; END", Some("INTO STRICT")),
        ("BEGIN EXECUTE format('DELETE FROM %I', name); END", Some("EXECUTE")),
        (
            "BEGIN FOR r IN SELECT a FROM u ORDER BY id LOOP UPDATE t SET a = random() WHERE id = r.a; END LOOP; END",
            None,
        ),
        ("BEGIN FOR i IN 1 .. 9 LOOP INSERT INTO t VALUES (i); END LOOP; END", None),
        ("BEGIN SELECT a INTO x FROM u WHERE id = wanted; SELECT a INTO STRICT x FROM u; END", None),
        ("BEGIN SELECT coalesce(max(a), 0) INTO x FROM u; GRANT EXECUTE ON FUNCTION f TO clerk; END", None),
        (
            "BEGIN IF NOT EXISTS (SELECT oid FROM pg_type WHERE typname = 'a') THEN INSERT INTO t VALUES (1); END IF; END",
            None,
        ),
    ] {
        let found = warning(&Tokens::of(body), &Catalog::default(), Text::Body);
        assert_eq!(found.is_some(), name.is_some(), "{body}: {found:?}");
        assert!(found.as_deref().unwrap_or_default().contains(name.unwrap_or_default()), "{body}: {found:?}");
    }
}

#[test]
fn parentheses_are_followed_to_a_stated_depth() {
    let nested = |depth| format!("DELETE FROM t WHERE {}true{}", "(".repeat(depth), ")".repeat(depth));
    let found = |depth| warning(&Tokens::of(&nested(depth)), &Catalog::default(), Text::Statement);
    assert_eq!(found(MAX_DEPTH), None);
    assert!(found(MAX_DEPTH + 1).is_some_and(|found| found.contains("cannot be checked")));
}
