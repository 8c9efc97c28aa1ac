"""``client.fetches``, blocking and async."""

from __future__ import annotations

from relay_client.common.flow import run, run_async
from relay_client.connection.context import ClientContext
from relay_client.fetches import flows
from relay_client.fetches.flows import FetchNames
from relay_client.values.fetch import Fetch

__all__ = ["AsyncFetches", "Fetches"]


class Fetches:
    """What the platform is fetching from the exchanges, for requests and for recordings."""

    def __init__(self, owner: object, context: ClientContext) -> None:
        # Keep the client alive, since it closes when it is garbage-collected.
        self._owner = owner
        self._context = context

    def cancel(self, fetches: FetchNames, *, timeout: float | None = None) -> list[Fetch]:
        """Cancel fetches, and return them as they were. One that has already ended is left out.

        What they have stored stays. A cancelled back-fill ends its kind's ``since``, and the recording goes on.

        Args:
            fetches: a :class:`Fetch`, its id, a submitted request, a ticker, a pattern, or a list of these.

        Raises:
            PeerError: REQUEST_CONFLICT if another user waits for one too, or if its recording is in the settings.
        """
        return run(flows.cancel(self._context, fetches, timeout_s=timeout), timeout)

    def list(self, *, timeout: float | None = None) -> list[Fetch]:
        """Return your running and then your waiting fetches; for an administrator, and without keys, everyone's."""
        return run(flows.find(self._context, timeout_s=timeout), timeout)


class AsyncFetches:
    """The asyncio version of :class:`Fetches`."""

    def __init__(self, owner: object, context: ClientContext) -> None:
        self._owner = owner
        self._context = context

    async def cancel(self, fetches: FetchNames, *, timeout: float | None = None) -> list[Fetch]:
        """See :meth:`Fetches.cancel`."""
        return await run_async(flows.cancel(self._context, fetches, timeout_s=timeout), timeout)

    async def list(self, *, timeout: float | None = None) -> list[Fetch]:
        """See :meth:`Fetches.list`."""
        return await run_async(flows.find(self._context, timeout_s=timeout), timeout)
