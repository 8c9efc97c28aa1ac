"""A strategy reports a fill, and its user reads it later. Needs `relay up`."""

from decimal import Decimal

from relay_client import Client, EventType, Priority, UserEvents

# A real strategy passes outbox="outbox.db", so that its events survive a crash.
with UserEvents() as events:
    fill = {"ticker": "BTC/USDT.BINANCE", "price": Decimal("67000.10")}
    events.send(EventType.ORDER_FILLED, fill, priority=Priority.CRITICAL)

with Client() as client:
    for event in client.events(follow=False):
        print(event.time, repr(event.type), event.payload)
