"""Has one of Python's drivers do what programs do with it, and prints all that it sees.

A test runs this with a database and with a server in front of one: both have to print the same.
"""

import asyncio
import contextlib
import datetime as dt
import decimal
import ipaddress
import sys
import threading
import time
import uuid
from collections.abc import Callable
from typing import Any

DRIVER, URL, KIND = sys.argv[1:]

SCHEMA = """
CREATE TABLE item (id int PRIMARY KEY, name text NOT NULL UNIQUE, price numeric CHECK (price >= 0));
CREATE TABLE part (id serial PRIMARY KEY, item int REFERENCES item, made timestamptz);
CREATE TABLE many (
    a smallint, b int, c bigint, d real, e double precision, f numeric(20, 5), g text, h varchar(9), i char(3),
    j bytea, k boolean, l date, m time, n timestamp, o timestamptz, p interval, q uuid, r json, s jsonb,
    t int[], u text[], v inet, w int4range
);
CREATE TABLE log (who text, zone text, what text);
CREATE FUNCTION add(called text) RETURNS int LANGUAGE plpgsql AS $$
BEGIN
    RAISE NOTICE 'adds %', called USING HINT = 'none', DETAIL = 'more';
    INSERT INTO log VALUES (nullif(current_setting('app.user', true), ''), current_setting('TimeZone'), called);
    RETURN (SELECT count(*) FROM log);
END $$;
CREATE FUNCTION note() RETURNS trigger LANGUAGE plpgsql AS $$
BEGIN
    INSERT INTO log VALUES (nullif(current_setting('app.user', true), ''), current_setting('TimeZone'), NEW.name);
    RETURN NEW;
END $$;
CREATE TRIGGER note AFTER INSERT ON item FOR EACH ROW EXECUTE FUNCTION note();
CREATE SCHEMA other;
CREATE TABLE other.here (a int);
"""

ZONE = dt.timezone(dt.timedelta(hours=3))
VALUES: dict[str, Any] = {
    "a": -7,
    "b": 2_000_000_000,
    "c": 2**62,
    "d": 1.5,
    "e": 1e-300,
    "f": decimal.Decimal("12345678901.23456"),
    "g": 'Zoë\'s \\ "text"\n€ 🦀',
    "h": "",
    "i": "ab",
    "j": bytes(range(256)),
    "k": True,
    "l": dt.date(1969, 7, 20),
    "m": dt.time(23, 59, 59, 999_999),
    "n": dt.datetime(2024, 2, 29, 1, 2, 3, 4),
    "o": dt.datetime(2024, 2, 29, 1, 2, 3, 4, ZONE),
    "p": dt.timedelta(days=3, seconds=5, microseconds=7),
    "q": uuid.UUID(int=2**100),
}
ERRORS = [
    "INSERT INTO item VALUES (1, 'another', 1)",
    "INSERT INTO item VALUES (8, NULL, 1)",
    "INSERT INTO item VALUES (8, 'eight', -1)",
    "INSERT INTO part (item) VALUES (99)",
    "INSERT INTO nowhere VALUES (1)",
    "INSERT INTO item (idd) VALUES (1)",
    "INSERT INTO item VALUES (8, 'x', 'y')",
    "INSERT INTO item VALUS (1)",
    "SELECT 1 / 0",
    "SELECT * FROM nowhere",
    "DELETE FROM item WHERE id = 1 / 0",
    "DO $$ BEGIN RAISE 'no %', 1 USING ERRCODE = 'U1234', HINT = 'h', DETAIL = 'd', TABLE = 't'; END $$",
]


def show(name: str, *found: object) -> None:
    print(f"{name}:", *(repr(one) for one in found), flush=True)


def refused(run: Callable[[], object], driver: Any) -> Any:
    try:
        run()
    except driver.Error as error:
        return error
    raise AssertionError("this is not refused")


def psycopg(binary: bool) -> None:
    import psycopg
    from psycopg.types.json import Json, Jsonb
    from psycopg.types.range import Int4Range

    def fields(error: psycopg.Error) -> list[object]:
        names = [name for name in dir(error.diag) if not name.startswith("_")]
        return [type(error).__name__, *((name, getattr(error.diag, name)) for name in names)]

    one = psycopg.connect(URL, autocommit=True)
    one.add_notice_handler(
        lambda notice: show("notice", notice.severity, notice.message_detail, notice.sqlstate)
    )
    one.execute("DROP SCHEMA public CASCADE; CREATE SCHEMA public; DROP SCHEMA IF EXISTS other CASCADE")
    show("schema", one.execute(SCHEMA).statusmessage)
    cursor = one.cursor(binary=binary)
    more = {"r": Json({"a": [1]}), "s": Jsonb({"b": None}), "t": [1, None, 3], "u": ["a,b", '"', None]}
    more |= {"v": ipaddress.ip_address("::1"), "w": Int4Range(1, 5)}
    values = VALUES | more
    insert = f"INSERT INTO many VALUES ({', '.join(['%s'] * len(values))}) RETURNING *"
    for row in (list(values.values()), [None] * len(values)):
        show("insert", cursor.execute(insert, row).fetchall(), cursor.statusmessage, cursor.rowcount)
        show("described", cursor.description)
    show("select", cursor.execute("SELECT * FROM many ORDER BY a").fetchall(), cursor.description)
    for number in range(1, 12):
        cursor.execute(
            "INSERT INTO item VALUES (%s, %s, %s)", (number, f"item {number}", number / 4), prepare=True
        )
        cursor.execute("SELECT name FROM item WHERE id = %s", (number,), prepare=True)
        show("prepared", cursor.fetchall())
    rows = [(number,) for number in range(1, 4)]
    cursor.executemany("INSERT INTO part (item) VALUES (%s) RETURNING id, item", rows, returning=True)
    show("many", cursor.fetchone(), cursor.nextset(), cursor.fetchall(), cursor.rowcount)
    cursor.executemany("UPDATE item SET price = price + 1 WHERE id <= %s", rows)
    show("updated", cursor.rowcount, one.execute("SELECT sum(price) FROM item").fetchall())
    with one.pipeline():
        found = [one.execute("SELECT count(*) FROM part WHERE item > %s", row) for row in rows]
        found.append(one.execute("DELETE FROM part WHERE item = %s RETURNING id", (1,)))
        found.append(one.execute("SELECT count(*) FROM part"))
    show("pipeline", [result.fetchall() for result in found])
    with one.pipeline():
        for sql in ("BEGIN", "INSERT INTO other.here VALUES (8)", "DELETE FROM other.here", "COMMIT"):
            one.execute(sql)
    # The driver deallocates the oldest.
    for number in range(120):
        for _ in range(2):
            one.execute(f"UPDATE item SET price = %s WHERE id = {-number}", (1,), prepare=True)
    for sql in ERRORS:
        show("error", fields(refused(lambda sql=sql: one.execute(sql), psycopg)))
        show("bound", fields(refused(lambda sql=sql: one.execute(sql + " -- %s", (), prepare=True), psycopg)))
    show("same", one.execute("SELECT 1").fetchall(), one.info.transaction_status)
    with cursor.copy("COPY (SELECT id, name FROM item ORDER BY id) TO STDOUT") as copy:
        show("copy", b"".join(copy), cursor.rowcount)
    show(
        "none",
        one.execute("").statusmessage,
        one.execute("SELECT").fetchall(),
        one.execute("-- x").statusmessage,
    )
    show("several", one.execute("SELECT 1; INSERT INTO other.here VALUES (1); SELECT 2").fetchall())
    show("stream", list(cursor.stream("SELECT n FROM generate_series(1, 3) n")))
    sql = "BEGIN; INSERT INTO other.here VALUES (2); UPDATE other.here SET a = a + 1; SELECT * FROM other.here; COMMIT"
    show(
        "whole", one.execute(sql).statusmessage, one.execute("SELECT * FROM other.here ORDER BY a").fetchall()
    )
    with one.transaction(), one.cursor("named") as named:
        named.itersize = 4
        show("fetched", list(named.execute("SELECT id FROM item ORDER BY id")), one.info.transaction_status)
    settings(one)
    cancelled(one, psycopg, one.cancel)
    one.close()


def settings(one: Any) -> None:
    """What a session has set is there for writes, too."""
    do = one.cursor()

    def ask(sql: str) -> list[Any]:
        do.execute(sql)
        return do.fetchall()

    do.execute("SET TIME ZONE 'Asia/Tokyo'; SET app.\"user\" = 'Zoë'")
    show("function", ask("SELECT add('f')"), ask("SELECT * FROM log ORDER BY what DESC LIMIT 1"))
    do.execute("INSERT INTO part (item, made) VALUES (1, '2024-01-01 00:00')")
    show("zone", ask("SELECT extract(epoch FROM made) FROM part WHERE made IS NOT NULL"))
    do.execute("INSERT INTO item VALUES (20, 'twenty', 1)")
    show("trigger", ask("SELECT * FROM log WHERE what = 'twenty'"))
    do.execute("SELECT set_config('app.user', 'Max', false)")
    do.execute("INSERT INTO item VALUES (21, 'more', 1)")
    show("configured", ask("SELECT * FROM log WHERE what = 'more'"))
    do.execute('RESET app."user"')
    do.execute("INSERT INTO item VALUES (22, 'reset', 1)")
    show("reset", ask("SELECT * FROM log WHERE what = 'reset'"))
    do.execute("SET search_path TO other, public")
    do.execute("INSERT INTO here VALUES (7)")
    do.execute("CREATE TABLE made (a int DEFAULT 5, t timestamptz DEFAULT now())")
    do.execute("INSERT INTO made VALUES (DEFAULT)")
    show("path", ask("SELECT a, t > '2020-01-01' FROM other.made"), ask("SHOW search_path"))
    do.execute("RESET search_path")
    show("locked", ask("SELECT id FROM item WHERE id = 3 FOR UPDATE"), do.rowcount)
    do.execute(
        "SET default_transaction_read_only = off; SET SESSION CHARACTERISTICS AS TRANSACTION READ WRITE"
    )
    show("writes", ask("SHOW default_transaction_read_only"), ask("SHOW transaction_read_only"))
    do.execute("RESET ALL")
    do.execute("UPDATE item SET price = 0 WHERE id = 3")
    show("updated", do.rowcount, ask("SHOW TimeZone"))


def cancelled(one: Any, driver: Any, cancel: Callable[[], object]) -> None:
    timer = threading.Timer(0.3, cancel)
    timer.start()
    begun = time.monotonic()
    error = refused(lambda: one.cursor().execute("SELECT pg_sleep(20)"), driver)
    timer.join()
    show("cancelled", type(error).__name__, str(error), time.monotonic() - begun < 10)
    do = one.cursor()
    do.execute("SELECT 5")
    show("after", do.fetchall())


def psycopg2() -> None:
    import psycopg2
    from psycopg2.extras import Json, execute_batch, execute_values

    def fields(error: psycopg2.Error) -> list[object]:
        names = [name for name in dir(error.diag) if not name.startswith("_")]
        return [type(error).__name__, *((name, getattr(error.diag, name)) for name in names)]

    one = psycopg2.connect(URL)
    one.autocommit = True
    do = one.cursor()
    do.execute("DROP SCHEMA public CASCADE; CREATE SCHEMA public; DROP SCHEMA IF EXISTS other CASCADE")
    do.execute(SCHEMA)
    one.notices.clear()
    values = {name: value for name, value in VALUES.items() if name != "q"}
    values |= {"q": str(VALUES["q"]), "r": Json({"a": 1}), "t": [1, None, 3], "u": ["a,b", '"', None]}
    holes = ", ".join(["%s"] * len(values))
    do.execute(f"INSERT INTO many ({', '.join(values)}) VALUES ({holes}) RETURNING *", list(values.values()))
    show(
        "insert",
        [bytes(one) if isinstance(one, memoryview) else one for one in do.fetchall()[0]],
        do.statusmessage,
        do.description,
    )
    rows = [(number, f"item {number}", number) for number in range(1, 30)]
    do.executemany("INSERT INTO item VALUES (%s, %s, %s)", rows[:3])
    show("many", do.rowcount)
    execute_batch(do, "INSERT INTO item VALUES (%s, %s, %s)", rows[3:10], page_size=3)
    show("batch", do.rowcount)
    found = execute_values(do, "INSERT INTO item VALUES %s RETURNING id", rows[10:19], fetch=True)
    show("values", found, do.statusmessage)
    for sql in ERRORS:
        show("error", fields(refused(lambda sql=sql: do.execute(sql), psycopg2)))
    with open("/dev/null", "w") as nowhere:
        do.copy_expert("COPY item TO STDOUT", nowhere)
    show("copy", do.rowcount)
    settings(one)
    show("notices", one.notices)
    cancelled(one, psycopg2, one.cancel)
    one.close()


async def asyncpg() -> None:
    import asyncpg

    one = await asyncpg.connect(URL)
    one.add_log_listener(lambda _, notice: show("notice", notice.as_dict()))
    await one.execute("DROP SCHEMA public CASCADE; CREATE SCHEMA public; DROP SCHEMA IF EXISTS other CASCADE")
    show("schema", await one.execute(SCHEMA))
    values = VALUES | {"r": '{"a": 1}', "s": "{}", "t": [1, None], "u": ["a,b", None]}
    values |= {"v": ipaddress.ip_address("::1"), "w": asyncpg.Range(1, 5)}
    holes = ", ".join(f"${number}" for number in range(1, len(values) + 1))
    for row in (list(values.values()), [None] * len(values)):
        found = await one.fetch(f"INSERT INTO many VALUES ({holes}) RETURNING *", *row)
        show("insert", [dict(row) for row in found])
    show("select", [dict(row) for row in await one.fetch("SELECT * FROM many ORDER BY a")])
    rows = [(number, f"item {number}", number) for number in range(1, 30)]
    await one.executemany("INSERT INTO item VALUES ($1, $2, $3)", rows)
    insert = await one.prepare("INSERT INTO part (item) VALUES ($1) RETURNING id")
    show("prepared", [(await insert.fetch(number))[0] for number in range(1, 20)], insert.get_statusmsg())
    show("attributes", insert.get_parameters(), insert.get_attributes())
    show("execute", await one.execute("UPDATE item SET price = $1 WHERE id < 4", decimal.Decimal("1.50")))
    for sql in ERRORS:
        for run in (one.execute, one.fetch):
            try:
                await run(sql)
                raise AssertionError("this is not refused")
            except asyncpg.PostgresError as error:
                show("error", type(error).__name__, error.as_dict())
    show("function", await one.fetchval("SELECT add($1)", "f"), await one.fetchval("SELECT add($1)", "g"))
    async with one.transaction(readonly=True):
        show("cursor", [row["id"] async for row in one.cursor("SELECT id FROM item ORDER BY id", prefetch=5)])
    try:
        await one.fetch("SELECT pg_sleep(20)", timeout=0.3)
    except TimeoutError:
        show("late", await one.fetchval("SELECT 1"))
    await one.reset()
    show("reset", await one.fetchval("SELECT count(*) FROM item"))
    await one.close()


PORTABLE = """
CREATE TABLE thing (id bigint PRIMARY KEY, name text UNIQUE, price double precision CHECK (price >= 0), raw bytea,
    day date, at timestamp, zoned timestamptz, ok boolean, code uuid, data json, exact numeric)
"""


def portable(driver: Any, code: str) -> None:
    """What works with every database, by the interface that all drivers have."""
    one = driver.connect(URL)
    one.autocommit = True
    do = one.cursor()
    with contextlib.suppress(driver.Error):
        do.execute("DROP TABLE thing")
    do.execute(PORTABLE)
    do.execute("SET TIME ZONE 'UTC'")
    values = [
        7,
        "Zoë's €",
        1.5,
        b"\0\xff",
        *(VALUES[name] for name in "lnok"),
        str(VALUES["q"]),
        '{"a": [1]}',
        12.5,
    ]
    insert = f"INSERT INTO thing VALUES ({', '.join(['%s'] * len(values))}) RETURNING *"
    for row in (values, [8] + [None] * 10):
        do.execute(insert, row)
        show(
            "insert",
            [bytes(one) if isinstance(one, memoryview) else one for one in do.fetchall()[0]],
            do.rowcount,
        )
    do.executemany(
        "INSERT INTO thing (id, name) VALUES (%s, %s)", [(number, f"n{number}") for number in range(20, 30)]
    )
    show("many", do.rowcount, do.statusmessage)
    for number in range(18, 28):
        do.execute("SELECT name, ok FROM thing WHERE id = %s", (number,))
        show("select", do.fetchall())
    do.execute("BEGIN; UPDATE thing SET price = 3 WHERE id = 20; DELETE FROM thing WHERE id = 21; COMMIT")
    do.execute("BEGIN")
    do.execute("SELECT id, price FROM thing WHERE id < 23 ORDER BY id")
    show("whole", do.fetchall())
    do.execute("ROLLBACK")
    for sql in (
        "INSERT INTO thing (id) VALUES (7)",
        "INSERT INTO thing (id, price) VALUES (1, -1)",
        "INSERT INTO thing (missing) VALUES (1)",
        "INSERT INTO nowhere VALUES (1)",
        "SELECT * FROM nowhere",
        "SELEC 1",
    ):
        show("error", type(error := refused(lambda sql=sql: do.execute(sql), driver)), getattr(error, code))
    one.close()


if KIND == "portable" and DRIVER == "psycopg2":
    import psycopg2 as driver

    portable(driver, "pgcode")
elif KIND == "portable":
    import psycopg as driver

    portable(driver, "sqlstate")
elif DRIVER == "asyncpg":
    asyncio.run(asyncpg())
elif DRIVER == "psycopg2":
    psycopg2()
else:
    psycopg(binary=DRIVER == "psycopg-binary")
print("all is well")
