"""Lets Django and SQLAlchemy speak SQLite's SQL to sequeld, over psycopg."""
