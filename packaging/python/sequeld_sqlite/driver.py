"""A psycopg connection with the placeholders and the values of the module sqlite3."""

import datetime
import re
from collections.abc import Iterable, Sequence
from typing import Any, Self

import psycopg
from psycopg.abc import Buffer
from psycopg.adapt import Loader
from psycopg.pq import TransactionStatus
from psycopg.types.string import StrDumper, TextLoader

# The prefix of the tables in which sequeld keeps its position. Schema tools must leave them alone.
OWN_TABLES = "_sequel_"

# These statements never begin a transaction implicitly. Within one, PRAGMA foreign_keys would have no effect.
STANDALONE = re.compile(r"\s*(pragma|begin)\b", re.IGNORECASE)


class NumberLoader(Loader):
    """SQLite stores a NUMERIC value as an integer or a float."""

    def load(self, data: Buffer) -> int | float:
        text = bytes(data)
        return float(text) if b"." in text else int(text)


class Cursor(psycopg.RawCursor):
    """Passes `?` on to the server."""

    def execute(self, query: str, params: Sequence[Any] | None = None, **options: Any) -> Self:
        self._begin_before(query)
        return super().execute(query, stored(params) if params else None, **options)

    def executemany(self, query: str, params_seq: Iterable[Sequence[Any]], **options: Any) -> None:
        self._begin_before(query)
        super().executemany(query, map(stored, params_seq), **options)

    def _begin_before(self, query: str) -> None:
        is_idle = self.connection.info.transaction_status == TransactionStatus.IDLE
        if self.connection.begins_implicitly and is_idle and not STANDALONE.match(query):
            super().execute("BEGIN")


class Connection(psycopg.Connection):
    """psycopg itself stays in autocommit, since it would also begin a transaction before a pragma."""

    begins_implicitly = True


def connect(**parameters: Any) -> Connection:
    """Connects with libpq's parameters."""
    connection = Connection.connect(autocommit=True, cursor_factory=Cursor, **parameters)
    connection.adapters.register_dumper(str, StrDumper)
    connection.adapters.register_loader("numeric", NumberLoader)
    # Both frameworks convert these from SQLite's text.
    for name in "date", "timestamp", "timestamptz", "json", "uuid":
        connection.adapters.register_loader(name, TextLoader)
    return connection


def sqlite_version(connection: Connection) -> tuple[int, ...]:
    """The server's version of SQLite, from a text such as `15.0 (SQLite 3.50.1)`."""
    found = re.search(r"SQLite ([\d.]+)", connection.info.parameter_status("server_version") or "")
    if found is None:
        raise psycopg.NotSupportedError("this server is not sequeld on SQLite: use the backend for PostgreSQL")
    return tuple(map(int, found[1].split(".")))


def stored(values: Sequence[Any]) -> list[Any]:
    """Gives times the text that sqlite3 gives them, since SQLite compares them as text."""
    return [str(value) if isinstance(value, datetime.date | datetime.time) else value for value in values]
