"""Secret settings: each can be read from a file, and its value is masked in all output."""

from __future__ import annotations

import json
import os
import re
from collections.abc import Mapping
from functools import reduce
from pathlib import Path
from typing import Any, cast, get_origin
from urllib.parse import unquote

from pydantic import SecretStr
from pydantic_settings import BaseSettings

from relay.access.redaction import remember_secret
from relay.config.environment import is_secret, leaf_fields
from relay.errors import SettingsError

__all__ = ["read_secret_files", "remember_secrets", "secret_file_setting_names"]

_SECRET_PROPERTY = re.compile("secret|password|token|credential|authorization|key$", re.IGNORECASE)
_PASSWORD_IN_URL = re.compile("://[^/:@]*:(.+)@|password=([^&;]+)")


def secret_file_setting_names(model: type[BaseSettings]) -> list[str]:
    """Return ``NAME_file`` for each secret setting."""
    return ["__".join(path) + "_file" for path, field in leaf_fields(model) if is_secret(field)]


def read_secret_files(model: type[BaseSettings], table: dict[str, Any]) -> dict[str, Any]:
    """Return the settings that are given as files, and take their ``NAME_file`` entries out of a TOML table."""
    values: dict[str, Any] = {}
    for place, field in leaf_fields(model):
        if not is_secret(field):
            continue
        *outer, name = place
        setting = "__".join(place) + "_file"
        own = reduce(lambda found, key: found.get(key) if isinstance(found, dict) else None, outer, cast(Any, table))
        in_table = own.pop(f"{name}_file", None) if isinstance(own, dict) else None
        if path := os.environ.get(f"{model.model_config.get('env_prefix')}{setting}".upper()) or in_table:
            is_table = get_origin(field.annotation) is dict
            try:
                text = Path(str(path)).read_text("utf-8-sig").rstrip("\r\n")
                target = reduce(lambda found, key: found.setdefault(key, {}), outer, values)
                target[name] = json.loads(text) if is_table else text
            except OSError as error:
                raise SettingsError(f"cannot read {setting} {path}: {error.strerror}") from None
            except ValueError:
                raise SettingsError(f"expected {'JSON' if is_table else 'UTF-8'} in {setting} {path}") from None
    return values


def remember_secrets(settings: BaseSettings) -> None:
    """Register the secret settings for masking. In URLs and property tables, only the secret parts are masked."""
    for path, field in leaf_fields(type(settings)):
        if not is_secret(field):
            continue
        value = reduce(getattr, path, settings)
        if isinstance(value, Mapping):
            found = [_reveal_secret(one) for key, one in value.items() if _SECRET_PROPERTY.search(key)]
        else:
            found = [match[1] or match[2] for match in _PASSWORD_IN_URL.finditer(_reveal_secret(value))]
            found += [*map(unquote, found), *([_reveal_secret(value)] if isinstance(value, SecretStr) else [])]
        for secret in found:
            remember_secret(secret)


def _reveal_secret(value: object) -> str:
    return value.get_secret_value() if isinstance(value, SecretStr) else str(value)
