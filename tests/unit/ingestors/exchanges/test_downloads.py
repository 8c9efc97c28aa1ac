"""A file of an archive is downloaded whole, or not at all."""

import gc
import hashlib

import httpx
import pytest

from ingestors.exchanges.archives import ArchiveError
from ingestors.exchanges.past.files.downloads import AbsentFileError, Downloads
from ingestors.exchanges.settings import ExchangeConfig, ExchangeSettings
from relay.errors import PeerError
from relay.observability import Counters
from tests.support.exchanges.stand_in import in_loop

URL = "http://127.0.0.1/files/day.zip?v=1"
MEGABYTE = 2**20
CONTENT = bytes(range(256)) * (3 * MEGABYTE // 256)


def downloads_of(folder, answer, **more):
    config = ExchangeConfig("ANY", ExchangeSettings(), download_folder=folder)
    return Downloads(config, Counters(), httpx.MockTransport(answer), **more)


async def broken():
    yield CONTENT[:MEGABYTE]
    raise httpx.ReadError("reset")


@pytest.mark.parametrize("version", [{"ETag": '"1"'}, {}], ids=["continued", "begun again"])
@in_loop
async def test_a_broken_download_is_completed_and_kept_for_the_next_hole(tmp_path, version):
    ranges = []

    def answer(request):
        ranges.append(request.headers.get("Range"))
        if len(ranges) == 1:
            return httpx.Response(200, headers=version, content=broken())
        return httpx.Response(206, content=CONTENT[MEGABYTE:]) if ranges[-1] else httpx.Response(200, content=CONTENT)

    downloads = downloads_of(tmp_path, answer)
    await downloads.get(URL)
    path = (await downloads.get(URL)).path
    assert (path.name, path.read_bytes() == CONTENT) == ("day.zip", True)
    assert ranges == [None, f"bytes={MEGABYTE}-" if version else None]
    downloads.forget(URL)
    gc.collect()
    assert not path.parent.exists()


@pytest.mark.parametrize(
    ("answer", "error"),
    [
        (lambda _: httpx.Response(404), AbsentFileError),
        (lambda _: httpx.Response(403), PeerError),
        (lambda _: httpx.Response(200, content=broken()), PeerError),
    ],
)
@in_loop
async def test_only_a_404_means_that_a_file_is_absent(tmp_path, answer, error):
    with pytest.raises(error):
        await downloads_of(tmp_path, answer).get(URL)


@in_loop
async def test_a_file_whose_checksum_differs_is_damaged(tmp_path):
    def answer(request):
        is_checksum = request.url.path.endswith(".CHECKSUM")
        return httpx.Response(200, content=hashlib.sha256(b"other").hexdigest().encode() if is_checksum else CONTENT)

    with pytest.raises(ArchiveError, match="checksum differs"):
        await downloads_of(tmp_path, answer, has_checksums=True).get("http://127.0.0.1/day.zip")
