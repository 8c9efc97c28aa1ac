"""Threat 13: clients hold no storage credentials, and the reader's own account can change nothing."""

import os
import subprocess
import sys
from dataclasses import replace
from pathlib import Path

import pytest
from pyarrow.fs import FileSelector, S3FileSystem

from relay.errors import AccessError, SettingsError
from relay.model.ranges import Range
from relay.protocol.envelope import encode
from relay.protocol.v1.read_pb2 import ReadMore, ReadPart, ReadRequest
from relay.tables import TableSettings
from relay.tables.writer import open_writable_tables
from relay.transport import SocketKind, new_context, open_socket
from tests.support.keys import Keys
from tests.support.processes import free_port, wait_until
from tests.support.servers.object_store import running_object_store
from tests.support.servers.reader import remote_tables, running_reader
from tests.support.stored.lake import add_ticks, lake_in

BTC, EVER = "BTC/USDT.BINANCE", Range(0, 2**62)


def s3(properties):
    return S3FileSystem(
        access_key=properties["s3.access-key-id"],
        secret_key=properties["s3.secret-access-key"],
        endpoint_override=properties["s3.endpoint"],
        region="us-east-1",
        allow_bucket_creation=True,
    )


def test_the_readers_account_cannot_write_delete_or_list_another_bucket(tmp_path, monkeypatch):
    monkeypatch.setenv("AWS_EC2_METADATA_DISABLED", "true")
    with running_object_store(tmp_path) as writer:
        accounts = {
            "S3_ACCESS_KEY": "writer",
            "S3_SECRET_KEY": "writer-secret",
            "S3_READER_ACCESS_KEY": "reader",
            "S3_READER_SECRET_KEY": "secret",
        }
        script = Path(__file__).parents[2] / "docker" / "objects" / "reader.py"
        subprocess.run([sys.executable, script, writer["s3.endpoint"], "lake"], env=os.environ | accounts, check=True)
        where = TableSettings(f"sqlite:///{tmp_path}/catalog.db", "s3://lake/warehouse", properties=writer)
        add_ticks(open_writable_tables(where), range(10))
        s3(writer).create_dir("other")
        reader = writer | {"s3.access-key-id": "reader", "s3.secret-access-key": "secret"}
        store = s3(reader)
        [data] = [
            one.path for one in store.get_file_info(FileSelector("lake", recursive=True)) if one.extension == "parquet"
        ]
        for attempt in (
            lambda: store.open_output_stream(data).close(),
            lambda: store.delete_file(data),
            lambda: store.get_file_info(FileSelector("other")),
        ):
            with pytest.raises(OSError, match="ACCESS_DENIED"):
                attempt()
        with running_reader(replace(where, properties=reader)) as at, remote_tables(at) as remote:
            assert len(remote.read_ticks(BTC, within=EVER)) == 10


def test_the_reader_checks_key_role_tickers_and_quota(tmp_path):
    keys = Keys(tmp_path / "keys")
    keys.add("alice", roles=["read"], tickers=["BTC/*"])
    keys.add("bob", roles=["subscribe"])
    keys.add("carol", roles=["read"], limits={"read_bytes_per_day": 1})
    add_ticks(open_writable_tables(lake_in(tmp_path)), range(10))
    with running_reader(lake_in(tmp_path), keys_folder=keys.path) as at:

        def outcome(user, read=lambda tables: tables.read_ticks(BTC, within=EVER)):
            with remote_tables(at, key=user and keys.file(user)) as tables:
                try:
                    return f"{len(read(tables))} rows"
                except AccessError as error:
                    return str(error)

        assert outcome("alice") == outcome("carol") == "10 rows"
        assert "relay keys limit carol read_bytes_per_day" in outcome("carol")
        assert "lacks the role read" in outcome("bob")
        for read in (
            lambda t: t.read_gaps("ETH/USDT.BINANCE"),
            lambda t: t.markets(),
            lambda t: t.send(ReadRequest(kind="PREMATURE_RANGES", ticker=BTC), is_one_page=False),
        ):
            assert "outside the ticker list" in outcome("alice", read)
        assert "key" in outcome(None)
        keys.revoke("alice")
        wait_until(lambda: "revoked" in outcome("alice"), what="the refusal")


def test_the_port_of_another_part_is_named_as_a_cause(relay):
    relay.keys.add("tunneller")
    key = relay.keys.file("tunneller")
    at = relay.client(key)._context.settings.requests_at
    with remote_tables(at, key=key) as tables, pytest.raises(AccessError, match=r"expected the reader .* host, port"):
        tables.bars_snapshot_id()


def test_a_reader_without_keys_stays_on_loopback(tmp_path):
    with (
        pytest.raises(SettingsError, match="relay keys init"),
        running_reader(lake_in(tmp_path), f"tcp://0.0.0.0:{free_port()}"),
    ):
        pass


def test_queued_reads_do_not_get_past_the_daily_quota(tmp_path):
    keys = Keys(tmp_path / "keys")
    key = keys.add("carol", limits={"read_bytes_per_day": 1, "reads": 1})
    add_ticks(open_writable_tables(lake_in(tmp_path)), range(10))
    with (
        running_reader(lake_in(tmp_path), keys_folder=keys.path) as at,
        new_context(key=key) as context,
        open_socket(context, SocketKind.DEALER, server="reader") as dealer,
    ):
        dealer.connect(at)
        for number in range(10):
            dealer.send_multipart(encode(ReadRequest(read_id=number, kind="TICKS", ticker=BTC, end=EVER.end_ns)))
        codes = []
        while len(codes) < 10 and dealer.poll(60_000):
            part = ReadPart.FromString(dealer.recv_multipart()[-1][1:])
            codes.append(part.error_code)
            if not part.error_code:
                dealer.send_multipart(encode(ReadMore(read_id=part.read_id, received=1)))
        audit = keys.path / "audit"
        wait_until(lambda: any("read_bytes_per_day" in one.read_text() for one in audit.iterdir()), what="the audit")
    assert codes == ["", *["QUOTA"] * 9]
