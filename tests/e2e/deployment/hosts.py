"""The deployment of docs/deployment.md, with each part on its own host of an isolated LAN."""

import json
import multiprocessing
import subprocess
import sys
from concurrent.futures import ProcessPoolExecutor
from contextlib import ExitStack, closing, contextmanager
from pathlib import Path

import httpx
from pyiceberg.catalog.sql import SqlCatalog

from relay.model.times import format_ns
from relay.supervisor.java import find_java
from relay_client import Client, ClientSettings
from tests.e2e.conftest import BUSY_RATE, BUSY_SINCE_NS
from tests.support.lan import Lan, lan_or_skip
from tests.support.platform import RELAY
from tests.support.processes import Process, wait_until
from tests.support.servers.kafka import RunningKafka
from tests.support.servers.spark_cluster import HOME
from tests.support.servers.team_storage import running_team_storage

GATEWAYS = ("gateway-1", "gateway-2")
INGESTORS = ("ingestor-1", "ingestor-2", "ingestor-3")
WORKERS = ("worker-1", "worker-2")
_PLATFORM = ("kafka", "storage", "master", "job", "manager", "reader", *GATEWAYS, *INGESTORS, *WORKERS)
_HOSTS = ("user", "exchange", *_PLATFORM)
_ROOT = Path(__file__).resolve().parents[3]
_STATUS_PORT = 9100
_SMALL_JVM = "-XX:+UseSerialGC -XX:TieredStopAtLevel=1 -XX:ReservedCodeCacheSize=160m"


@contextmanager
def running_deployment(folder, tickers, *, bar_seconds):
    """Yield a deployment whose parts all answer. Meanwhile, the calling thread is on the user's host."""
    with closing(lan_or_skip(len(_HOSTS))) as lan, ExitStack() as opened:
        deployment = Deployment(lan, folder, opened)
        deployment.start(tickers, bar_seconds)
        with lan.host(_HOSTS.index("user")):
            yield deployment


class Deployment:
    """Nothing supervises the parts, so a killed one stays down. Each has a log in ``folder``."""

    def __init__(self, lan, folder, opened):
        self._lan = lan
        self._folder = folder
        self._opened = opened
        self._processes = {}
        self._http = opened.enter_context(httpx.Client(trust_env=False, timeout=120))
        # Reading needs a new process, because Arrow's threads in this one may be outside the LAN.
        self._scanner = opened.enter_context(ProcessPoolExecutor(1, multiprocessing.get_context("spawn")))

    def start(self, tickers, bar_seconds):
        # The LAN has no way out, so the jars are fetched first.
        for target, groups in (("jars", ["spark", "s3"]), ("kafka-jars", ["kafka"])):
            subprocess.run([sys.executable, _ROOT / "docker" / "jars.py", self._folder / target, *groups], check=True)
        for name in _HOSTS:
            # Large frames save the switch work. Without a default route, Java's name lookups fail at once.
            with self._on(name):
                subprocess.run(["ip", "-batch", "-"], input=b"link set lan mtu 60000\nroute del default\n", check=True)
        self._start_spark()
        with self._on("storage"):
            storage = self._opened.enter_context(running_team_storage(self._folder / "s3", _address("storage")))
            self._tables = storage.new_direct_tables()
        with self._on("kafka"):
            self.kafka = RunningKafka(self._folder / "kafka", _address("kafka"))
            self._opened.callback(self.kafka.process.kill)
        self._submit_jobs(bar_seconds)
        # The option names a market by the API that serves it.
        markets = [ticker.replace(".BINANCE", ".BINANCE-USDM") if ":" in ticker else ticker for ticker in tickers]
        drives = [word for market in markets for word in ("--drive", market, str(BUSY_RATE), format_ns(BUSY_SINCE_NS))]
        self._run("exchange", [*RELAY, "simulation", "--host", _address("exchange"), "--port", "8080", *drives])
        self._wait_healthy("job")
        self._start_services(sorted({ticker.rpartition(".")[2] for ticker in tickers}))
        self._wait_healthy("manager", "reader", *GATEWAYS, *INGESTORS)

    def client(self, gateway):
        return Client(settings=ClientSettings(host=_address(gateway), shared_memory="off", request_timeout_seconds=300))

    def status(self, name):
        return self._get(name, "status").json()

    def tasks(self, worker):
        """Return how many tasks a worker's executors have finished."""
        return sum(log.read_text().count("Finished task") for log in (self._folder / worker).glob("*/*/stderr"))

    def scan(self, table, **options):
        """Return a table as it is stored, without the product's readers, which might hide a doubled row."""
        return self._scanner.submit(_scan, self._tables, table, options).result()

    def tickers_after(self, table, time_ns):
        options = {"row_filter": f"time_ns > {time_ns}", "selected_fields": ("ticker",)}
        return set(self.scan(table, **options)["ticker"].to_pylist())

    def kill(self, name):
        self._processes.pop(name).kill()

    def cut_off(self, name):
        """Cut a host's link to the platform for the length of a block. It still reaches the exchange."""
        return self._lan.cut(_HOSTS.index(name), map(_HOSTS.index, _PLATFORM))

    def wait(self, condition, what):
        """Wait for a condition, and fail at once if a part ends by itself."""

        def checked():
            for name, process in self._processes.items():
                assert process.returncode is None, f"{name} has ended:\n{process.tail()}"
            return condition()

        return wait_until(checked, what=what, deadline_s=300, every_s=1)

    def _start_spark(self):
        daemon = [sys.executable, "-m", "relay.supervisor.spark_cluster"]
        self._run("master", [*daemon, "master", "--host", _address("master"), "--port", "7077"])
        for name in WORKERS:
            options = ["--cores", "1", "--memory", "1g", "--work-dir", self._folder / name]
            self._run(name, [*daemon, "worker", *options, f"spark://{_address('master')}:7077"])

    def _submit_jobs(self, bar_seconds):
        config = self._write_config(
            "job",
            **self._catalog(),
            log_bootstrap_servers=self.kafka.bootstrap_servers,
            manager_request_endpoint=_endpoint("manager", 5560),
            manager_notification_endpoint=_endpoint("manager", 5561),
            checkpoint_folder=str(self._folder / "checkpoints"),
            topic_partitions=2,
            driver_ticks_max=0,
            ticks_trigger_seconds=10,
            bars_periods=[bar_seconds],
            bars_trigger_ms=3_000,
            maintenance_verify_days=0,
            spark_properties={"spark.executor.extraJavaOptions": _SMALL_JVM},
        )
        command = [
            *(HOME / "bin" / "spark-submit", "--master", f"spark://{_address('master')}:7077"),
            *("--jars", ",".join(map(str, sorted((self._folder / "jars").glob("*.jar"))))),
            *("--driver-java-options", _SMALL_JVM),
            *(_ROOT / "spark_jobs" / "jobs" / "submit.py", "history", "ticks", "bars", "triggers", "--config", config),
        ]
        self._run("job", command, PYSPARK_PYTHON=sys.executable, SPARK_HOME=str(HOME), JAVA_HOME=str(find_java().home))

    def _start_services(self, exchanges):
        self._serve(
            "manager",
            **self._catalog(),
            trusted_network=True,
            exchanges=exchanges,
            log_bootstrap_servers=self.kafka.bootstrap_servers,
            store_path=str(self._folder / "manager" / "jobs.sqlite"),
            request_endpoint=_endpoint("manager", 5560),
            notification_endpoint=_endpoint("manager", 5561),
            publish_endpoint=_endpoint("manager", 5557),
            work_endpoint=_endpoint("manager", 5567),
        )
        self._serve("reader", **self._catalog(), trusted_network=True, endpoint=_endpoint("reader", 5562))
        for name in GATEWAYS:
            self._serve(
                name,
                trusted_network=True,
                request_endpoint=_endpoint(name, 5559),
                subscribe_endpoint=_endpoint(name, 5558),
                fast_path_endpoint=_endpoint(name, 5556),
                manager_request_endpoint=_endpoint("manager", 5560),
                manager_publish_endpoint=_endpoint("manager", 5557),
                readers=[_endpoint("reader", 5562)],
            )
        for name in INGESTORS:
            self._serve(
                name,
                ingestor_id=name,
                exchanges=exchanges,
                simulation_url=f"http://{_address('exchange')}:8080",
                broker_endpoint=_endpoint("manager", 5567),
                relay_endpoints=[_endpoint(gateway, 5556) for gateway in GATEWAYS],
                log_bootstrap_servers=self.kafka.bootstrap_servers,
                tick_records="bundled",
                spill_path=str(self._folder / name / "spill"),
                address_folder=str(self._folder / name / "address"),
            )

    def _catalog(self):
        tables = self._tables
        return {
            "catalog_uri": tables.catalog_uri,
            "warehouse": tables.warehouse,
            "catalog_properties": tables.properties,
        }

    def _serve(self, name, **settings):
        self._run(name, [*RELAY, _role(name), "--config", self._write_config(name, **settings)])

    def _write_config(self, name, **settings):
        # The namespaces share /dev/shm, through which ticks would bypass the network.
        settings |= {"shared_memory": "off", "status_address": _address(name), "status_port": _STATUS_PORT}
        # With this separator, these JSON values are TOML.
        lines = [f"{key} = {json.dumps(value, separators=(', ', ' = '))}" for key, value in settings.items()]
        path = self._folder / f"{name}.toml"
        path.write_text("\n".join([f"[{_role(name)}]", *lines]))
        return path

    def _run(self, name, command, **environment):
        environment |= {"SPARK_LOCAL_IP": _address(name), "SPARK_LOCAL_DIRS": str(self._folder / f"{name}-scratch")}
        with self._on(name):
            process = Process(command, log=self._folder / f"{name}.log", environment=environment)
        self._opened.callback(process.kill)
        self._processes[name] = process

    def _wait_healthy(self, *names):
        def are_healthy():
            try:
                return all(self._get(name, "health").is_success for name in names)
            except httpx.TransportError:
                return False

        with self._on("user"):
            self.wait(are_healthy, f"the health of {', '.join(names)}")

    def _get(self, name, page):
        return self._http.get(f"http://{_address(name)}:{_STATUS_PORT}/{page}")

    def _on(self, name):
        return self._lan.host(_HOSTS.index(name))


def _role(name):
    return name.partition("-")[0]


def _address(name):
    return Lan.address(_HOSTS.index(name))


def _endpoint(name, port):
    return f"tcp://{_address(name)}:{port}"


def _scan(tables, name, options):
    catalog = SqlCatalog("lake", uri=tables.catalog_uri, warehouse=tables.warehouse, **tables.properties)
    return catalog.load_table(f"market.{name}").scan(**options).to_arrow()
