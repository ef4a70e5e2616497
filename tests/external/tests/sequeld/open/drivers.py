"""Uses open transactions and COPY through a driver, and prints what it observes.

Usage: drivers.py DRIVER URL all|portable
"""

import asyncio
import io
import sys
from pathlib import Path

import asyncpg
import psycopg
import psycopg2

DRIVER, URL, WHAT = sys.argv[1:]


def statements():
    text = (Path(__file__).parent / "transactions.sql").read_text()
    if WHAT == "portable":
        text = text.split("\n-- PostgreSQL only")[0]
    return [line for line in text.splitlines() if line and not line.startswith("--")]


def converse(connection, **options):
    """With psycopg2 in the simple protocol, and with psycopg in the extended one."""
    connection.autocommit = True
    for sql in statements():
        cursor = connection.cursor()
        try:
            cursor.execute(sql, **options)
            rows = [[str(value) for value in row] for row in cursor.fetchall()] if cursor.description else None
            result = cursor.statusmessage, rows
        except (psycopg.Error, psycopg2.Error) as error:
            result = error.diag.sqlstate
        print(sql, result, int(connection.info.transaction_status))


def failure(action):
    try:
        action()
    except (psycopg.Error, psycopg2.Error) as error:
        return error.diag.sqlstate
    return "no error"


def with_psycopg2():
    converse(psycopg2.connect(URL))
    connection = psycopg2.connect(URL)
    cursor = connection.cursor()
    cursor.execute("CREATE TABLE p (n int PRIMARY KEY)")
    cursor.executemany("INSERT INTO p VALUES (%s)", [(1,), (2,)])
    connection.commit()
    cursor.execute("INSERT INTO p VALUES (3); INSERT INTO p VALUES (4); SELECT count(*) FROM p")
    print(cursor.fetchall(), failure(lambda: cursor.execute("INSERT INTO p VALUES (5); INSERT INTO p VALUES (1); COMMIT")))
    connection.rollback()
    connection.autocommit = True
    # SQLite has no ROLLBACK without BEGIN.
    undone = "DELETE FROM p; ROLLBACK" if WHAT == "all" else "BEGIN; DELETE FROM p; ROLLBACK"
    for sql in [undone, "INSERT INTO p VALUES (6); BEGIN; INSERT INTO p VALUES (7)", "COMMIT"]:
        cursor.execute(sql)
    # It is larger than a batch of the log.
    cursor.execute("INSERT INTO p VALUES " + ",".join(f"({n})" for n in range(1_000_000, 1_100_000)))
    if WHAT == "all":
        cursor.copy_expert("COPY p FROM STDIN", io.StringIO("10\n11\n"))
        print(cursor.rowcount, failure(lambda: cursor.copy_expert("COPY p FROM STDIN", io.StringIO("12\nx\n"))))
        print(failure(lambda: cursor.copy_expert("COPY missing FROM STDIN", io.StringIO("1\n"))))
        cursor.copy_expert("BEGIN; COPY p FROM STDIN; COMMIT", io.StringIO("13\n"))
    cursor.execute("SELECT count(*), sum(n) FROM p")
    print(cursor.fetchall())


def with_psycopg():
    converse(psycopg.connect(URL), prepare=True)
    with psycopg.connect(URL) as connection:
        connection.execute("CREATE TABLE p (n int PRIMARY KEY, v text)")
        with connection.cursor() as cursor:
            cursor.executemany("INSERT INTO p VALUES (%s, %s) RETURNING n", [(n, "many") for n in range(20)], returning=True)
            print([cursor.fetchone()[0] for _ in cursor.results()])
        connection.commit()
        with connection.transaction():
            connection.execute("DELETE FROM p WHERE n < %s", [5])
            with connection.transaction():
                connection.execute("DELETE FROM p")
                raise psycopg.Rollback
            with connection.cursor("named") as cursor:
                cursor.itersize = 4
                for (n,) in cursor.execute("SELECT n FROM p ORDER BY n"):
                    connection.execute("UPDATE p SET v = %s WHERE n = %s", [f"seen {n}", n])

        def pipeline():
            with connection.pipeline():
                for n in (30, 31, 30):
                    connection.execute("INSERT INTO p VALUES (%s, 'piped')", [n])
                    connection.commit()

        print(failure(pipeline))
        connection.rollback()
        if WHAT == "all":
            copy_with_psycopg(connection)
        print(connection.execute("SELECT n, v FROM p ORDER BY n").fetchall())


def copy_with_psycopg(connection):
    def copy(rows, options="", error=None):
        with connection.cursor().copy(f"COPY p FROM STDIN {options}") as target:
            target.set_types(["int4", "text"])
            for row in rows:
                target.write_row(row)
            if error:
                raise error

    copy([(40, "tab\there"), (41, None)])
    copy([(42, "binary")], "(FORMAT binary)")
    with connection.transaction():
        copy([(43, "undone")], error=psycopg.Rollback())
    connection.execute("SAVEPOINT a")
    print(failure(lambda: copy([(44, "a"), (44, "b")])))
    connection.execute("ROLLBACK TO a")
    connection.commit()
    print(failure(lambda: copy([(45, "not truncated")], "(FREEZE)")))
    connection.rollback()


async def with_asyncpg():
    connection = await asyncpg.connect(URL)
    await connection.execute("CREATE TABLE p (n int PRIMARY KEY, v text)")
    async with connection.transaction():
        await connection.executemany("INSERT INTO p VALUES ($1, $2)", [(n, "many") for n in range(200)])
        print(await connection.fetchval("UPDATE p SET v = $1 WHERE n = $2 RETURNING n", "one", 7))
        try:
            async with connection.transaction():
                await connection.execute("DELETE FROM p WHERE n > $1", 7)
                await connection.execute("INSERT INTO p VALUES ($1, $2)", 1, "duplicate")
        except asyncpg.UniqueViolationError as error:
            print(error.sqlstate)
    async with connection.transaction(isolation="serializable"):
        await connection.execute("UPDATE p SET v = $1 WHERE n = $2", "first", 0)
        async for row in connection.cursor("SELECT n FROM p WHERE n > $1 ORDER BY n", 99, prefetch=30):
            await connection.execute("DELETE FROM p WHERE n = $1", row["n"])
    if WHAT == "all":
        print(await connection.copy_records_to_table("p", records=[(1_000 + n, "x" * 100) for n in range(30_000)]))
        async with connection.transaction():
            await connection.execute("CREATE TYPE mood AS ENUM ('glad'); CREATE TABLE m (one mood, many mood[])")
            print(await connection.fetchval("INSERT INTO m VALUES ($1, $2) RETURNING one", "glad", ["glad"]))
            print(await connection.copy_records_to_table("m", records=[("glad", ["glad"])]))
        print([tuple(row) for row in await connection.fetch("SELECT one::text, many::text FROM m")])
    print(tuple(await connection.fetchrow("SELECT count(*), sum(n) FROM p")))
    await connection.close()


{"psycopg2": with_psycopg2, "psycopg": with_psycopg, "asyncpg": lambda: asyncio.run(with_asyncpg())}[DRIVER]()
print("all is well")
