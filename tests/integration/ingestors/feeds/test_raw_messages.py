"""The files of raw messages: their bounds, their faults, and what a reader makes of them."""

import gzip
import io
import json
import os
import shutil
import threading
import time
from itertools import groupby
from types import SimpleNamespace

import msgspec
import pytest

from ingestors.captures.folder import RawFolder, RawRetentionLimits
from ingestors.captures.keeper import RawMessageRecorder
from ingestors.captures.reader import read_captures
from ingestors.captures.streams import RawStream, install_response_recorder
from ingestors.clock import system_clock
from ingestors.exchanges.registry import segment_of
from ingestors.settings import IngestorSettings
from relay.disk.budget import Budget
from relay.disk.usage import RAW_FOLDER, write_budget
from relay.files.capture_lines import ANSWER, NOTE, format_capture_line, message_of, parse_line
from relay.files.captures import CaptureOptions
from relay.files.raw.extract import RawSelection, write_capture
from relay.model.kinds.registry import KINDS
from relay.model.ranges import Range
from relay.observability import Counters
from relay.protocol.v1.book_pb2 import BookUpdate, Quote
from tests.support.exchanges.stand_in import in_loop
from tests.support.feeds.live import listing
from tests.support.processes import eventually

BTC = listing("BTC/USDT.BINANCE", "BTCUSDT")
DAY_NS = 86_400 * 10**9
SOURCE = {"exchange": "BINANCE", "kind": "tick", "is_sequenced": False, "is_simulated": False}


def open_stream():
    url = "wss://user:password@example.invalid/path-key"
    stream = RawStream("BINANCE|tick|0", url, SOURCE, wall_ns=time.time_ns, on_full=lambda: None)
    stream.add(BTC)
    return stream, stream.opened(1, "/ws?apiKey=query-key")


def capture(folder):
    file = io.BytesIO()
    now_ns = time.time_ns()
    write_capture(folder, RawSelection(str(BTC.ticker), Range(now_ns - DAY_NS, now_ns), "tick"), file)
    return gzip.decompress(file.getvalue())


def pieces(folder):
    """Return the messages of each unbroken piece."""
    found = []
    for line in map(parse_line, capture(folder).split(b"\n")[:-1]):
        if b'"listing"' in line.text:
            found.append([])
        elif not line.arrow:
            found[-1].append(message_of(line.text))
    return found


def test_binary_messages_that_would_form_a_character_together_are_each_encoded():
    _, connection = open_stream()
    connection.take()
    halves = [b"BTCUSDT\xe5\xb8", b"\x81BTCUSDT"]
    connection.received(halves, time.time_ns())
    lines = b"".join(connection.take()).decode().split("\n")[1:]
    assert [message_of(parse_line(line.encode()).text) for line in lines] == halves


def test_one_markets_messages_come_back_without_secrets_and_a_damaged_block_breaks_the_connection(tmp_path):
    stream, connection = open_stream()
    folder = RawFolder(tmp_path, RawRetentionLimits(DAY_NS, 0.5), [b"echoed-key"])
    odd = [b'{"s":"BTCUSDT","x":"\xe5\xb8\x81"}', b"\x00\xff\nBTCUSDT", b"BTCUSDT is\nno JSON"]
    reads = [[b'["BTCUSDT","echoed-key"]', b'["WBTCUSDT"]', b'["ETHUSDT"]'], odd, *[[b'["BTCUSDT"]']] * 3]
    sizes = []
    for messages in reads:
        connection.received(messages, time.time_ns())
        sizes.append(folder.write([stream.take()]))
    [path] = tmp_path.iterdir()
    data = bytearray(path.read_bytes())
    data[sum(sizes[:3]) - 5] ^= 1
    # The last block is cut short, as by SIGKILL or for a reader during the write.
    path.write_bytes(data[:-7])
    folder.close()
    assert pieces(tmp_path) == [[b'["BTCUSDT","**********"]', *odd], [b'["BTCUSDT"]']]
    assert b"-key" not in capture(tmp_path)
    assert b"password" not in capture(tmp_path)


def test_the_oldest_files_go_for_age_for_size_and_for_a_filling_disk(tmp_path, monkeypatch):
    disk = SimpleNamespace(total=10**6, free=10**6)
    monkeypatch.setattr(shutil, "disk_usage", lambda _: disk)
    old = tmp_path / "20200101T000000Z-ab-0.capture.zst"
    foreign = tmp_path / "notes.txt"
    for path in (old, foreign):
        path.write_bytes(b"x")
        os.utime(path, (0, 0))
    stream, connection = open_stream()
    folder = RawFolder(tmp_path, RawRetentionLimits(DAY_NS, 0.05), [])

    def write(number):
        connection.received([b'["BTCUSDT",%d,"%b"]' % (number, os.urandom(1_000).hex().encode())], time.time_ns())
        folder.write([stream.take()])

    write(0)
    assert not old.exists()
    for number in range(1, 80):
        write(number)
    assert 40_000 < sum(path.stat().st_size for path in tmp_path.iterdir()) <= 50_001
    assert pieces(tmp_path)[-1][-1].startswith(b'["BTCUSDT",79,')
    disk.free = 1_000
    folder.sweep(time.time_ns())
    with pytest.raises(OSError, match="nearly full"):
        write(80)
    assert list(tmp_path.iterdir()) == [foreign]


def test_raw_messages_keep_to_their_share_of_the_data_folders_budget(tmp_path, monkeypatch):
    def write(number):
        connection.received([b'["BTCUSDT",%d,"%b"]' % (number, os.urandom(1_000).hex().encode())], time.time_ns())
        folder.write([stream.take()])

    def allow(size_bytes):
        write_budget(tmp_path, Budget(0, True, 0, 0, raw_bytes_max=size_bytes, log_bytes_max=0, yielding_bytes=0))
        folder.sweep(time.time_ns())

    monkeypatch.setattr(shutil, "disk_usage", lambda _: SimpleNamespace(total=10**9, free=10**9))
    (tmp_path / "run").mkdir()
    stream, connection = open_stream()
    folder = RawFolder(tmp_path / RAW_FOLDER, RawRetentionLimits(DAY_NS, 0.05), [])
    allow(20_000)
    for number in range(40):
        write(number)
    assert 15_000 < sum(path.stat().st_size for path in (tmp_path / RAW_FOLDER).iterdir()) <= 20_000
    allow(0)
    assert not any((tmp_path / RAW_FOLDER).iterdir())
    with pytest.raises(OSError, match="budget"):
        write(40)
    allow(None)
    write(41)
    folder.close()


@in_loop
async def test_a_disk_that_hangs_costs_messages_and_never_a_wait(tmp_path, monkeypatch):
    works = threading.Event()
    write = RawFolder.write
    monkeypatch.setattr(RawFolder, "write", lambda *arguments: works.wait() and write(*arguments))
    monkeypatch.setattr("ingestors.captures.keeper._QUEUED_BYTES_MAX", 1)
    counters = Counters()
    keeper = RawMessageRecorder(IngestorSettings(raw_path=tmp_path), [], clock=system_clock(), counters=counters)
    stream = keeper.stream("BINANCE", "", "tick", "wss://example.invalid")
    stream.add(BTC)
    connection = stream.opened(1, "")
    warnings = []
    monkeypatch.setattr(
        "ingestors.captures.keeper._LOG", SimpleNamespace(warning=lambda _, **said: warnings.append(said))
    )
    for number in (1, 2, 2):
        connection.received([b'["BTCUSDT",%d]' % number], time.time_ns())
        keeper.flush()
    assert [one["reason"] for one in warnings] == ["the disk is slower than the feeds"]
    assert counters.get("raw.dropped.bytes") > 0
    monkeypatch.setattr("ingestors.captures.keeper._QUEUED_BYTES_MAX", 10**6)
    works.set()
    connection.received([b'["BTCUSDT",3]'], time.time_ns())
    await keeper.close()
    await eventually(lambda: len(pieces(tmp_path)) == 2, what="both blocks")
    assert pieces(tmp_path) == [[b'["BTCUSDT",1]'], [b'["BTCUSDT",3]']]


def test_only_real_exchanges_keep_them_by_default():
    assert IngestorSettings().kept_raw_days == 3
    assert IngestorSettings(simulation_url="http://127.0.0.1:1").kept_raw_days == 0


@in_loop
async def test_parsing_again_knows_a_first_quote_from_rest_and_a_channel_that_was_mute(tmp_path):
    ticker = str(BTC.ticker)
    keeper = RawMessageRecorder(IngestorSettings(raw_path=tmp_path), [], clock=system_clock(), counters=Counters())
    stream = keeper.stream("BINANCE", "", "quote", "wss://example.invalid")
    stream.add(BTC)
    connection = stream.opened(1, "")
    began_ns = time.time_ns()
    first = Quote(ticker=ticker, timestamp=began_ns + 1, received_at=began_ns + 1, bid_price=1, bid_amount=1)

    def receive(sequence):
        data = {"u": sequence, "s": "BTCUSDT", "b": "1", "B": str(sequence), "a": "2", "A": "1"}
        connection.received([json.dumps({"stream": "btcusdt@bookTicker", "data": data}).encode()], time.time_ns())

    connection.sent(b'{"method":"SUBSCRIBE","params":["btcusdt@bookTicker"]}')
    connection.note({"channel": ticker, "quote": first.SerializeToString()})
    receive(2)
    connection.note({"channel": "ETH/USDT.BINANCE", "is_mute": True})
    receive(3)
    connection.note({"channel": ticker, "is_mute": True})
    receive(7)
    receive(8)
    connection.note({"channel": ticker, "is_unproved": True})
    receive(9)
    receive(10)
    await keeper.close()
    with (tmp_path / "capture.gz").open("wb") as file:
        write_capture(tmp_path, RawSelection(ticker, Range(began_ns, time.time_ns()), "quote"), file)
    rows = []
    sink = SimpleNamespace(on_row=lambda _, __, body: rows.append(Quote.FromString(body)), on_proved=lambda *_: None)
    read_captures([tmp_path / "capture.gz"], CaptureOptions(), sink)
    runs = [[row.sequence for _, row in run] for _, run in groupby(enumerate(rows), lambda one: one[1].number - one[0])]
    assert runs == [[0, 2, 3], [7, 8], [9, 10]]


@in_loop
async def test_parsing_again_knows_the_range_of_a_shallow_snapshot_and_follows_its_deepening(tmp_path):
    ticker = str(BTC.ticker)
    keeper = RawMessageRecorder(IngestorSettings(raw_path=tmp_path), [], clock=system_clock(), counters=Counters())
    stream = keeper.stream("BINANCE", "", "book", "wss://example.invalid", is_cumulative=True)
    stream.add(BTC)
    connection = stream.opened(1, "")
    began_ns = time.time_ns()
    gate = SimpleNamespace(url="https://example.invalid")
    install_response_recorder(gate)

    async def answer(_listing, limit, sequence):
        bids = [[str(5_000 - level), "1"] for level in range(limit)]
        body = json.dumps({"lastUpdateId": sequence, "bids": bids, "asks": [["5001", "1"]]})
        gate.on_answer(f"https://example.invalid/api/v3/depth?symbol=BTCUSDT&limit={limit}", body.encode())

    def receive(sequence):
        levels = {"b": [["5000", str(sequence)]], "a": []}
        data = {"e": "depthUpdate", "E": time.time_ns() // 1_000, "s": "BTCUSDT", "U": sequence, "u": sequence} | levels
        connection.received([json.dumps({"stream": "btcusdt@depth@100ms", "data": data}).encode()], time.time_ns())

    connection.sent(b'{"method":"SUBSCRIBE","params":["btcusdt@depth@100ms"]}')
    await stream.with_response_recording(answer)(BTC, 100, 1)
    for sequence in (2, 3, 4):
        receive(sequence)
    await stream.with_response_recording(answer)(BTC, 1_000, 3)
    receive(5)
    await keeper.close()
    with (tmp_path / "capture.gz").open("wb") as file:
        write_capture(tmp_path, RawSelection(ticker, Range(began_ns, time.time_ns()), "book"), file)
    rows = []
    sink = SimpleNamespace(
        on_row=lambda _, __, body: rows.append(BookUpdate.FromString(body)),
        on_proved=lambda *_: None,
        on_count=lambda *_: None,
    )
    read_captures([tmp_path / "capture.gz"], CaptureOptions(), sink)
    snapshots = [row for row in rows if row.kind == BookUpdate.SNAPSHOT]
    assert [row.complete_from // 10**row.price_decimals for row in snapshots] == [4_901, 4_001]


def parsed_again(folder, ticker, segment, kind, lines):
    """Return the rows and the counts of one connection. Each line is an arrow, seconds, JSON and a URL's path."""
    start_ns = 1_750_000_000 * 10**9
    source = {"exchange": "BINANCE", "segment": segment, "kind": kind, "settings": {}}
    market = msgspec.to_builtins(listing(ticker, "BTCUSDT"))
    head = {"source": source, "listing": market, "stream": "a", "start_ns": start_ns, "end_ns": start_ns + DAY_NS}
    with (folder / "capture").open("wb") as file:
        for arrow, seconds, value, path in [(NOTE, 0, head, ""), *lines]:
            time_ns = start_ns + round(seconds * 10**9)
            file.write(
                format_capture_line(f"https://example.invalid{path}", arrow, time_ns, json.dumps(value).encode())
                + b"\n"
            )
    rows = []
    counts = []
    sink = SimpleNamespace(
        on_row=lambda _, __, body: rows.append(KINDS[kind].message.FromString(body)),
        on_proved=lambda *_: None,
        on_count=lambda _, name: counts.append(name),
    )
    read_captures([folder / "capture"], CaptureOptions(), sink)
    return rows, counts


def test_parsing_again_keeps_the_late_quotes_of_a_stall_and_proves_no_time_between_them(tmp_path):
    def quote(seconds, sequence):
        data = {"u": sequence, "s": "BTCUSDT", "b": "1", "B": str(sequence), "a": "2", "A": "1"}
        return b"", seconds, {"stream": "btcusdt@bookTicker", "data": data}, ""

    stall = NOTE, 9, {"silent_ns": 7 * 10**9}, ""
    lines = [quote(1, 1), quote(2, 2), stall, quote(9, 3), quote(9, 4), quote(9.1, 5), quote(11, 6)]
    rows, counts = parsed_again(tmp_path, "BTC/USDT.BINANCE", "", "quote", lines)
    runs = [[row.sequence for _, row in run] for _, run in groupby(enumerate(rows), lambda one: one[1].number - one[0])]
    assert runs == [[1, 2], [3], [4], [5, 6]]
    assert counts == []


@pytest.mark.parametrize(
    ("reason", "expected"),
    [
        ("closed by the exchange with 1001 ", [[1, 2], [3], [4]]),
        ("ended without a close frame (1006)", [[1, 2], [3], [4]]),
        ("the exchange broke the protocol: frames out of turn, compressed, or too many bytes", [[1, 2], [3], [4]]),
        ("not needed any more", [[1, 2, 3, 4]]),
    ],
)
def test_parsing_again_proves_no_time_with_quotes_that_were_read_with_their_connections_end(tmp_path, reason, expected):
    def quote(seconds, sequence):
        data = {"u": sequence, "s": "BTCUSDT", "b": "1", "B": str(sequence), "a": "2", "A": "1"}
        return b"", seconds, {"stream": "btcusdt@bookTicker", "data": data}, ""

    lines = [quote(1, 1), quote(2, 2), quote(4, 3), quote(4.001, 4), (NOTE, 4.002, {"ended": reason}, "")]
    rows, _ = parsed_again(tmp_path, "BTC/USDT.BINANCE", "", "quote", lines)
    runs = [[row.sequence for _, row in run] for _, run in groupby(enumerate(rows), lambda one: one[1].number - one[0])]
    assert runs == expected


def test_parsing_again_keeps_polled_open_interest_for_three_minutes_as_the_feed_does(tmp_path):
    def mark(seconds):
        time_ms = (1_750_000_000 + seconds) * 1_000 - 5
        data = {"e": "markPriceUpdate", "E": time_ms, "s": "BTCUSDT", "p": "100", "i": "100", "r": "0", "T": 0}
        return b"", seconds, {"stream": "btcusdt@markPrice@1s", "data": data}, ""

    ticker = "BTC/USDT:USDT.BINANCE"
    lines = [(ANSWER, 0, {"openInterest": "7"}, "/fapi/v1/openInterest"), mark(1), mark(179), mark(181)]
    rows, _ = parsed_again(tmp_path, ticker, segment_of(ticker), "derivative", lines)
    assert [row.open_interest for row in rows] == ["7", "7", ""]
