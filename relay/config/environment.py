"""Parses lists and tables from environment variables, as comma-separated names or JSON."""

from __future__ import annotations

import json
from collections.abc import Iterator, Mapping
from typing import Any, get_origin

from pydantic import BaseModel
from pydantic.fields import FieldInfo
from pydantic_core import to_jsonable_python
from pydantic_settings import EnvSettingsSource

from relay.errors import SettingsError

__all__ = ["EnvironmentSource", "is_secret", "leaf_fields"]

_LISTS = (tuple, list, set, frozenset)


class EnvironmentSource(EnvSettingsSource):
    """Environment variables of one application."""

    def _load_env_vars(self) -> Mapping[str, str | None]:
        """Load the variables, except the ``_file`` variables of nested secrets, which would be read as table keys."""
        files = {
            f"{self.env_prefix}{'__'.join(path)}_file".lower()
            for path, field in leaf_fields(self.settings_cls)
            if is_secret(field)
        }
        return {name: value for name, value in super()._load_env_vars().items() if name not in files}

    def decode_complex_value(self, field_name: str, field: FieldInfo, value: Any) -> Any:
        """Parse the text of an environment variable into a list or a dictionary.

        Raises:
            SettingsError: the text cannot be parsed. The message shows a valid example.
        """
        text = str(value).strip()
        is_list = get_origin(field.annotation) in _LISTS
        try:
            decoded = json.loads(text)
        except ValueError:
            decoded = None
        if isinstance(decoded, list if is_list else dict):
            return decoded
        if is_list and not text.startswith(("[", "{", '"')):
            return [name.strip() for name in text.split(",") if name.strip()]
        variable = f"{self.env_prefix}{field_name}".upper()
        got = "something else" if is_secret(field) else repr(text[:80])
        raise SettingsError(f"expected JSON in {variable}, such as {_example_value(field, is_list=is_list)}, got {got}")


def leaf_fields(model: type[BaseModel]) -> Iterator[tuple[tuple[str, ...], FieldInfo]]:
    """Yield every setting with its path through the nested tables."""
    for name, field in model.model_fields.items():
        if isinstance(field.annotation, type) and issubclass(field.annotation, BaseModel):
            yield from (((name, *path), leaf) for path, leaf in leaf_fields(field.annotation))
        else:
            yield (name,), field


def is_secret(field: FieldInfo) -> bool:
    """Return whether a setting's value must not be shown."""
    if isinstance(field.annotation, type) and issubclass(field.annotation, BaseModel):
        return any(is_secret(leaf) for _, leaf in leaf_fields(field.annotation))
    return not field.repr or "Secret" in str(field.annotation)


def _example_value(field: FieldInfo, *, is_list: bool) -> str:
    default: Any = None if is_secret(field) else field.get_default(call_default_factory=True, validated_data={})
    if hasattr(default, "model_dump"):
        default = dict(list(default.model_dump().items())[:2])
    if not default:
        return '\'["A", "B"]\'' if is_list else '\'{"NAME": "VALUE"}\''
    return f"'{json.dumps(to_jsonable_python(default))}'"
