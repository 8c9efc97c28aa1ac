"""Books from the files of public archives go only into missing time, and equal the exchange's."""

import io
import tarfile
from collections import Counter

import pyarrow.compute as pc
import pytest

from ingestors.simulation import archive_files
from ingestors.simulation.faults import FaultKind, HttpFault
from relay.errors import SettingsError
from relay.model.books.updates import update_pages
from relay.model.ranges import Range
from relay.model.tickers import parse_ticker
from relay.protocol.v1.work_pb2 import DataRequest
from spark_jobs.imports.job import ImportRequest, run_import
from tests.support.exchanges.archives import DAY, MIDNIGHT, ArchiveLake, S, unzipped

BYBIT = "BTC/USDT:USDT.BYBIT"
OKX = "BTC/USDT:USDT.OKX"
STEP = S // 10
AROUND = Range(MIDNIGHT - 8 * S, MIDNIGHT + 9 * S)
EARLY = Range(MIDNIGHT + 2 * S, MIDNIGHT + 9 * S)


@pytest.fixture
def lake(tmp_path, monkeypatch):
    monkeypatch.setattr(archive_files, "_DETAILED_NS", 10 * S)
    monkeypatch.setattr(archive_files, "_SUMMED_NS", DAY // 4)
    return ArchiveLake(tmp_path)


def steps(span):
    return [*range(span.start_ns, span.end_ns, STEP), span.end_ns - 1]


def with_lines(change):
    def changed(_name, packed):
        return archive_files.zipped("books.data", b"\n".join(change(unzipped(packed))))

    return changed


@pytest.mark.parametrize("ticker", [BYBIT, "ETH/USDT.BYBIT"])
def test_books_across_midnight_equal_the_exchanges_and_name_their_source(lake, ticker):
    cost = lake.fetch_missing(ticker, "book", AROUND, type=DataRequest.PAST_COST)
    assert (cost.message, cost.file_count) == ("books from BYBIT, in 2 archive files", 2)
    result = lake.fetch_missing(ticker, "book", AROUND)
    assert (result.success, result.code) == (True, "")
    lake.check_books(ticker, steps(AROUND))
    assert lake.proved_of(ticker, "book") == [AROUND]
    rows = lake.rows(ticker, "book")
    assert lake.span_sources(ticker, "book") == set(rows["fetched_from"].to_pylist()) == {"archive:bybit"}
    assert set(rows["received_ns"].to_pylist()) == {0}
    assert not list((lake.folder / "downloads").glob("*/*/*"))


def test_only_holes_are_filled_and_stored_rows_stay(lake):
    parts = [Range(MIDNIGHT + 3 * S + 17, MIDNIGHT + 4 * S), Range(MIDNIGHT + 6 * S, MIDNIGHT + 7 * S + 5)]
    for part in parts:
        lake.fetch_missing(BYBIT, "book", part)
    before = lake.rows(BYBIT, "book").to_pylist()
    # Two fetches of the same holes reach the job together, and a third afterwards.
    lake.fetch_missing(BYBIT, "book", EARLY, stores=False)
    lake.fetch_missing(BYBIT, "book", EARLY)
    rows = lake.rows(BYBIT, "book")
    lake.proved_of = lambda *_: []
    lake.fetch_missing(BYBIT, "book", EARLY)
    assert lake.rows(BYBIT, "book") == rows
    assert [row for row in rows.to_pylist() if row in before] == before
    lake.check_books(BYBIT, steps(EARLY))
    pages = [updates for updates, _, _ in update_pages(lake.book_reader(BYBIT), EARLY)]
    deltas = [row["time_ns"] for page in pages for row in page.to_pylist() if row["kind"] == "DELTA"]
    assert deltas == list(range(EARLY.start_ns, EARLY.end_ns, STEP))


def test_records_that_are_stored_one_at_a_time_lose_no_update(lake, monkeypatch):
    monkeypatch.setattr("ingestors.fetch.engine.past_books._RECORD_BYTES", 1)
    monkeypatch.setattr("relay.model.books.journal._CHECKPOINT_RATIO", 1)
    lake.fetch_missing(BYBIT, "book", EARLY, stores=False)
    for _ in range(3):
        lake.past.turn(cores=1, cut=lambda start, end: min(start + 1, end))
    lake.past.turn()
    rows = lake.rows(BYBIT, "book")
    assert Counter(rows["kind"].to_pylist())["SNAPSHOT"] > 2
    is_delta = pc.and_(pc.equal(rows["kind"], "DELTA"), pc.greater(pc.list_value_length(rows["bid_prices"]), 0))
    assert rows.filter(is_delta)["time_ns"].to_pylist() == list(range(EARLY.start_ns, EARLY.end_ns, STEP))
    assert lake.proved_of(BYBIT, "book") == [EARLY]


@pytest.mark.parametrize("replacement", [[], [b'{"topic":"orderbook.200.BTCUSDT","ty']], ids=["missing", "cut"])
def test_after_a_lost_line_the_book_stays_missing(lake, replacement):
    lake.change = with_lines(lambda lines: [*lines[:40], *replacement, *lines[41:]])
    result = lake.fetch_missing(BYBIT, "book", EARLY)
    lost = Range(MIDNIGHT + S + 39 * STEP + 1, EARLY.end_ns)
    assert lake.missing(BYBIT, "book", EARLY) == lake.unknown_book(BYBIT, EARLY) == [lost]
    assert (result.code, result.expected_ns) == ("NO_DATA", 0)
    assert result.message.startswith("BYBIT's archive does not prove the books of")


def test_repeated_lines_are_taken_once(lake):
    lake.change = with_lines(lambda lines: [*lines[:40], *lines[35:]])
    lake.fetch_missing(BYBIT, "book", EARLY)
    lake.check_books(BYBIT, steps(EARLY))


@pytest.mark.parametrize(
    "change",
    [
        lambda _, packed: packed[: len(packed) // 2],
        lambda *_: b"<html>",
        with_lines(lambda lines: [line.replace(b"BTCUSDT", b"ETHUSDT") for line in lines]),
    ],
    ids=["cut", "page", "other market"],
)
def test_a_damaged_file_stores_nothing_and_is_named(lake, change):
    lake.change = change
    result = lake.fetch_missing(BYBIT, "book", EARLY)
    assert "has a damaged file 2026-03-0" in result.message
    assert (len(lake.rows(BYBIT, "book")), lake.proved_of(BYBIT, "book")) == (0, [])


def tarred(lines):
    text = b"\n".join(lines)
    member = tarfile.TarInfo("books.data")
    member.size = len(text)
    packed = io.BytesIO()
    with tarfile.open(fileobj=packed, mode="w:gz", compresslevel=1) as archive:
        archive.addfile(member, io.BytesIO(text))
    return packed.getvalue()


def untarred(packed):
    with tarfile.open(fileobj=io.BytesIO(packed)) as archive:
        return archive.extractfile(archive.next()).read().splitlines()


def test_repeated_lines_without_sequence_numbers_are_taken_once(lake):
    lake.change = lambda _, packed: tarred([*untarred(packed)[:40], *untarred(packed)[33:35], *untarred(packed)[40:]])
    lake.fetch_missing(OKX, "book", EARLY)
    lake.check_books(OKX, steps(EARLY))


@pytest.mark.parametrize("ticker", [BYBIT, OKX])
def test_a_wrong_checksum_behind_the_wanted_time_keeps_all_of_a_file_out(lake, tmp_path, ticker):
    paths = []

    def with_other_checksum(name, packed):
        lines = unzipped(packed) if ticker == BYBIT else untarred(packed)
        # The fetch has passed its range long before these lines end.
        lines += lines[-1:] * (3 * 2**20 // len(lines[-1]))
        whole = archive_files.zipped("books.data", b"\n".join(lines)) if ticker == BYBIT else tarred(lines)
        checksum = whole[14:18] if ticker == BYBIT else whole[-8:-4]
        paths.append(tmp_path / name)
        paths[-1].write_bytes(whole.replace(checksum, bytes(4)))
        return paths[-1].read_bytes()

    lake.change = with_other_checksum
    assert "CRC" in lake.fetch_missing(ticker, "book", EARLY).message
    with pytest.raises(SettingsError, match=r"is damaged: .*CRC"):
        run_import(ImportRequest(paths[:1], parse_ticker(ticker)), lake.settings.tables())
    assert len(lake.rows(ticker, "book")) == 0


def test_a_file_that_was_read_in_vain_is_downloaded_again_only_if_it_has_changed(lake, monkeypatch):
    """Each fetch has a new ingestor, as after a restart."""
    names = []
    late = Range(MIDNIGHT + 40 * S, MIDNIGHT + 41 * S)

    def without_a_line(name, packed):
        names.append(name)
        return with_lines(lambda lines: [*lines[:40], *lines[41:]])(name, packed)

    lake.change = without_a_line
    first = lake.fetch_missing(BYBIT, "book", late)
    again = lake.fetch_missing(BYBIT, "book", late)
    reason, _, flaws = first.message.partition("; its files have ")
    assert (again.code, again.message, len(names), "missing update" in flaws) == ("NO_DATA", reason, 1, True)
    lake.change = None
    monkeypatch.setattr(archive_files, "_DETAILED_NS", 12 * S)
    lake.fetch_missing(BYBIT, "book", late)
    assert lake.missing(BYBIT, "book", late) == []


def test_a_day_that_has_not_ended_is_expected_after_it(lake):
    lake.now_ns = MIDNIGHT + 600 * S
    result = lake.fetch_missing(BYBIT, "book", AROUND)
    assert lake.proved_of(BYBIT, "book") == [Range(AROUND.start_ns, MIDNIGHT + S + 1)]
    assert result.expected_ns == MIDNIGHT + DAY + 1_800 * S
    assert "should have 2026-03-05_BTCUSDT_ob200.data.zip at about 2026-03-06T00:30" in result.message


def test_a_fetch_that_the_host_interrupts_goes_on_with_the_file_that_it_lacks(lake):
    lake.faults = [HttpFault(kind=FaultKind.HTML, exchange="bybit", path="*2026-03-04*")]
    result = lake.fetch_missing(BYBIT, "book", AROUND)
    assert (result.success, result.code) == (False, "EXCHANGE_ERROR")
    assert lake.proved_of(BYBIT, "book") == [Range(MIDNIGHT + S, AROUND.end_ns)]
    lake.faults = []
    assert lake.fetch_missing(BYBIT, "book", AROUND).success
    lake.check_books(BYBIT, steps(AROUND))


def test_an_archive_that_is_off_says_how_to_switch_it_on(lake):
    lake.switches = ()
    result = lake.fetch_missing(BYBIT, "book", EARLY)
    assert result.code == "NOT_IMPLEMENTED"
    assert result.message.endswith("set RELAY_INGESTOR_PUBLIC_DATA=bybit-archive")


def test_okxs_books_come_through_its_index_and_end_with_the_files_last_update(lake):
    ticker = "BTC/USDT:USDT.OKX"
    lake.fetch_missing(ticker, "book", AROUND)
    # Nothing shows that the book did not change between one file's last update and the next file's snapshot.
    assert lake.missing(ticker, "book", AROUND) == [Range(MIDNIGHT - STEP + 1, MIDNIGHT)]
    lake.check_books(ticker, list(range(AROUND.start_ns, AROUND.end_ns, 3 * STEP)))
    assert lake.span_sources(ticker, "book") == {"archive:okx"}


@pytest.mark.parametrize(("ticker", "other"), [(BYBIT, "ETH/USDT:USDT.BYBIT"), ("BTC/USDT:USDT.OKX", "BTC/USDT.OKX")])
def test_an_import_reads_the_same_files(lake, tmp_path, ticker, other):
    paths = []

    def keep(name, packed):
        paths.append(tmp_path / name)
        paths[-1].write_bytes(packed)
        return packed

    lake.change = keep
    lake.fetch_missing(ticker, "book", EARLY)
    imported = ArchiveLake(tmp_path / "imported")
    imported.market = lake.market
    with pytest.raises(SettingsError, match=f"expected books of {other}, found those of BTC"):
        run_import(ImportRequest(paths, parse_ticker(other)), imported.settings.tables())
    run_import(ImportRequest(paths, parse_ticker(ticker)), imported.settings.tables())
    imported.check_books(ticker, [*steps(EARLY), MIDNIGHT + DAY - S])
    assert set(imported.rows(ticker, "book")["received_ns"].to_pylist()) == {0}
