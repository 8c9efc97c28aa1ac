"""Creates the catalog's role ``reader``, for all who only read. Safe to repeat; updates the password.

The password comes from CATALOG_READER_PASSWORD, and the login of the tables' owner from PostgreSQL's PG… variables.
"""

import os
import sys
from contextlib import closing

import psycopg2


def main() -> None:
    """Let the role read the owner's tables, both those that exist and later ones."""
    try:
        connection = psycopg2.connect("", connect_timeout=30)
    except psycopg2.OperationalError as error:
        sys.exit(
            f"expected to log in to the catalog as its owner, got: {str(error).strip()}\n"
            "Check that the catalog runs, and that CATALOG_PASSWORD is the one with which its volume was made."
        )
    with closing(connection), connection, connection.cursor() as cursor:
        cursor.execute("SELECT FROM pg_roles WHERE rolname = 'reader'")
        if cursor.rowcount == 0:
            cursor.execute("CREATE ROLE reader")
        cursor.execute("ALTER ROLE reader LOGIN PASSWORD %s", [os.environ["CATALOG_READER_PASSWORD"]])
        cursor.execute("GRANT USAGE ON SCHEMA public TO reader")
        cursor.execute("GRANT SELECT ON ALL TABLES IN SCHEMA public TO reader")
        cursor.execute("ALTER DEFAULT PRIVILEGES IN SCHEMA public GRANT SELECT ON TABLES TO reader")


if __name__ == "__main__":
    main()
