"""Django, SQLAlchemy and Alembic with their default settings.

Usage: applications.py migrate-django|migrate-alembic FOLDER PORT
       applications.py django|sqlalchemy FOLDER PORT NAME END

The last two make writes whose names begin with NAME until the file END exists, and print each with its fate: done or unknown.
They create the file NAME.started when they have loaded their libraries, or have failed to.
"""

import atexit
import os
import subprocess
import sys
import time
from pathlib import Path

ACTION, FOLDER, PORT = sys.argv[1:4]
URL = f"postgresql+psycopg://postgres@127.0.0.1:{PORT}/shop"
os.chdir(FOLDER)
sys.path.insert(0, FOLDER)
os.environ |= {"PORT": PORT, "DJANGO_SUPERUSER_PASSWORD": "secret"}

DATABASES = """
import os
DATABASES = {"default": {"ENGINE": "django.db.backends.postgresql", "NAME": "shop", "USER": "postgres",
    "HOST": "127.0.0.1", "PORT": os.environ["PORT"]}}
ALLOWED_HOSTS = ["testserver"]
"""
REVISION = """
import sqlalchemy as sa
from alembic import op
revision, down_revision = {!r}, {!r}
def upgrade():
    {}
def downgrade():
    {}
"""
REVISIONS = [
    (
        'op.create_table("orders", sa.Column("id", sa.Integer, primary_key=True), sa.Column("name", sa.Text, unique=True))',
        'op.drop_table("orders")',
    ),
    (
        (
            'op.add_column("orders", sa.Column("state", sa.Text, server_default="new")); '
            'op.create_table("lines", sa.Column("id", sa.Integer, primary_key=True), '
            'sa.Column("order_id", sa.Integer, sa.ForeignKey("orders.id")), '
            'sa.Column("at", sa.DateTime, server_default=sa.func.now()))'
        ),
        'op.drop_table("lines"); op.drop_column("orders", "state")',
    ),
]


def run(*arguments):
    subprocess.run([sys.executable, *arguments], check=True, stdout=sys.stderr)


def migrate_django():
    run("-m", "django", "startproject", "site_", ".")
    with Path("site_/settings.py").open("a") as settings:
        settings.write(DATABASES)
    run("manage.py", "migrate")
    run("manage.py", "createsuperuser", "--noinput", "--username", "admin", "--email", "admin@example.com")


def migrate_alembic():
    run("-m", "alembic", "init", "migrations")
    settings = Path("alembic.ini")
    settings.write_text(settings.read_text().replace("driver://user:pass@localhost/dbname", URL))
    for at, (upgrade, downgrade) in enumerate(REVISIONS):
        text = REVISION.format(f"r{at}", f"r{at - 1}" if at else None, upgrade, downgrade)
        Path(f"migrations/versions/r{at}.py").write_text(text)
    for step in (["upgrade", "head"], ["downgrade", "r0"], ["upgrade", "head"]):
        run("-m", "alembic", *step)


def announce_start():
    Path(f"{sys.argv[4]}.started").touch()


def attempts(write, error_type, recover):
    """A write that fails is not retried, since it may have been executed."""
    name, end = sys.argv[4], Path(sys.argv[5])
    announce_start()
    number = 0
    while not end.exists():
        number += 1
        try:
            write(f"{name}-{number}")
        except error_type as error:
            print(f"{name}-{number} unknown", flush=True)
            print(error, file=sys.stderr)
            recover()
            time.sleep(0.3)
        else:
            print(f"{name}-{number} done", flush=True)


def use_django():
    os.environ["DJANGO_SETTINGS_MODULE"] = "site_.settings"
    import django
    from django import db
    from django.test import Client

    django.setup()
    client = Client()
    # The first request loads the admin site, and the login hashes a password: both take seconds of processor time.
    assert client.post("/admin/login/", {"username": "admin", "password": "secret"}).status_code == 302

    def add_group(name):
        response = client.post("/admin/auth/group/add/", {"name": name, "permissions": [1, 2]})
        assert response.url == "/admin/auth/group/", response

    attempts(add_group, db.Error, db.connections.close_all)


def use_sqlalchemy():
    import sqlalchemy as sa
    from sqlalchemy import orm

    class Base(orm.DeclarativeBase):
        pass

    class Line(Base):
        __tablename__ = "lines"
        id = orm.mapped_column(sa.Integer, primary_key=True)
        order_id = orm.mapped_column(sa.ForeignKey("orders.id"))

    class Order(Base):
        __tablename__ = "orders"
        id = orm.mapped_column(sa.Integer, primary_key=True)
        name = orm.mapped_column(sa.Text)
        lines = orm.relationship(Line)

    engine = sa.create_engine(URL)

    def add_order(name):
        with orm.Session(engine) as session:
            session.add(Order(name=f"rolled back {name}"))
            session.flush()
            session.rollback()
            order = Order(name=name, lines=[Line(), Line()])
            session.add(order)
            session.flush()
            try:
                with session.begin_nested():
                    session.add(Order(name=name))
            except sa.exc.IntegrityError:
                order.lines.append(Line())
            seen = order.id
            session.commit()
            assert (order.id, len(order.lines)) == (seen, 3)

    attempts(add_order, (sa.exc.OperationalError, sa.exc.InternalError), engine.dispose)


if not ACTION.startswith("migrate"):
    atexit.register(announce_start)
{"migrate-django": migrate_django, "migrate-alembic": migrate_alembic, "django": use_django, "sqlalchemy": use_sqlalchemy}[
    ACTION
]()
