"""Runs as ``sitecustomize`` in a program of ``relay run``, and attaches every ccxt object that the program makes.

The program may have an environment of its own, so this imports only the standard library.
"""

from __future__ import annotations

import atexit
import importlib
import json
import os
import socket
import sys
from contextlib import suppress
from functools import wraps
from importlib.machinery import ModuleSpec, PathFinder
from pathlib import Path
from typing import Any

__all__ = ["ADDRESS_VARIABLE", "PATCH_MODULE"]

ADDRESS_VARIABLE = "MARKET_RELAY_RUN"
PATCH_MODULE = "_market_relay_ccxt"


class _CcxtImportHook:
    """An import hook that patches ccxt when it is imported, so that programs without ccxt start no slower."""

    def __init__(self, address: dict[str, Any]) -> None:
        self._address = address
        self._tally: Any = None

    def find_spec(self, name: str, path: Any, _: Any = None) -> ModuleSpec | None:
        if name != "ccxt.base.exchange" or (spec := PathFinder.find_spec(name, path)) is None:
            return None
        loader: Any = spec.loader
        execute = loader.exec_module

        def execute_and_patch(module: Any) -> None:
            execute(module)
            self._patch(module)

        loader.exec_module = execute_and_patch
        return spec

    def _patch(self, module: Any) -> None:
        base = getattr(module, "BaseExchange", module.Exchange)
        initialize = base.__init__
        patch = importlib.import_module(PATCH_MODULE)
        self._tally = patch.Tally()
        atexit.register(self._report_final_counts)

        @wraps(initialize)
        def initialize_and_attach(exchange: Any, *arguments: Any, **options: Any) -> None:
            initialize(exchange, *arguments, **options)
            if exchange.id:
                is_simulated = self._address["is_simulated"]
                patch.Attachment(exchange, self._query_relay, is_simulated=is_simulated, tally=self._tally).install()

        base.__init__ = initialize_and_attach

    def _report_final_counts(self) -> None:
        self._query_relay({"call": "end"})

    def _query_relay(self, question: dict[str, Any]) -> Any:
        # Send the call counts with each request, so that most are reported even if the program is killed.
        question = question | {"counts": self._tally.take()}
        try:
            with socket.create_connection(("127.0.0.1", self._address["port"])) as link, link.makefile("rb") as lines:
                link.sendall(f"{self._address['token']}\n{json.dumps(question)}\n".encode())
                return json.loads(lines.readline())
        except (OSError, ValueError) as error:
            return {"error": "ExchangeNotAvailable", "text": f"relay run does not answer: {error}"}


def _run_original_sitecustomize() -> None:
    others = [one for one in sys.path if Path(one).resolve() != Path(__file__).resolve().parent]
    if (spec := PathFinder.find_spec("sitecustomize", others)) is not None and spec.loader is not None:
        spec.loader.exec_module(importlib.import_module("importlib.util").module_from_spec(spec))


if __name__ == "sitecustomize":
    with suppress(KeyError):
        sys.meta_path.insert(0, _CcxtImportHook(json.loads(os.environ[ADDRESS_VARIABLE])))
    _run_original_sitecustomize()
