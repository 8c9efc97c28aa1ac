"""A publisher and a consumer group on the network: ``python examples/publish_subscribe.py``."""

from __future__ import annotations

from tempfile import TemporaryDirectory

from relay_accel.log import Log, Publisher, RemoteLog, ServerOptions, Subscriber


def main(address: str) -> None:
    """Publish six trades, and read them with two subscribers of one group, one after the other."""
    with RemoteLog(address) as log:
        log.create_topic("spot.trades")
        with Publisher(log, "spot.trades") as publisher:
            for number in range(6):
                publisher.publish(b"trade %d" % number, key=b"BTC")

        for name in ("first", "second"):
            with Subscriber(log, "spot.trades", group="charts") as subscriber:
                batch = subscriber.poll_batch(3, timeout=30)
                print(name, batch.values())
                subscriber.commit(batch)


if __name__ == "__main__":
    # This stands in for `relay eventlog`.
    with TemporaryDirectory() as folder, Log(folder) as served:
        main(served.serve(ServerOptions(port=0)).address)
