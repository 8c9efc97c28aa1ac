"""The messages that lanes parse, written as each exchange's documents show them."""

import json
import zlib
from datetime import UTC, datetime
from decimal import Decimal

SYMBOL = "BTC/USD"


def compact(value):
    return json.dumps(value, separators=(",", ":")).encode()


def _iso(time_us):
    return datetime.fromtimestamp(time_us / 1e6, UTC).isoformat()[:-6] + "Z"


def kraken_checksum(bids, asks, decimals=(2, 5)):
    """Return the checksum of a book, given its levels as texts in any order."""
    digits = []
    for side, is_falling in ((asks, False), (bids, True)):
        numbers = sorted((tuple(map(Decimal, level)) for level in side), reverse=is_falling)
        for level in [level for level in numbers if level[1]][:10]:
            digits += (str(int(number.scaleb(places))) for number, places in zip(level, decimals, strict=True))
    return zlib.crc32("".join(digits).encode())


def _kraken_levels(channel, bids, asks, head, *, is_snapshot):
    if channel == "ticker":
        best = '"bid":{},"bid_qty":{},"ask":{},"ask_qty":{}'.format(*bids[0], *asks[0])
        row = f'{best},"last":1.5,"volume":9.25,"vwap":1.4,"low":1.1,"high":1.9,"change":-0.1,"change_pct":-6.25'
    else:
        bids, asks = (",".join('{{"price":{},"qty":{}}}'.format(*level) for level in side) for side in (bids, asks))
        row = f'"bids":[{bids}],"asks":[{asks}]'
    kind = "snapshot" if is_snapshot else "update"
    return f'{{"channel":"{channel}","type":"{kind}","data":[{compact(head).decode()[:-1]},{row}}}]}}'.encode()


def _okx(channel, rows, symbol=SYMBOL, **more):
    return compact({"arg": {"channel": channel, "instId": symbol}, **more, "data": rows})


def _bybit(topic, kind, time_ms, data, symbol=SYMBOL):
    return compact({"topic": f"{topic}.{symbol}", "ts": time_ms + 2, "type": kind, "data": data, "cts": time_ms})


def trades(dialect, rows, time_us, symbol=SYMBOL) -> bytes:
    """Rows are id, price, amount and side. An exchange that sends one trade in a message takes the first."""
    time_ms = time_us // 1000
    iso = _iso(time_us)
    number, price, amount, side = rows[0]
    if dialect == "kraken":
        texts = ",".join(
            f'{{"symbol":"{symbol}","side":"{side}","price":{price},"qty":{amount},"ord_type":"limit",'
            f'"trade_id":{number},"timestamp":"{iso}"}}'
            for number, price, amount, side in rows
        )
        return f'{{"channel":"trade","type":"update","data":[{texts}]}}'.encode()
    if dialect == "okx trades-all":
        names = "tradeId", "px", "sz", "side"
        data = [{"instId": SYMBOL, **dict(zip(names, map(str, row), strict=True)), "ts": str(time_ms)} for row in rows]
        return _okx("trades-all", data)
    if dialect == "bybit publicTrade":
        data = [
            {"T": time_ms, "s": SYMBOL, "S": side.title(), "v": amount, "p": price, "L": "PlusTick"}
            | {"i": f"{number:08x}-5d08", "BT": number % 50 == 0, "seq": number // 2}
            for number, price, amount, side in rows
        ]
        return _bybit("publicTrade", "snapshot", time_ms, data)
    if dialect == "coinbase":
        fields = {"type": "match", "trade_id": number, "side": side, "size": amount, "price": price}
        return compact(fields | {"product_id": symbol, "sequence": number % 2 * 10**12, "time": iso})
    kind = dialect.split()[1]
    fields = {"e": kind, "s": SYMBOL, "a": 1, "t": 1, kind[0]: number, "p": price, "q": amount}
    return compact({"stream": "x", "data": fields | {"T": time_ms if number % 2 else time_us, "m": side == "buy"}})


def levels(dialect, sequence, bids, asks, time_us, *, is_snapshot=False, symbol=SYMBOL, checksum=0) -> bytes:
    """Return a quote or a book's message. Each sequence follows the one before by one."""
    time_ms = time_us // 1000
    exchange, *_, channel = dialect.split()
    if exchange == "kraken":
        head = {"symbol": symbol, "timestamp": _iso(time_us)} | ({"checksum": checksum} if channel == "book" else {})
        return _kraken_levels(channel, bids, asks, head, is_snapshot=is_snapshot)
    if exchange == "coinbase":
        changes = [*(["buy", *one] for one in bids), *(["sell", *one] for one in asks)]
        body = {"bids": bids, "asks": asks} if is_snapshot else {"changes": changes}
        return compact(
            {"type": "snapshot" if is_snapshot else "l2update", "product_id": symbol, **body, "time": _iso(time_us)}
        )
    if exchange == "okx":
        row = {"asks": [[*one, "0", "12"] for one in asks], "bids": [[*one, "0", "3"] for one in bids]}
        row |= {"ts": str(time_ms), "seqId": sequence}
        if channel == "bbo-tbt":
            return _okx(channel, [row], symbol)
        row |= {"checksum": -855196043, "prevSeqId": -1 if is_snapshot else sequence - 1}
        return _okx(channel, [row], symbol, action="snapshot" if is_snapshot else "update")
    if exchange == "bybit":
        kind = "snapshot" if is_snapshot or channel == "orderbook.1" else "delta"
        row = {"s": symbol, "b": bids, "a": asks, "u": sequence, "seq": 7 * sequence}
        return _bybit(channel, kind, time_ms, row, symbol)
    times = {"E": time_ms + 2, "T": time_ms} if "usdm" in dialect else {}
    if channel == "bookTicker":
        best = dict(zip("bBaA", [*bids[0], *asks[0]], strict=True))
        return compact(
            {"stream": f"{symbol.lower()}@bookTicker", "data": {"u": sequence, "s": symbol, **best, **times}}
        )
    head = {"e": "depthUpdate", "E": time_us, **times, "s": symbol, "U": sequence, "u": sequence}
    return compact(
        {"stream": f"{symbol.lower()}@depth@100ms", "data": head | {"pu": sequence - 1, "b": bids, "a": asks}}
    )
