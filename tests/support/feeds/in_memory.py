"""The sockets and outputs of feeds in memory. Every test world without real ones is built from these."""

from contextlib import nullcontext

from ingestors.feeds.engine.connections.commands import CloseSocket, OpenSocket, SendPing, SendText
from ingestors.feeds.engine.values import SocketEvent
from relay.transport.broadcast import split_record


class MemorySockets:
    """Executes the commands of a connection plan at once.

    Args:
        clock: has ``now_ns`` and ``wall_ns()``.
        connect: returns a link to the exchange, with ``on_text``, ``on_ping``, ``close`` and ``due``. The last yields
            messages as bytes, pongs as their numbers, and None if the exchange has closed the link.
        deliver: gets the plan's events.
    """

    def __init__(self, plan, clock, connect, deliver):
        self.plan = plan
        self.links = {}
        self.pings = {}
        self._clock = clock
        self._connect = connect
        self._deliver = deliver

    def on_timer(self):
        self._execute(self.plan.on_timer(self._clock.now_ns))

    def resubscribe(self, ticker):
        self._execute(self.plan.resubscribe(ticker, self._clock.now_ns))

    def cut(self, number):
        self.links.pop(number).close()
        self._execute(self.plan.on_closed(number, self._clock.now_ns))

    def receive(self):
        times = self._clock.wall_ns(), self._clock.now_ns
        for number, link in list(self.links.items()):
            for frame in link.due(self._clock.now_ns):
                if number not in self.links:
                    break
                if frame is None:
                    self.cut(number)
                elif isinstance(frame, int):
                    self.plan.on_pong(number, frame, *times)
                else:
                    self._execute(self.plan.on_message(number, frame, *times))

    def _execute(self, commands):
        now_ns = self._clock.now_ns
        for command in commands:
            match command:
                case OpenSocket(number):
                    self.links[number] = self._connect()
                    self._execute(self.plan.on_opened(number, self._clock.wall_ns(), now_ns))
                case CloseSocket(number) if number in self.links:
                    self.links.pop(number).close()
                case SendText(number, data) if number in self.links:
                    self.links[number].on_text(data, now_ns)
                case SendPing(number, payload):
                    self.pings.setdefault(number, []).append(now_ns)
                    self.links[number].on_ping(payload, now_ns)
                case _ if isinstance(command, SocketEvent):
                    self._deliver(command)


class NullSink:
    """A fast path that discards its messages. Override ``publish`` to see them."""

    knows_readers = False
    has_readers = True

    def is_read(self, topic):
        return self.has_readers

    def publish(self, topic, body):
        pass

    def publish_records(self, records):
        for topic, _, body in map(split_record, records):
            self.publish(topic, body)

    def batched(self):
        return nullcontext()

    def turn(self, now_ns=0):
        pass

    def take_subscriptions(self):
        return []

    def close(self):
        pass


class NullForwarder:
    """A forwarder to an event log that accepts every record and discards it. Override ``append`` to see them."""

    is_direct = True
    is_spill_half_full = False
    outstanding = 0

    def __init__(self):
        self.partitions = {}

    def append(self, entry, **_):
        return True

    def take_recovery(self, topic, key):
        return False
