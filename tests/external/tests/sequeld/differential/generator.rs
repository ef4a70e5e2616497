//! Generates definitions and writes for `schema.sql`. Many of them fail. Only the rows of `stamp` depend on chance,
//! and on the order of other rows.
//!
//! In a template, `#k` is a key, `#n` a number, `#m` a label of the enum, `#t` a type, `#c` one of a few
//! suffixes, and `#w` a word that may be too long. Within a template, each stands for one value.

use fastrand::Rng;

/// One message of a client.
#[derive(Debug)]
pub(super) enum Message {
    /// A query in a session that lasts as long as its server runs.
    Query(String),
    /// A query in a new session. An old session of plain PostgreSQL has its own history.
    InNewSession(String),
    /// A statement that the lasting session keeps prepared.
    Prepared { name: String, sql: &'static str, values: Vec<String> },
}

const WRITES: &[&str] = &[
    "INSERT INTO parent (id, n) VALUES (#k, #n) RETURNING *",
    "INSERT INTO parent (id, n, m, a) VALUES (#k, 1, '#m', #n) ON CONFLICT (id) DO UPDATE SET m = excluded.m RETURNING id, m",
    "INSERT INTO parent (id, n) SELECT g, g FROM generate_series(#k, #k + 3) g ON CONFLICT DO NOTHING",
    "UPDATE parent SET n = #n WHERE id = #k RETURNING n",
    "UPDATE parent SET m = '#m' WHERE id > #k",
    "UPDATE parent SET x#c = #n WHERE id = #k",
    "UPDATE cheap SET n = #n WHERE id = #k",
    "DELETE FROM parent WHERE id = #k RETURNING id",
    "INSERT INTO child VALUES (#k + #n, #k, #n)",
    "INSERT INTO child VALUES (#n, #k + 50, #k); INSERT INTO parent (id) VALUES (#k + 50) ON CONFLICT DO NOTHING",
    "UPDATE child SET parent = #k + 70 WHERE id < #n; INSERT INTO parent (id) VALUES (#k + 70) ON CONFLICT DO NOTHING",
    "UPDATE child SET place = place + 1",
    "DELETE FROM child WHERE parent = #k OR id < #k",
    "MERGE INTO child c USING (SELECT id FROM parent WHERE id < #k) p ON c.id = p.id \
     WHEN MATCHED AND p.id = #c THEN DELETE WHEN MATCHED THEN UPDATE SET parent = p.id \
     WHEN NOT MATCHED THEN INSERT VALUES (p.id, p.id, NULL)",
    "WITH gone AS (DELETE FROM audit WHERE id = #k RETURNING 1) INSERT INTO ledger (n) SELECT count(*) FROM gone RETURNING *",
    "INSERT INTO event (label, note) VALUES ('#w', timestamptz '2020-03-04 05:06' || ' ' || 1 / 3::float8) RETURNING *",
    "INSERT INTO event (note) VALUES (100 / (nextval('ticket') % 4))",
    "INSERT INTO extra#c (id) VALUES (#k) RETURNING *",
    "INSERT INTO stamp DEFAULT VALUES",
    "INSERT INTO stamp (r) SELECT id FROM parent LIMIT 2",
    "UPDATE stamp SET at = clock_timestamp() WHERE ctid IN (SELECT ctid FROM stamp ORDER BY random() LIMIT 3)",
    "SELECT setval('ticket', #k + 1)",
    "SELECT careful(#k)",
    "SELECT as_owner()",
    "CALL log_event('#w')",
    "DO $$BEGIN FOR i IN 1 .. 3 LOOP PERFORM careful(#k + i); END LOOP; ASSERT #n < 80; END$$",
];

/// What a transaction may begin with.
const PRELUDES: &[&str] = &[
    "SET CONSTRAINTS ALL DEFERRED",
    "SET CONSTRAINTS ALL IMMEDIATE",
    "SET CONSTRAINTS child_parent DEFERRED",
    "CALL run('SET CONSTRAINTS ALL DEFERRED')",
    "SET LOCAL ROLE clerk",
    "SET LOCAL TIME ZONE 'Asia/Tokyo'",
    "SET LOCAL app.who = 'local#c'",
    "SAVEPOINT s; DELETE FROM child; ROLLBACK TO s",
    "LOCK parent",
];

/// Messages that affect later ones, through the session or through a shared transaction.
const LEFTOVERS: &[&str] = &[
    "SET TIME ZONE -#c",
    "SET DateStyle = 'German'",
    "SET extra_float_digits = -#c",
    "SET app.who = 'user#k'",
    "CALL act_as('actor#k')",
    "RESET ALL",
    "RESET ALL; INSERT INTO stamp DEFAULT VALUES",
    "CALL leave_cursor()",
    "CALL leave_cursor(); CALL run('DECLARE held CURSOR WITH HOLD FOR SELECT 1'); CALL run('CLOSE held')",
    "CALL use_scratch()",
    "TRUNCATE child",
    "TRUNCATE audit, ledger RESTART IDENTITY",
    "ANALYZE",
];

const DEFINITIONS: &[&str] = &[
    "ALTER TABLE parent ALTER n TYPE #t",
    "ALTER TABLE parent ALTER n TYPE #t",
    "ALTER TABLE parent ADD x#c #t DEFAULT #k",
    "ALTER TABLE parent DROP x#c",
    "ALTER TABLE parent DISABLE TRIGGER audited",
    "ALTER TABLE parent ENABLE TRIGGER audited",
    "ALTER TABLE child ADD CONSTRAINT child_parent FOREIGN KEY (parent) REFERENCES parent DEFERRABLE INITIALLY DEFERRED NOT VALID",
    "ALTER TABLE child DROP CONSTRAINT IF EXISTS child_parent, \
     ADD CONSTRAINT child_parent FOREIGN KEY (parent) REFERENCES parent DEFERRABLE INITIALLY DEFERRED NOT VALID",
    "ALTER TABLE child ADD CONSTRAINT child_parent FOREIGN KEY (parent) REFERENCES parent ON DELETE CASCADE DEFERRABLE NOT VALID",
    "ALTER TABLE child ADD CONSTRAINT child_place UNIQUE (place) DEFERRABLE",
    "ALTER TABLE child DROP CONSTRAINT IF EXISTS child_parent, DROP CONSTRAINT IF EXISTS child_place",
    "ALTER TABLE child VALIDATE CONSTRAINT child_parent",
    "ALTER TYPE mood ADD VALUE IF NOT EXISTS '#m'",
    "ALTER DOMAIN amount DROP CONSTRAINT small",
    "ALTER DOMAIN amount ADD CONSTRAINT small CHECK (VALUE < 90)",
    "ALTER SEQUENCE ticket RESTART #k INCREMENT 3",
    "ALTER DATABASE shop SET app.region = 'region#c'",
    "ALTER DATABASE shop RESET app.region",
    "CREATE TABLE extra#c (id int PRIMARY KEY REFERENCES parent DEFERRABLE INITIALLY DEFERRED, number serial, v #t DEFAULT 1.5)",
    "DROP TABLE extra#c",
    "CREATE VIEW cheap AS SELECT id, n FROM parent WHERE n < 50 WITH CHECK OPTION",
    "DROP VIEW IF EXISTS cheap",
    "DROP VIEW IF EXISTS cheap",
    "CREATE INDEX by_parent ON child (parent)",
];

/// Their results depend on what a session has cached.
const IN_NEW_SESSION: &[&str] = &[
    "SELECT typed(#k)",
    "INSERT INTO event (note) VALUES (typed(#k)) RETURNING *",
    "INSERT INTO event (note) VALUES (typed(#k)) RETURNING *",
    "ALTER TABLE parent ALTER n TYPE #t; SELECT typed(#k)",
    "CALL run('ALTER TABLE parent ALTER n TYPE #t'); SELECT typed(#k)",
    "SET app.region = 'mine'; RESET app.region; INSERT INTO event DEFAULT VALUES RETURNING region",
    "SET app.who = 'me'; RESET ALL; INSERT INTO event DEFAULT VALUES RETURNING who, region",
    "SET ROLE clerk; ALTER TABLE ledger ALTER n SET DEFAULT #k",
];

const PREPARED: &[(&str, &[&str])] = &[
    ("INSERT INTO event (label) VALUES ($1) RETURNING id", &["#w"]),
    ("INSERT INTO event (label) VALUES ($1) RETURNING id", &["#w"]),
    (
        "INSERT INTO parent (id, n) VALUES ($1, $2) ON CONFLICT (id) DO UPDATE SET n = $2 RETURNING *",
        &["#k", "#n"],
    ),
    ("UPDATE parent SET m = $2 WHERE id = $1", &["#k", "#m"]),
    ("UPDATE parent SET n = 100 / $2::int WHERE id = $1 + 10", &["#k", "#c"]),
    ("DELETE FROM child WHERE id = $1 RETURNING *", &["#k"]),
    ("CALL log_event($1)", &["#w"]),
];

pub(super) struct Generator(pub(super) Rng);

impl Generator {
    pub(super) fn message(&mut self) -> Message {
        Message::Query(match self.0.u8(..100) {
            0..32 => self.one_of(WRITES),
            32..47 => self.transaction(),
            47..54 => self.one_of(LEFTOVERS),
            54..68 => self.definition(),
            68..76 => return Message::InNewSession(self.one_of(IN_NEW_SESSION)),
            _ => {
                let index = self.0.usize(..PREPARED.len());
                let (sql, values) = PREPARED[index];
                let values = values.iter().map(|value| self.fill(value)).collect();
                return Message::Prepared { name: format!("s{index}"), sql, values };
            }
        })
    }

    fn transaction(&mut self) -> String {
        let first = if self.0.u8(..4) == 0 { self.one_of(WRITES) } else { self.one_of(PRELUDES) };
        // DDL after a write may hit its pending trigger events.
        let last = if self.0.u8(..8) == 0 { self.definition() } else { self.one_of(WRITES) };
        format!("BEGIN; {first}; {}; {last}; COMMIT", self.one_of(WRITES))
    }

    fn definition(&mut self) -> String {
        let sql = self.one_of(DEFINITIONS);
        match self.0.u8(..7) {
            0 => format!("CALL run($q${sql}$q$)"),
            1 => format!("SELECT ran($q${sql}$q$)"),
            2 => format!("INSERT INTO audit VALUES (ran($q${sql}$q$))"),
            3 => format!("DO $$BEGIN {sql}; END$$"),
            _ => sql,
        }
    }

    fn one_of(&mut self, templates: &[&str]) -> String {
        let template = templates[self.0.usize(..templates.len())];
        self.fill(template)
    }

    fn fill(&mut self, template: &str) -> String {
        let rng = &mut self.0;
        let number = match rng.u8(..12) {
            0 => -1,
            1 => 40_000,
            _ => rng.i32(0..100),
        };
        template
            .replace("#k", &rng.u8(1..20).to_string())
            .replace("#n", &number.to_string())
            .replace("#m", ["m0", "m1", "m1", "m2", "m3", "m4"][rng.usize(..6)])
            .replace("#t", ["int", "bigint", "smallint", "numeric(9, 2)", "float8"][rng.usize(..5)])
            .replace("#c", &rng.u8(..2).to_string())
            .replace("#w", ["a", "bb", "cccc", "too long"][rng.usize(..4)])
    }
}
