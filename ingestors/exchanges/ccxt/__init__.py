"""Any other exchange through ccxt: history, symbols, statistics and live trades of its spot markets."""

from __future__ import annotations

from typing import cast

from ingestors.exchanges.ccxt.rest import CcxtAdapter, open_ccxt
from ingestors.exchanges.ccxt.settings import CcxtSettings
from ingestors.exchanges.ccxt.stream import CcxtStream
from ingestors.exchanges.definition import AdapterContext, ExchangeDefinition, RestSide

__all__ = ["DEFINITION"]


def _open_rest(context: AdapterContext[CcxtSettings]) -> RestSide:
    adapter = open_ccxt(context.config.name, context)
    return RestSide(adapter, adapter.gate)


DEFINITION = ExchangeDefinition(
    CcxtSettings, _open_rest, open_stream=lambda context, adapter: CcxtStream(context, cast("CcxtAdapter", adapter))
)
