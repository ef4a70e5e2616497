"""The SQLAlchemy dialect: `sqlite+sequeld://USER@HOST:PORT/NAME`."""

from types import ModuleType
from typing import Any

import psycopg
from sqlalchemy.dialects.sqlite.base import SQLiteDialect
from sqlalchemy.engine import URL, Connection

from . import driver as sequeld


class SequeldDialect(SQLiteDialect):
    driver = "sequeld"
    supports_statement_cache = True
    # PostgreSQL's protocol has no lastrowid, so new keys come from RETURNING.
    postfetch_lastrowid = False

    def __init__(self, dbapi: ModuleType | None = None, **options: Any) -> None:
        # The base class would ask the module for its version of SQLite. The server's has all features.
        super().__init__(**options)
        self.dbapi = dbapi

    @classmethod
    def import_dbapi(cls) -> ModuleType:
        return psycopg

    def create_connect_args(self, url: URL) -> tuple[list[Any], dict[str, Any]]:
        return [], {**url.translate_connect_args(username="user", database="dbname"), **url.query}

    def connect(self, **parameters: Any) -> sequeld.Connection:
        connection = sequeld.connect(**parameters)
        # Alembic's batch mode relies on this default of sqlite3 when it drops the old table.
        connection.execute("PRAGMA foreign_keys = OFF")
        return connection

    def do_ping(self, connection: sequeld.Connection) -> bool:
        # A query would begin a transaction.
        connection.execute("PRAGMA foreign_keys")
        return True

    def is_disconnect(self, error: Exception, connection: sequeld.Connection | None, cursor: object) -> bool:
        return connection is not None and connection.closed

    def get_isolation_level_values(self, connection: sequeld.Connection) -> list[str]:
        return ["SERIALIZABLE", "AUTOCOMMIT"]

    def get_isolation_level(self, connection: sequeld.Connection) -> str:
        return "SERIALIZABLE"

    def set_isolation_level(self, connection: sequeld.Connection, level: str) -> None:
        connection.begins_implicitly = level != "AUTOCOMMIT"

    def get_table_names(self, connection: Connection, schema: str | None = None, **options: Any) -> list[str]:
        names = super().get_table_names(connection, schema, **options)
        return [name for name in names if not name.startswith(sequeld.OWN_TABLES)]

    def _get_server_version_info(self, connection: Connection) -> tuple[int, ...]:
        return sequeld.sqlite_version(connection.connection.dbapi_connection)
