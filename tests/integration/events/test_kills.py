"""Critical events are stored once and delivered, whichever process is killed."""

import multiprocessing
import random
import sqlite3
from contextlib import closing

import pytest

from relay_client import Client, ClientSettings, EventType, Priority, UserEvents
from relay_client.events.outbox import Outbox
from tests.support.accelerator import accelerator
from tests.support.event_world import EventWorld
from tests.support.processes import wait_until
from tests.support.servers.manager_cluster import ManagerCluster

VICTIMS = ("producer", "session", "manager", "gateway 0", "gateway 1")


def lines(path):
    return path.read_text().split() if path.exists() else []


def produce(settings, gateways, folder, allowed, count):
    """Never sends again what `send` has returned for: only the outbox can deliver that."""
    with (
        UserEvents(gateways, outbox=folder / "outbox", settings=settings) as events,
        (folder / "sent").open("a", 1) as sent,
    ):
        for n in range(len(lines(folder / "sent")), count):
            wait_until(lambda n=n: n < allowed.value, what="the next round", deadline_s=600)
            sent.write(events.send(EventType.ORDER_FILLED, n, priority=Priority.CRITICAL, event_id=str(n)) + "\n")
        events.flush()


def consume(settings, path):
    with Client(settings=settings) as client, path.open("a", 1) as seen:
        for event in client.events():
            seen.write(f"{event.payload}\n")


@pytest.mark.timeout(900)
@pytest.mark.parametrize(("count", "rounds"), [(1_000, 1), pytest.param(10_000, 8, marks=pytest.mark.release)])
def test_each_event_is_stored_once_and_delivered(tmp_path, count, rounds):
    rng, forks, own = random.Random(count), multiprocessing.get_context("forkserver"), {}
    victims, allowed = rng.sample(VICTIMS * rounds, len(VICTIMS) * rounds), forks.RawValue("i", 0)

    def restart(name):
        if name in world.processes:
            world.processes[name].kill()
            return world.start(name)
        if name in own:
            own[name].kill(), own[name].join()
        settings, gateways = world.settings(rng.randrange(2)), [f"127.0.0.1:{one['request']}" for one in world.ports]
        if name == "producer":
            own[name] = forks.Process(target=produce, args=(settings, gateways, tmp_path, allowed, count))
        else:
            own[name] = forks.Process(target=consume, args=(settings, tmp_path / f"seen-{allowed.value}"))
        return own[name].start()

    def seen():
        return {line for path in tmp_path.glob("seen-*") for line in lines(path)}

    with closing(EventWorld(tmp_path)) as world:
        try:
            restart("producer"), restart("session")
            step = count // len(victims)
            for victim in victims:
                moment = allowed.value + rng.randrange(step // 2)
                allowed.value += step
                wait_until(lambda n=moment: len(seen()) > n, what="deliveries", deadline_s=120, every_s=0.005)
                restart(victim)
            own["producer"].join(120)
            assert own["producer"].exitcode == 0
            wait_until(lambda: len(seen()) == count, what="all events", deadline_s=120)
        finally:
            for process in own.values():
                process.kill(), process.join()
    with closing(sqlite3.connect(tmp_path / "jobs.sqlite")) as table, closing(Outbox(tmp_path / "outbox")) as outbox:
        assert sorted(int(one) for (one,) in table.execute("SELECT event_id FROM events")) == list(range(count))
        assert len(outbox) == 0
    for path in tmp_path.glob("seen-*"):
        assert len(lines(path)) == len(set(lines(path))), "one session saw an event twice"


@pytest.mark.timeout(600)
def test_the_inbox_and_its_acknowledgements_outlive_the_leader(tmp_path):
    accelerator()
    with closing(ManagerCluster(tmp_path)) as cluster:
        for n in range(3):
            cluster.start(n)
        cluster.leader()
        settings = ClientSettings(request_port=cluster.ports["request"], subscribe_port=cluster.ports["subscribe"])
        with UserEvents(settings=settings) as events, Client(settings=settings) as client:

            def send(*names):
                for name in names:
                    events.send(EventType.ORDER_FILLED, b"\xff\n", event_id=name)
                events.flush(timeout=120)

            send("read")
            assert [event.event_id for event in client.events(follow=False)] == ["read"]
            send("unread")
            cluster.processes[cluster.leader()].kill()
            send("read", "later")
            assert [(one.event_id, one.data) for one in client.events(follow=False)] == [
                ("unread", b"\xff\n"),
                ("later", b"\xff\n"),
            ]
