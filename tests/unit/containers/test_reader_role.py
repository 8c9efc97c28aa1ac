"""The step that creates the catalog's role for readers, against a real PostgreSQL."""

import subprocess
import sys
from contextlib import closing

import psycopg2
import pytest
from sqlalchemy import make_url

from tests.support.servers.postgres import running_postgres
from tests.unit.containers.configuration import ROOT

pytestmark = pytest.mark.ci


@pytest.fixture
def owner():
    with running_postgres() as uri:
        yield make_url(uri)


def set_up(owner, reader_password):
    variables = {
        "PGHOST": owner.host,
        "PGPORT": str(owner.port),
        "PGDATABASE": owner.database,
        "PGUSER": owner.username,
        "PGPASSWORD": owner.password,
        "CATALOG_READER_PASSWORD": reader_password,
    }
    command = [sys.executable, ROOT / "docker/catalog/reader.py"]
    return subprocess.run(command, env=variables, capture_output=True, text=True, check=False)


def execute(login, statement):
    arguments = login.translate_connect_args(username="user")
    with closing(psycopg2.connect(**arguments)) as connection, connection, connection.cursor() as cursor:
        cursor.execute(statement)


def test_a_catalog_that_has_tables_but_no_role_is_mended_and_the_step_can_be_repeated(owner):
    execute(owner, "CREATE TABLE earlier (n int)")
    for password in ("first", "it's another"):
        done = set_up(owner, password)
        assert done.returncode == 0, done.stderr
    execute(owner, "CREATE TABLE later (n int)")

    reader = owner.set(username="reader", password="it's another")
    execute(reader, "SELECT * FROM earlier, later")
    for writing in ("INSERT INTO earlier VALUES (1)", "DELETE FROM later", "CREATE TABLE own (n int)"):
        with pytest.raises(psycopg2.errors.InsufficientPrivilege):
            execute(reader, writing)
    with pytest.raises(psycopg2.OperationalError, match="password"):
        execute(reader.set(password="first"), "SELECT 1")


def test_a_changed_password_of_the_owner_is_named_as_the_cause(owner):
    done = set_up(owner.set(password="changed"), "first")
    assert done.returncode == 1
    assert "CATALOG_PASSWORD is the one with which its volume was made" in done.stderr
