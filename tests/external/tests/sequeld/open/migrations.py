"""Rebuilds a table that others refer to, and prints all rows and definitions.

Usage: migrations.py django|alembic PORT|FILE
"""

import datetime
import decimal
import sys

TOOL, PLACE = sys.argv[1:]
BORN = datetime.datetime(1815, 12, 10, 1, 2, 3, 450000, datetime.UTC)
VALUES = {"born": BORN, "fee": decimal.Decimal("1.50"), "photo": b"\0\xff", "notes": {"a": [1]}, "is_known": True}


def with_django():
    import django
    from django.conf import settings
    from django.core.management import call_command
    from django.db import IntegrityError, connection, migrations, models
    from django.db.migrations.state import ProjectState

    database = {"ENGINE": "django.db.backends.sqlite3", "NAME": PLACE}
    if PLACE.isdigit():
        database = {"ENGINE": "sequeld_sqlite.django", "NAME": "shop", "HOST": "127.0.0.1", "PORT": PLACE}
    applications = ["django.contrib.auth", "django.contrib.contenttypes"]
    settings.configure(DATABASES={"default": database}, INSTALLED_APPS=applications, DEBUG=True)
    django.setup()
    from django.contrib.auth.models import Group, User

    # Django's own later migrations rebuild both tables of this relation.
    call_command("migrate", "auth", "0001", verbosity=0)
    User.objects.create(username="ann", last_login=BORN, date_joined=BORN).groups.add(Group.objects.create(name="staff"))
    call_command("migrate", verbosity=0)
    print(list(User.objects.filter(last_login=BORN).values_list("username", "groups__name", "date_joined")))

    def migrate(state, *operations):
        migration = migrations.Migration("step", "library")
        migration.operations = operations
        with connection.schema_editor() as editor:
            return migration.apply(state, editor)

    fields = {
        "name": models.TextField(null=True),
        "born": models.DateTimeField(),
        "fee": models.DecimalField(max_digits=5, decimal_places=2),
        "photo": models.BinaryField(),
        "notes": models.JSONField(),
        "is_known": models.BooleanField(),
    }
    key = ("id", models.AutoField(primary_key=True))
    state = migrate(
        ProjectState(),
        migrations.CreateModel("Author", [key, *fields.items()]),
        migrations.CreateModel("Book", [key, ("author", models.ForeignKey("library.Author", models.CASCADE))]),
        migrations.RunSQL("CREATE TABLE prize (author integer REFERENCES library_author ON DELETE CASCADE)"),
    )
    author = state.apps.get_model("library.Author").objects.create(**VALUES)
    author.book_set.create()
    connection.cursor().executemany("INSERT INTO prize VALUES (%(id)s)", [{"id": author.id}] * 2)
    state = migrate(
        state,
        migrations.AlterField("Author", "name", models.CharField(max_length=20, default="100%")),
        migrations.RenameModel("Author", "Writer"),
    )
    books = state.apps.get_model("library.Book").objects
    try:
        books.create(author_id=404)
    except IntegrityError:
        print("foreign keys are enforced again")
    print(list(state.apps.get_model("library.Writer").objects.values()), list(books.values()))
    print("children:", *connection.cursor().execute("SELECT count(*) FROM prize").fetchone())
    for table in connection.introspection.table_names():
        print(connection.cursor().execute("SELECT sql FROM sqlite_schema WHERE name = %s", [table]).fetchall())


def with_alembic():
    import sqlalchemy as sa
    from alembic.migration import MigrationContext
    from alembic.operations import Operations

    url = f"sqlite+sequeld://127.0.0.1:{PLACE}/shop" if PLACE.isdigit() else f"sqlite:///{PLACE}"
    engine = sa.create_engine(url, pool_pre_ping=True)
    types = {"name": sa.Text, "born": sa.DateTime, "fee": sa.Numeric(5, 2), "photo": sa.BLOB, "notes": sa.JSON}
    with engine.begin() as connection:
        op = Operations(MigrationContext.configure(connection))
        columns = [sa.Column(*column) for column in (types | {"is_known": sa.Boolean}).items()]
        author = op.create_table("author", sa.Column("id", sa.Integer, primary_key=True), *columns)
        book = op.create_table("book", sa.Column("author", sa.Integer, sa.ForeignKey("author.id", ondelete="CASCADE")))
        (key,) = connection.execute(author.insert().values(name="ada", **VALUES)).inserted_primary_key
        op.bulk_insert(book, [{"author": key}] * 2)
    with engine.begin() as connection:
        op = Operations(MigrationContext.configure(connection))
        with op.batch_alter_table("author") as batch:
            batch.alter_column("name", type_=sa.String(20), nullable=False)
            batch.create_unique_constraint("one_name", ["name"])
        with op.batch_alter_table("book") as batch:
            batch.alter_column("author", nullable=False)
    with engine.connect() as connection:
        schema = sa.MetaData()
        schema.reflect(connection)
        for table in schema.sorted_tables:
            print(sa.schema.CreateTable(table).compile(engine), connection.execute(table.select()).all())
        print("children:", connection.scalar(sa.select(sa.func.count()).select_from(book)))


{"django": with_django, "alembic": with_alembic}[TOOL]()
