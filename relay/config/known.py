"""The tables and variables that settings may use. A misspelt name is an error instead of being ignored."""

from __future__ import annotations

import os
import re
import tomllib
from collections.abc import Iterable
from difflib import get_close_matches
from pathlib import Path

from relay.errors import SettingsError

__all__ = [
    "APPLICATIONS",
    "CONFIG_FILE_VARIABLE",
    "SHARED_VARIABLES",
    "check_variables",
    "did_you_mean_hint",
    "read_tables",
]

CONFIG_FILE_VARIABLE = "RELAY_CONFIG"
APPLICATIONS = {
    "gateway": "relay.gateway.settings:GatewaySettings",
    "up": "relay.supervisor.settings:UpSettings",
    "manager": "relay.manager.settings:ManagerSettings",
    "reader": "relay.reader.settings:ReaderSettings",
    "eventlog": "relay.logserver.settings:EventLogSettings",
    "ingestor": "ingestors.settings:IngestorSettings",
    "job": "spark_jobs.runtime.settings:JobSettings",
    "client": "relay_client.common.settings:ClientSettings",
    "web": "relay_client.web.settings:WebSettings",
    "notify": "relay_client.notify.settings:NotifySettings",
}
"""Each application's settings class.

The import paths are strings, so that an uninstalled application is still known and this package imports no higher
layer.
"""
SHARED_VARIABLES = {"RELAY_KEYS": "keys_folder", "RELAY_TRUSTED_NETWORK": "trusted_network"}
_PREFIX = "RELAY_"
_OTHER_VARIABLES = frozenset(
    {CONFIG_FILE_VARIABLE, *SHARED_VARIABLES, "RELAY_CACHE", "RELAY_RECORDED_DATA", "RELAY_VERSION"}
)
_KUBERNETES_VARIABLE = re.compile(r"RELAY_(SERVICE_(HOST|PORT)|PORT)(_.*)?")
"""Variables that Kubernetes puts into every container if a service is named relay."""


def did_you_mean_hint(name: str, known: Iterable[str], *, cutoff: float = 0.6) -> str:
    """Return ``; did you mean X?`` for a misspelt name, or nothing when no known one is like it."""
    found = get_close_matches(name, list(known), n=1, cutoff=cutoff)
    return f"; did you mean {found[0]}?" if found else ""


def read_tables(config_file: Path) -> dict[str, dict[str, object]]:
    """Return the tables of a settings file by application.

    Raises:
        SettingsError: there is no such file, it cannot be read, is no TOML in UTF-8, or names what no application has.
    """
    try:
        data = config_file.read_bytes()
        # Windows editors write a byte-order mark, and PowerShell writes UTF-16.
        tables = tomllib.loads(data.decode("utf-16" if data[:2] in (b"\xff\xfe", b"\xfe\xff") else "utf-8-sig"))
    except FileNotFoundError as error:
        raise SettingsError(f"expected a settings file at {config_file}, but there is none") from error
    except OSError as error:
        raise SettingsError(f"the settings file {config_file} cannot be read: {error.strerror}") from error
    except UnicodeDecodeError as error:
        raise SettingsError(
            f"expected a TOML file in UTF-8 at {config_file}, but byte {error.start} is invalid; save it as UTF-8"
        ) from error
    except ValueError as error:
        raise SettingsError(f"expected a TOML file at {config_file}: {error}") from error
    for name, table in tables.items():
        if name not in APPLICATIONS:
            raise SettingsError(
                f"unknown name {name!r} in {config_file}{did_you_mean_hint(name, APPLICATIONS)}; "
                f"expected the tables {', '.join(f'[{known}]' for known in APPLICATIONS)}"
            )
        if not isinstance(table, dict):
            raise SettingsError(f"expected a table [{name}] in {config_file}, got {name} = {table!r}")
    return tables


def check_variables(prefix: str, fields: Iterable[str]) -> None:
    """Refuse variables that belong to no application, and variables with ``prefix`` that name none of ``fields``.

    Raises:
        SettingsError: names the variable, and the known one that is most like it.
    """
    prefixes = {f"{_PREFIX}{name.upper()}_" for name in APPLICATIONS} | ({prefix} if prefix else set())
    known = {f"{prefix}{name}".upper() for name in fields}
    for variable in os.environ:
        name = variable.upper()
        if prefix and name.startswith(prefix):
            head = name.split("__")[0]
            if head not in known:
                raise SettingsError(
                    f"unknown environment variable {variable}{did_you_mean_hint(head, known)}; "
                    f"expected one of {', '.join(sorted(known))}"
                )
        elif name.startswith(_PREFIX) and not _is_known(name, prefixes):
            head = "_".join(name.split("_")[:2]) + "_"
            likely = did_you_mean_hint(name, [*_OTHER_VARIABLES, *known], cutoff=0.9) or did_you_mean_hint(
                head, prefixes
            )
            raise SettingsError(
                f"unknown environment variable {variable}{likely}; expected {CONFIG_FILE_VARIABLE} or one that begins "
                f"with {', '.join(sorted(prefixes))}; unset it"
            )


def _is_known(name: str, prefixes: Iterable[str]) -> bool:
    return (
        name in _OTHER_VARIABLES or name.startswith(tuple(prefixes)) or _KUBERNETES_VARIABLE.fullmatch(name) is not None
    )
