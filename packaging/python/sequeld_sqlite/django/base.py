"""Django's SQLite backend with a connection to sequeld in place of a file."""

from collections.abc import Iterable, Mapping, Sequence
from typing import Any, NoReturn, Self

import psycopg
from django.db import NotSupportedError
from django.db.backends.postgresql.client import DatabaseClient
from django.db.backends.sqlite3 import (
    base,
    creation,
    features,
    introspection,
    operations,
)

from .. import driver

Parameters = Sequence[Any] | Mapping[str, Any]

# libpq's names for Django's settings.
LIBPQ = {"NAME": "dbname", "USER": "user", "PASSWORD": "password", "HOST": "host", "PORT": "port"}


class Cursor(driver.Cursor):
    """Translates Django's placeholders, `%s` and `%(name)s`."""

    def execute(self, query: str, params: Parameters | None = None, **options: Any) -> Self:
        if params is None:
            return super().execute(query, **options)
        return super().execute(*numbered(query, params), **options)

    def executemany(self, query: str, params_seq: Iterable[Parameters], **options: Any) -> None:
        if bound := [numbered(query, params) for params in params_seq]:
            super().executemany(bound[0][0], [values for _, values in bound], **options)


def numbered(query: str, params: Parameters) -> tuple[str, Sequence[Any]]:
    if isinstance(params, Mapping):
        names = sorted(name for name in params if f"%({name})s" in query)
        return query % {name: f"${at}" for at, name in enumerate(names, 1)}, [params[name] for name in names]
    # Django's schema editor leaves a lone % in a default unescaped.
    return "%".join(part.replace("%s", "?") for part in query.split("%%")), params


class DatabaseCreation(creation.DatabaseCreation):
    def create_test_db(self, *arguments: Any, **options: Any) -> NoReturn:
        raise NotSupportedError("sequeld serves one database: run tests with django.db.backends.sqlite3")


class DatabaseFeatures(features.DatabaseFeatures):
    # The base class derives these from the client's version of SQLite.
    can_alter_table_drop_column = True
    can_return_columns_from_insert = True
    supports_json_field = True


class DatabaseIntrospection(introspection.DatabaseIntrospection):
    def get_table_list(self, cursor: Cursor) -> list[Any]:
        return [table for table in super().get_table_list(cursor) if not table.name.startswith(driver.OWN_TABLES)]


class DatabaseOperations(operations.DatabaseOperations):
    def last_executed_query(self, cursor: Cursor, sql: str, params: Parameters | None) -> str:
        # The base class sends a query, whose error in a failed transaction would hide the original one.
        return f"{sql} -- {params!r}" if params else sql


class DatabaseWrapper(base.DatabaseWrapper):
    display_name = "sequeld on SQLite"
    Database = psycopg
    client_class = DatabaseClient
    creation_class = DatabaseCreation
    features_class = DatabaseFeatures
    introspection_class = DatabaseIntrospection
    ops_class = DatabaseOperations

    def get_connection_params(self) -> dict[str, Any]:
        options = dict(self.settings_dict["OPTIONS"])
        self.transaction_mode = options.pop("transaction_mode", None)
        return {own: self.settings_dict[name] for name, own in LIBPQ.items() if self.settings_dict[name]} | options

    def get_new_connection(self, parameters: dict[str, Any]) -> driver.Connection:
        timeout, command = parameters.pop("timeout", None), parameters.pop("init_command", None)
        connection = driver.connect(**parameters)
        connection.begins_implicitly = False
        if timeout is not None:
            connection.execute(f"PRAGMA busy_timeout = {round(timeout * 1000)}")
        if command:
            connection.execute(command)
        return connection

    def get_database_version(self) -> tuple[int, ...]:
        self.ensure_connection()
        return driver.sqlite_version(self.connection)

    def create_cursor(self, name: str | None = None) -> Cursor:
        return Cursor(self.connection)

    def is_usable(self) -> bool:
        try:
            self.connection.execute("PRAGMA foreign_keys")
        except psycopg.Error:
            return False
        return True

    def _set_autocommit(self, autocommit: bool) -> None:
        self.connection.begins_implicitly = not autocommit
