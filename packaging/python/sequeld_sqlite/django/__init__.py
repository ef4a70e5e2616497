"""The Django backend: `"ENGINE": "sequeld_sqlite.django"`."""
