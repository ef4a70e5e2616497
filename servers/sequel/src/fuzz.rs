//! Fuzz targets for the input from clients and ZooKeeper.

use std::sync::Arc;

use bytes::BytesMut;
use quorumkv_fuzzing::{Case, fuzz, texts};

use crate::core::locks::LockTable;
use crate::core::request::{Batch, Request, Work};
use crate::core::turn::Script;
use crate::sql::{self, Catalog, Control, Dialect, Reaches, Statement, Template, Tokens, kind, split};
use crate::wire::{Bind, Frame, Message, Parse, error_field};

/// Mutations seldom spell a keyword, so the samples have many.
pub(crate) const STATEMENTS: &[&str] = &[
    "SELECT 1; CREATE FUNCTION f() RETURNS date AS $a$ SELECT now(), current_date $a$; UPDATE t SET a = 'now' -- ;",
    "WITH c AS (DELETE FROM t RETURNING *) INSERT INTO t (a, b) VALUES ($1, DEFAULT) ON CONFLICT (a) DO UPDATE SET b = f()",
    "SELECT count(*) AS n, max(a) + 1, CAST(b AS date), (a || 'x')::varchar(3)[], '1'::bool FROM t WHERE a IN (?, $2) LIMIT ?",
    "DO $$ DECLARE r record; BEGIN FOR r IN SELECT * FROM t LOOP EXECUTE 'x'; END LOOP; EXCEPTION WHEN others THEN NULL; END $$",
    "BEGIN ISOLATION LEVEL SERIALIZABLE, READ ONLY; SAVEPOINT s; ROLLBACK TO s; COMMIT AND CHAIN; PRAGMA foreign_keys = on",
    r#"SELECT U&"d!0061" UESCAPE '!', E'\x6e\157\u0077', U&'\+01F600', '{today,"now"}'::date[] /* /* */ */"#,
    "SET LOCAL lock_timeout = '1.5s'; SELECT set_config('a.b', 'c', true), pg_advisory_lock(1) FROM t FOR UPDATE SKIP LOCKED",
    "PREPARE p (int, text) AS UPDATE t SET a = $1 WHERE b = $2; EXECUTE p (nextval('s'), 'x')",
    "CREATE TEMP TABLE u (a serial, b timestamp DEFAULT now()); ALTER TABLE t ADD c uuid DEFAULT gen_random_uuid()",
    "CREATE TRIGGER g AFTER INSERT ON t BEGIN SELECT CASE WHEN 1 THEN random() END; END; EXPLAIN ANALYZE CALL f()",
    "UPDATE [t] SET `a``b` = $1::int /* /* */, [\"] = 2 /* kept */ -- one\r two\n WHERE c = e'x'",
];

fn batch() -> Batch {
    let statement = Statement {
        sql: "INSERT INTO t VALUES ($1)".to_owned(),
        types: vec![23],
        formats: vec![1],
        values: vec![Some(vec![0, 0, 0, 7]), None],
        results: vec![0],
        describe: true,
    };
    let settings = vec![("TimeZone".to_owned(), "UTC".to_owned())];
    let request = Request { name: Some("a".to_owned()), settings, work: Work::Statements(vec![statement]) };
    Batch { sender: 1, number: 2, time: 3, seed: 4, requests: vec![Arc::new(request)] }
}

/// A decoded batch is a valid one.
#[test]
fn batch_in_a_znode() {
    fuzz!(vec![batch().encode()], |case: &mut Case| {
        if let Ok(batch) = Batch::decode(&case.bytes) {
            assert_eq!(Batch::decode(&batch.encode()), Ok(batch));
        }
    });
}

/// The script of a turn and the table of advisory locks round-trip.
#[test]
fn script_and_locks() {
    fn check<T: serde::Serialize + serde::de::DeserializeOwned + PartialEq + std::fmt::Debug>(bytes: &[u8]) {
        if let Ok(value) = postcard::from_bytes::<T>(bytes) {
            assert_eq!(postcard::from_bytes(&postcard::to_allocvec(&value).expect("it encodes")), Ok(value));
        }
    }
    // Ones fill each option and list, and what is left over is ignored.
    fuzz!(vec![vec![0; 8], vec![1; 100]], |case: &mut Case| {
        check::<Script>(&case.bytes);
        check::<LockTable>(&case.bytes);
    });
}

/// Every message is read or refused, and none has more items than its bytes can hold.
#[test]
fn message_of_a_client() {
    let mut samples = BytesMut::from(&b"P\0\0\0\x14s\0SELECT 1\0\0\x01\0\0\0\x17"[..]);
    samples.extend_from_slice(&Message::error("23505", "no").hint("yes").bytes());
    fuzz!(vec![samples.to_vec()], |case: &mut Case| {
        let mut buffer = BytesMut::from(&case.bytes[..]);
        while let Ok(Some(frame)) = Frame::take(&mut buffer) {
            let length = frame.body().len();
            if let Ok(parse) = Parse::read(frame.body()) {
                assert!(4 * parse.types.len() <= length);
            }
            if let Ok(bind) = Bind::read(frame.body()) {
                assert!(2 * bind.formats.len() + 4 * bind.values.len() + 2 * bind.results.len() <= length);
            }
            let _ = error_field(frame.body(), b'C');
        }
    });
}

/// Splitting yields substrings of the text, and classifying them terminates.
#[test]
fn statement() {
    fuzz!(texts(STATEMENTS), |case: &mut Case| {
        let Ok(sql) = std::str::from_utf8(&case.bytes) else { return };
        let (catalog, mut defined) = (Catalog::default(), Reaches::default());
        for dialect in [Dialect::Postgres, Dialect::Sqlite] {
            for statement in split(dialect, sql) {
                assert!(sql.contains(statement) && !statement.is_empty());
                let tokens = Tokens::in_dialect(dialect, statement);
                catalog.define(statement, &mut defined);
                let _ = (kind(dialect, &tokens), catalog.reach(&tokens, &defined));
            }
        }
    });
}

/// A session looks at each statement before a database has accepted it.
#[test]
fn statement_in_a_session() {
    fuzz!(texts(&[STATEMENTS, &["1.5 min"]].concat()), |case: &mut Case| {
        let Ok(text) = std::str::from_utf8(&case.bytes) else { return };
        let _ = (sql::parse_timeout(text), sql::has_clock_word(text));
        let mut prepared: Option<Template> = None;
        for text in split(Dialect::Postgres, text) {
            let tokens = Tokens::of(text);
            let _ = (Control::of(&tokens), Control::of(&Tokens::in_dialect(Dialect::Sqlite, text)));
            let _ = (sql::block_body(&tokens), sql::stores_rows(&tokens), sql::bypasses_read_only(&tokens));
            let _ = (sql::is_definition(&tokens), sql::is_pure(&tokens), sql::rewritten(text));
            let _ = prepared
                .take()
                .filter(|_| tokens.is(0, "execute"))
                .map(|template| template.fill(text, &tokens));
            prepared = Template::of(text, &tokens).map(|(_, template)| template);
        }
    });
}
