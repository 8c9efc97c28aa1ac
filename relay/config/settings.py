"""How settings are read: command line over environment over TOML over defaults; unknown keys are refused."""

from __future__ import annotations

import os
from collections.abc import Mapping
from contextvars import ContextVar
from pathlib import Path
from typing import Any, ClassVar

from pydantic import Field, ValidationError, field_validator, model_validator
from pydantic_core import ErrorDetails
from pydantic_settings import (
    BaseSettings,
    InitSettingsSource,
    PydanticBaseSettingsSource,
    SettingsConfigDict,
)

from relay.config.environment import EnvironmentSource, is_secret
from relay.config.known import CONFIG_FILE_VARIABLE, check_variables, did_you_mean_hint, read_tables
from relay.config.released import RELEASED_SETTINGS
from relay.config.secrets import read_secret_files, remember_secrets, secret_file_setting_names
from relay.errors import SettingsError

__all__ = ["ApplicationSettings", "load_settings"]

_OFF = "off"
"""The value of ``shared_memory`` that disables shared memory in every process."""
_LOADING: ContextVar[tuple[type | None, Path | None]] = ContextVar("loading", default=(None, None))
"""The model that ``load_settings`` is reading, and its file. pydantic passes no arguments to a model's sources."""


class ApplicationSettings(BaseSettings):
    """Base of every application's settings.

    A subclass sets ``application`` ("gateway") and passes ``env_prefix="RELAY_GATEWAY_"`` in its model config;
    its TOML table is ``[gateway]`` in the file named by ``--config`` or ``RELAY_CONFIG``. Nested fields
    use ``__`` in the environment.
    """

    application: ClassVar[str] = ""

    model_config = SettingsConfigDict(
        frozen=True, extra="forbid", env_nested_delimiter="__", use_attribute_docstrings=True
    )

    shared_memory: str = Field("")
    """Folder for shared memory; empty for this user's own under ``/dev/shm``, ``off`` for none."""

    @model_validator(mode="before")
    @classmethod
    def _apply_released_names(cls, values: dict[str, object]) -> dict[str, object]:
        for current, released in RELEASED_SETTINGS.get(cls.application, {}).items():
            if given := [values[name] for name in (current, released) if name in values]:
                values = values | dict.fromkeys((current, released), given[0])
        return values

    @field_validator("shared_memory")
    @classmethod
    def _check_shared_memory(cls, value: str) -> str:
        if value.casefold() == _OFF:
            return _OFF
        if value and not Path(value).is_absolute():
            raise ValueError(
                f"expected the absolute path of a folder, off, or nothing for the usual one, got {value!r}"
            )
        return value

    @classmethod
    def settings_customise_sources(
        cls,
        settings_cls: type[BaseSettings],
        init_settings: PydanticBaseSettingsSource,
        env_settings: PydanticBaseSettingsSource,
        dotenv_settings: PydanticBaseSettingsSource,
        file_secret_settings: PydanticBaseSettingsSource,
    ) -> tuple[PydanticBaseSettingsSource, ...]:
        """Order of precedence; no dotenv file is read."""
        del env_settings, dotenv_settings, file_secret_settings
        model, file = _LOADING.get()
        table = read_tables(file).get(cls.application, {}) if file and model is cls else {}
        secrets = InitSettingsSource(settings_cls, read_secret_files(settings_cls, table))
        return init_settings, secrets, EnvironmentSource(settings_cls), InitSettingsSource(settings_cls, table)


def load_settings[SettingsT: ApplicationSettings](
    model: type[SettingsT], *, overrides: Mapping[str, Any] | None = None, config_file: Path | None = None
) -> SettingsT:
    """Read the settings of one application.

    Args:
        overrides: command-line values; None values are left out.
        config_file: TOML file; else the one named by ``RELAY_CONFIG``.

    Raises:
        SettingsError: names every wrong or unknown key with what was expected.
    """
    if config_file is None and os.environ.get(CONFIG_FILE_VARIABLE):
        config_file = Path(os.environ[CONFIG_FILE_VARIABLE])
    if config_file is not None and model.application not in read_tables(config_file):
        config_file = None
    check_variables(
        str(model.model_config.get("env_prefix", "")), [*model.model_fields, *secret_file_setting_names(model)]
    )
    given = {key: value for key, value in (overrides or {}).items() if value is not None}
    loading = _LOADING.set((model, config_file))
    try:
        values = model(**given)
    except ValidationError as error:
        lines = [_describe_error(model, found) for found in error.errors(include_url=False)]
        # Not chained, because the original error could show a secret.
        raise SettingsError("invalid settings: " + "; ".join(lines)) from None
    except ValueError as error:
        raise SettingsError(f"settings of {model.application} cannot be read: {error}") from error
    finally:
        _LOADING.reset(loading)
    remember_secrets(values)
    return values


def _describe_error(model: type[ApplicationSettings], error: ErrorDetails) -> str:
    place = [str(part) for part in error["loc"]]
    name = place[0] if place else ""
    field = model.model_fields.get(name)
    if field is None and name:
        return f"{model.application}.{'.'.join(place)}: unknown key{did_you_mean_hint(name, model.model_fields)}"
    got = "" if field is None or is_secret(field) else f" (got {error.get('input')!r})"
    return f"{model.application}.{'.'.join(place)}: {error['msg']}{got}"
