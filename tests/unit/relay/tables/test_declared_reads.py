"""The declarations of reads fit the protocol and the local reader."""

import pytest

from relay.protocol.v1.read_pb2 import ReadRequest
from relay.tables.port import TableReader
from relay.tables.reader import LocalTableReader
from relay.tables.wire.declaration import DECLARED_READS


@pytest.mark.parametrize("kind", ReadRequest.Kind.keys())
def test_each_kind_of_request_is_declared_with_one_scope_and_one_paging(kind):
    reads = [read for read in DECLARED_READS if read.kind == ReadRequest.Kind.Value(kind)]
    assert len({(read.scope, read.page_by) for read in reads}) == 1


def test_the_local_reader_implements_every_public_read():
    names = [read.name for read in DECLARED_READS if not read.name.startswith("_")]
    assert [name for name in names if getattr(LocalTableReader, name) is getattr(TableReader, name)] == []
