"""PyIceberg's REST catalog with a timeout on every request."""

from __future__ import annotations

from functools import partial
from typing import Any

from pyiceberg.catalog.rest import RestCatalog

from relay.tables.settings import catalog_timeout_s

__all__ = ["TimedRestCatalog"]


class TimedRestCatalog(RestCatalog):
    """A REST catalog that fails when its server is silent."""

    def _config_headers(self, session: Any) -> None:
        # The only hook that runs before a session's first request, which may be the one for an OAuth token.
        super()._config_headers(session)
        session.request = partial(session.request, timeout=catalog_timeout_s(self.properties))
