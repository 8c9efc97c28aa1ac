"""The event log admits only logins, and each part only to its own topics."""

import subprocess
from contextlib import closing, suppress

import pytest
from confluent_kafka import KafkaException
from confluent_kafka.admin import AdminClient

from relay.config.log_client import LogClientSettings
from relay.errors import RelayError
from relay.eventlog import CONTROL_TOPIC, TICK_TOPIC
from relay.eventlog.access import append_acknowledged
from relay.eventlog.kafka import KafkaEventLog
from relay.supervisor.jars_store import ensure_jars
from relay.supervisor.java import find_java
from relay.supervisor.kafka_server import KafkaServer
from spark_jobs.runtime.settings import JobSettings
from tests.support.keys import Keys
from tests.support.processes import Process, free_port, wait_until
from tests.support.servers.log_server import RunningLogServer


def connect(server, settings):
    return closing(KafkaEventLog(server.bootstrap_servers, client_id="test", options=settings.log_options()))


def is_admitted(server, settings):
    admin = AdminClient({"bootstrap.servers": server.bootstrap_servers, "log_level": 0, **settings.log_options()})
    with suppress(KafkaException):
        return bool(admin.list_topics(timeout=2).brokers)
    return False


def test_an_ingestor_cannot_write_control_records_and_a_stranger_cannot_connect(tmp_path):
    keys = Keys(tmp_path / "keys")
    with keys.change("ingestor", "as_in_0_2_0") as user:
        del user["permissions"]["topics"]["*market-quote"]
    keys.withdraw("ingestor", ["send_messages"], stream="", topic="*market-book")
    job, ingestor = (
        LogClientSettings(key=keys.folder.part_key_path(part), log_security_protocol="SASL_PLAINTEXT")
        for part in ("job", "ingestor")
    )
    with (
        closing(RunningLogServer(tmp_path, environment={"RELAY_KEYS": str(keys.path)})) as server,
        connect(server, job) as jobs,
        connect(server, ingestor) as ingestors,
    ):
        jobs.ensure_topics(JobSettings().topics())
        append_acknowledged(ingestors, TICK_TOPIC, [(b"k", b"v")], what="ticks")
        with pytest.raises(RelayError, match=r"(?i)authoriz"):
            append_acknowledged(ingestors, CONTROL_TOPIC, [(b"k", b"v")], what="triggers")
        # The start has allowed the topic that the keys did not know, but not the one that was withdrawn.
        append_acknowledged(ingestors, "market-quote", [(b"k", b"v")], what="quotes")
        with pytest.raises(RelayError, match=r"(?i)authoriz"):
            append_acknowledged(ingestors, "market-book", [(b"k", b"v")], what="books")
        assert [sum(jobs.end_offsets(topic)) for topic in (TICK_TOPIC, CONTROL_TOPIC)] == [1, 0]
        assert not is_admitted(server, LogClientSettings())


@pytest.mark.release
def test_sasl_and_mutual_tls_reach_librdkafka_and_spark(tmp_path, spark, request):
    options = "-x509 -newkey rsa:2048 -nodes -subj /CN=test -addext subjectAltName=IP:127.0.0.1 -keyout key -out ca"
    subprocess.run(["openssl", "req", *options.split()], cwd=tmp_path, check=True, capture_output=True)
    ca, both = tmp_path / "ca", tmp_path / "both"
    both.write_text(ca.read_text() + (tmp_path / "key").read_text())
    server = KafkaServer(
        find_java(), ensure_jars("kafka", find_java(), report=print), tmp_path, free_port(), free_port()
    )
    # The password is escaped twice here: for JAAS and for the properties file.
    server.prepare({"broker": "00", "job": r'qu\\"ote\\\\d'})
    with (tmp_path / "server.properties").open("a") as file:
        file.write(
            "listener.security.protocol.map=PLAINTEXT:SASL_SSL,CONTROLLER:SASL_PLAINTEXT\n"
            "listener.name.plaintext.ssl.client.auth=required\n"
            f"ssl.keystore.type=PEM\nssl.keystore.location={both}\n"
            f"ssl.truststore.type=PEM\nssl.truststore.location={ca}\n"
        )
    request.addfinalizer(Process(server.command(), log=tmp_path / "kafka.log").terminate)
    values = {
        "log_security_protocol": "SASL_SSL",
        "log_sasl_mechanism": "PLAIN",
        "log_user": "job",
        "log_password": 'qu"ote\\d',
        "log_ca_file": ca,
        "log_certificate_file": both,
    }
    settings = JobSettings(**values)
    wait_until(lambda: is_admitted(server, settings), what="Kafka", deadline_s=180)
    for wrong in ({"log_password": "wrong"}, {"log_ca_file": None}, {"log_certificate_file": None}):
        assert not is_admitted(server, JobSettings(**values | wrong))
    with connect(server, settings) as log:
        log.ensure_topics(settings.topics())
        append_acknowledged(log, TICK_TOPIC, [(b"k", b"v")], what="ticks")
    source = spark[0].read.format("kafka").option("kafka.bootstrap.servers", server.bootstrap_servers)
    assert [
        bytes(row.value) for row in source.load(subscribe=TICK_TOPIC, **settings.spark_log_options()).collect()
    ] == [b"v"]
