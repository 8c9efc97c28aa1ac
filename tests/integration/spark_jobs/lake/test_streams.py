"""Trades and quotes from a real log as streaming DataFrames."""

import uuid
from contextlib import closing
from decimal import Decimal

import pytest

from relay.errors import SettingsError
from relay.eventlog import platform_topics
from relay.eventlog.bundles import encode_bundle
from relay.eventlog.kafka import KafkaEventLog
from relay.model.kinds.registry import QUOTE, TICK
from relay.protocol.envelope import encode_record
from relay.protocol.record_batch import encode_record_batch
from relay.protocol.tick_batch import BATCH_PREFIX, HEADER, ROW, TickRow
from relay.protocol.v1 import book_pb2, market_pb2
from spark_jobs.lake import drop_repeats
from tests.support.stored.batches import BASE_NS, BTC
from tests.support.stored.empty_tables import copied_tables
from tests.support.stored.lake import lake_in
from tests.support.stored.own_spark import lake_on, write_config

pytestmark = [pytest.mark.spark, pytest.mark.kafka, pytest.mark.timeout(600)]
PEPE = "PEPE/USDT.BINANCE"


def trade(number, ticker=PEPE):
    return market_pb2.Tick(
        ticker=ticker, trade_id=str(number), timestamp=BASE_NS + number, price=149, price_decimals=8, amount=number
    )


def tick_batch(*numbers):
    rows = (TickRow(number, BASE_NS + number, 149, number, BASE_NS, BASE_NS, number, -1, 8, 0, 0) for number in numbers)
    return HEADER.pack(BATCH_PREFIX, 1) + b"".join(ROW.pack(*row) for row in rows)


def quote(number, ticker=PEPE):
    prices = {"bid_price": 148, "bid_amount": 1, "ask_price": 149, "ask_amount": 2, "price_decimals": 8}
    return book_pb2.Quote(ticker=ticker, number=number, timestamp=BASE_NS + number, received_at=BASE_NS, **prices)


def record_batch(kind, *messages):
    return encode_record_batch(kind.type_id, [one.SerializeToString() for one in messages])


def bundle(other, own):
    """Return a bundle that has the key of another ticker."""
    return BTC, encode_bundle([BTC.encode(), PEPE.encode()], [other, own])


@pytest.fixture(scope="module")
def lake(spark, kafka, tmp_path_factory):
    folder = tmp_path_factory.mktemp("streams")
    prefix = f"{uuid.uuid4().hex[:8]}-"
    records = {
        TICK.log_topic: [
            (PEPE, encode_record(trade(1))),
            (PEPE, tick_batch(2, 3)),
            (PEPE, record_batch(TICK, trade(4), trade(5))),
            bundle(tick_batch(90), tick_batch(5, 6)),
            (BTC, encode_record(trade(91, BTC))),
            (PEPE, encode_record(market_pb2.Heartbeat(ticker=PEPE))),
            (PEPE, encode_record(market_pb2.Gap(ticker=PEPE, state="OPEN", from_time=BASE_NS, to_time=BASE_NS))),
            (PEPE, b"\x02bad"),
            (PEPE, b"\x05\x09a damaged bundle"),
        ],
        QUOTE.log_topic: [
            (PEPE, encode_record(quote(1))),
            (PEPE, record_batch(QUOTE, quote(2), quote(3))),
            bundle(encode_record(quote(90, BTC)), record_batch(QUOTE, quote(3), quote(4))),
        ],
    }
    with closing(KafkaEventLog(kafka.bootstrap_servers, client_id="test")) as log:
        log.ensure_topics(platform_topics(prefix=prefix, partitions=2, retention_hours=1))
        for topic, own in records.items():
            for key, value in own:
                log.append(prefix + topic, key=key.encode(), value=value).result(30)
    copied_tables(lake_in(folder))
    config = write_config(folder, lake_in(folder), log_bootstrap_servers=kafka.bootstrap_servers, topic_prefix=prefix)
    return lake_on(spark, config)


def rows_of(stream):
    name = f"rows_{uuid.uuid4().hex}"
    stream.writeStream.format("memory").queryName(name).trigger(availableNow=True).start().awaitTermination()
    return stream.sparkSession.table(name).collect()


def test_trades_of_every_format_come_with_their_repeats_and_without_other_tickers(lake):
    stream = lake.stream_trades(PEPE, start="earliest")
    assert stream.columns == TICK.storage.columns.names
    found = sorted((row.ticker, row.trade_number, row.price, row.amount) for row in rows_of(stream))
    assert found == [(PEPE, number, Decimal("0.00000149"), number) for number in (1, 2, 3, 4, 5, 5, 6)]


def test_quotes_of_a_pattern_come_once_although_their_repeat_is_in_a_later_micro_batch(lake):
    stream = lake.stream_quotes("PE*", start="2024-01-01", options={"maxOffsetsPerTrigger": "2"})
    found = sorted((row.ticker, row.number, row.bid_price) for row in rows_of(drop_repeats(stream)))
    assert found == [(PEPE, number, Decimal("0.00000148")) for number in (1, 2, 3, 4)]


def test_a_stream_of_an_unknown_ticker_warns(lake):
    with pytest.warns(UserWarning, match="ETH/USTD.BINANCE is neither stored nor listed"):
        lake.stream_quotes("ETH/USTD.BINANCE")


def test_only_a_stream_of_trades_or_quotes_can_drop_repeats(lake):
    with pytest.raises(SettingsError, match="expected a stream"):
        drop_repeats(lake.spark.table("ticks"))
