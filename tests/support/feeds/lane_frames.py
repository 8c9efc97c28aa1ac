"""The messages that lanes parse, written as each exchange's documents show them."""

import json
from datetime import UTC, datetime

SYMBOL = "BTC/USD"


def compact(value):
    return json.dumps(value, separators=(",", ":")).encode()


def _okx(channel, rows, symbol=SYMBOL, **more):
    return compact({"arg": {"channel": channel, "instId": symbol}, **more, "data": rows})


def _bybit(topic, kind, time_ms, data, symbol=SYMBOL):
    return compact({"topic": f"{topic}.{symbol}", "ts": time_ms + 2, "type": kind, "data": data, "cts": time_ms})


def trades(dialect, rows, time_us):
    """Rows are id, price, amount and side. An exchange that sends one trade in a message takes the first."""
    time_ms = time_us // 1000
    iso = datetime.fromtimestamp(time_us / 1e6, UTC).isoformat()[:-6] + "Z"
    number, price, amount, side = rows[0]
    if dialect == "kraken":
        texts = ",".join(
            f'{{"symbol":"{SYMBOL}","side":"{side}","price":{price},"qty":{amount},"ord_type":"limit",'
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
        return compact(fields | {"product_id": SYMBOL, "sequence": number % 2 * 10**12, "time": iso})
    kind = dialect.split()[1]
    fields = {"e": kind, "s": SYMBOL, "a": 1, "t": 1, kind[0]: number, "p": price, "q": amount}
    return compact({"stream": "x", "data": fields | {"T": time_ms if number % 2 else time_us, "m": side == "buy"}})


def levels(dialect, sequence, bids, asks, time_us, *, is_snapshot=False, symbol=SYMBOL):
    """Return a quote or a book's message. Each sequence follows the one before by one."""
    time_ms = time_us // 1000
    exchange, *_, channel = dialect.split()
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
