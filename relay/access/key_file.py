"""The key file, which is all that a client or a server process needs in order to connect (spec 0027)."""

from __future__ import annotations

import json
import os
import re
import tomllib
from dataclasses import asdict, dataclass, field
from pathlib import Path

from relay.access.files import read_private, write_private
from relay.access.redaction import remember_secret
from relay.errors import SettingsError

__all__ = ["KeyFile", "default_key_path"]


def default_key_path() -> Path:
    """Return where the SDK looks when it is given no key."""
    return Path(os.environ.get("XDG_CONFIG_HOME") or "~/.config").expanduser() / "market-relay" / "client.key"


@dataclass(frozen=True, slots=True)
class KeyFile:
    """A CURVE key pair and the servers' public keys, all in hex.

    Attributes:
        name: ``user/device``.
        mark: the user tag, 15 hex digits that are embedded in the user's request, client and trigger ids.
        servers: public keys by process: gateway, manager, reader.
        host: where clients reach the gateway, if known.
        password: a server process's password for the event log, and its token for other processes' status pages.
    """

    name: str
    public: str
    secret: str = field(repr=False)
    mark: str
    servers: dict[str, str]
    host: str = ""
    password: str = field(default="", repr=False)

    @property
    def user(self) -> str:
        """The user's name."""
        return self.name.partition("/")[0]

    @classmethod
    def read(cls, path: Path) -> KeyFile:
        """Read and validate a key file; errors never quote its contents."""
        try:
            values = tomllib.loads(read_private(path.expanduser()))
            version = values.pop("format", None)
            key = cls(**values)
            is_valid = (
                version == 1
                and all(re.fullmatch("[0-9a-f]{64}", one) for one in (key.public, key.secret, *key.servers.values()))
                and re.fullmatch("[0-9a-f]{15}", key.mark)
                and all(isinstance(text, str) for text in (key.name, key.host, key.password))
            )
        except ValueError, TypeError, AttributeError:
            is_valid = False
        if not is_valid:
            raise SettingsError(f"{path} is not a complete key file of format 1; get one from `relay keys add`")
        remember_secret(key.secret)
        remember_secret(key.password)
        return key

    def text(self) -> str:
        """Return the file's contents, without the empty fields."""
        values = {"format": 1, **asdict(self), "servers": None} | {f"servers.{n}": k for n, k in self.servers.items()}
        return "".join(f"{name} = {json.dumps(value)}\n" for name, value in values.items() if value)

    def write(self, path: Path) -> None:
        """Write the file, readable by its owner only."""
        write_private(path, self.text())
