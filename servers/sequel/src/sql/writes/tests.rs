use super::*;

fn sql(text: &str) -> String {
    write(Dialect::Postgres, text, &Catalog::default()).expect(text).sql
}

#[test]
fn the_time_is_that_of_the_request() {
    for (text, expected) in [
        ("INSERT INTO t VALUES (CURRENT_TIMESTAMP)", "INSERT INTO t VALUES (sequel.now()::timestamptz)"),
        (
            "UPDATE t SET a = current_timestamp(3), b = 1",
            "UPDATE t SET a = sequel.now()::timestamptz(3), b = 1",
        ),
        (
            "CREATE TABLE t (d date DEFAULT CURRENT_DATE)",
            "CREATE TABLE t (d date DEFAULT sequel.now()::date)",
        ),
        (
            "INSERT INTO t VALUES ('CURRENT_DATE', \"CURRENT_DATE\")",
            "INSERT INTO t VALUES ('CURRENT_DATE', \"CURRENT_DATE\")",
        ),
        (
            "INSERT INTO now (now) VALUES (now(), pg_catalog.now(), my.now(), NOW ())",
            "INSERT INTO now (now) VALUES (sequel.now(), sequel.now(), my.now(), sequel.NOW ())",
        ),
        ("INSERT INTO t VALUES ($$CURRENT_DATE$$)", "INSERT INTO t VALUES ($$CURRENT_DATE$$)"),
        (
            "CREATE FUNCTION f() RETURNS date LANGUAGE sql AS $a$ SELECT current_date $a$",
            "CREATE FUNCTION f() RETURNS date LANGUAGE sql AS $a$ SELECT sequel.now()::date AS \"current_date\" $a$",
        ),
        (
            "DO $$BEGIN INSERT INTO t VALUES (localtime); END$$",
            "DO $$BEGIN INSERT INTO t VALUES (sequel.now()::time); END$$",
        ),
        (
            "DO 'BEGIN INSERT INTO t VALUES (''current_date'', current_date); END'",
            "DO 'BEGIN INSERT INTO t VALUES (''current_date'', sequel.now()::date); END'",
        ),
    ] {
        assert_eq!(sql(text), expected);
    }
}

#[test]
fn non_deterministic_features_are_rejected_by_name() {
    for (text, name) in [
        ("INSERT INTO t VALUES (pg_backend_pid())", "pg_backend_pid"),
        ("DELETE FROM t WHERE ctid = '(0,1)'", "ctid"),
        ("DO $$BEGIN INSERT INTO t VALUES (txid_current()); END$$", "txid_current"),
        ("DO 'BEGIN INSERT INTO t VALUES (txid_current()); END'", "txid_current"),
        ("DELETE FROM t WHERE pg_try_advisory_xact_lock(id)", "pg_try_advisory_xact_lock"),
        ("DELETE FROM t USING u JOIN v ON pg_backend_pid() = u.a", "pg_backend_pid"),
        ("CREATE TRIGGER a BEFORE UPDATE ON t FOR EACH ROW EXECUTE FUNCTION moddatetime(at)", "moddatetime"),
        ("DELETE FROM t WHERE xmax = 0", "xmax"),
        (r#"DELETE FROM t WHERE "ctid" = '(0,1)'"#, "ctid"),
        (r#"INSERT INTO t VALUES ("public"."uuid_generate_v4"())"#, "uuid_generate_v4"),
        (r#"INSERT INTO t VALUES ("txid_current"())"#, "txid_current"),
        ("UPDATE sequel.applied SET position = 0", "sequel"),
        ("INSERT INTO t VALUES (VERSION())", "VERSION"),
    ] {
        let error = write(Dialect::Postgres, text, &Catalog::default()).expect_err(text);
        assert!(error.message.contains(name), "{}", error.message);
    }
    for text in [
        "INSERT INTO t (version) VALUES (1)",
        "CREATE TABLE version (n int)",
        "INSERT INTO t VALUES (1) ON CONFLICT (a) DO UPDATE SET b = 1 RETURNING xmax = 0",
        "CREATE INDEX ON version (n)",
        "CREATE FUNCTION f() RETURNS text LANGUAGE plpython3u AS 'return localtime()'",
        "INSERT INTO t SELECT u.localtime AS localtime FROM u",
        "CREATE TABLE t (a timestamptz DEFAULT sequel.now())",
    ] {
        assert_eq!(sql(text), text);
    }
}

#[test]
fn functions_are_replaced_in_every_spelling() {
    assert_eq!(
        sql(r#"SELECT "now"(), "pg_catalog"."now"(), public.gen_random_uuid(), "NOW"(), "sequel"."now"()"#),
        r#"SELECT sequel."now"(), sequel."now"(), sequel.gen_random_uuid(), "NOW"(), "sequel"."now"()"#
    );
}

#[test]
fn a_keyword_for_the_time_keeps_its_name_and_may_be_a_table() {
    for (text, expected) in [
        (
            "CREATE VIEW v AS SELECT current_date, localtime(2)::text, localtime t FROM u",
            r#"CREATE VIEW v AS SELECT sequel.now()::date AS "current_date", sequel.now()::time(2)::text AS "localtime", sequel.now()::time t FROM u"#,
        ),
        (
            "SELECT * FROM current_date, localtime(2) t",
            r#"SELECT * FROM CAST(sequel.now() AS date) AS "current_date", CAST(sequel.now() AS time(2)) t"#,
        ),
        (
            "SELECT extract(day FROM current_date), f(1, current_date), a IS DISTINCT FROM current_date ORDER BY 1, current_date",
            "SELECT extract(day FROM sequel.now()::date), f(1, sequel.now()::date), a IS DISTINCT FROM sequel.now()::date ORDER BY 1, sequel.now()::date",
        ),
    ] {
        assert_eq!(sql(text), expected);
    }
}

#[test]
fn a_handler_passes_on_the_errors_of_one_server() {
    let guarded = sql("DO $$BEGIN DELETE FROM t; EXCEPTION WHEN OTHERS THEN NULL; END$$");
    assert_eq!(guarded, format!("DO $$BEGIN DELETE FROM t; EXCEPTION{RERAISE} WHEN OTHERS THEN NULL; END$$"));
    for text in [
        guarded.as_str(),
        "DO $$BEGIN DELETE FROM t; EXCEPTION WHEN unique_violation THEN NULL; END$$",
        "DO $$BEGIN PERFORM CASE exception WHEN others THEN 1 END FROM t; END$$",
    ] {
        assert_eq!(sql(text), text);
    }
}

#[test]
fn nested_definitions_and_functions_of_the_session_are_rewritten() {
    for (text, expected) in [
        (
            r"DO $$BEGIN CREATE FUNCTION f() RETURNS date AS E'RETURN\tcurrent_date' LANGUAGE sql; END$$",
            "DO $$BEGIN CREATE FUNCTION f() RETURNS date AS  $body$RETURN\tsequel.now()::date$body$ LANGUAGE sql; END$$",
        ),
        (
            "UPDATE t SET a = pg_catalog.age(f(b, c)), d = pg_catalog.age(b, c), e = pg_catalog.current_setting('a.b')",
            "UPDATE t SET a = sequel.age(f(b, c)), d = pg_catalog.age(b, c), e = sequel.current_setting('a.b')",
        ),
    ] {
        assert_eq!(sql(text), expected);
    }
}

#[test]
fn a_handler_that_may_hide_a_missing_extension_is_warned_of() {
    for (condition, is_warned) in [("OTHERS", true), ("duplicate_object", false)] {
        let text = format!("DO $$BEGIN CREATE EXTENSION x; EXCEPTION WHEN {condition} THEN NULL; END$$");
        let warning = write(Dialect::Postgres, &text, &Catalog::default()).expect(&text).warning;
        assert_eq!(warning.is_some(), is_warned, "{text}");
    }
}
