"""A reader in a thread, and a client of it."""

import threading
from contextlib import closing, contextmanager

from relay.reader.process import ReaderServer
from relay.reader.settings import ReaderSettings
from relay.tables import TableSettings
from relay_client import ClientSettings
from relay_client.common.remote_tables import RemoteTables
from tests.support.processes import free_port


@contextmanager
def running_reader(where: TableSettings, endpoint: str = "", **more):
    endpoint = endpoint or f"tcp://127.0.0.1:{free_port()}"
    settings = ReaderSettings(
        endpoint=endpoint,
        catalog_uri=where.catalog_uri,
        warehouse=where.warehouse,
        catalog_properties=where.properties,
        **more,
    )
    with closing(ReaderServer(settings)) as server:
        thread = threading.Thread(target=server.run)
        thread.start()
        try:
            yield endpoint
        finally:
            server.stopping.set()
            thread.join()


def remote_tables(*endpoints: str, **settings):
    return closing(RemoteTables(endpoints, ClientSettings(**settings)))
