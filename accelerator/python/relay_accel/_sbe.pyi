"""The compiled part of :mod:`relay_accel.sbe`. Lengths and offsets are bytes."""

from collections.abc import Buffer, Iterator, Mapping, Sequence
from typing import Any, ClassVar, Literal, Self, final, overload

from typing_extensions import disjoint_base

from relay_accel._native import AccelError

__all__ = [
    "Attribute",
    "BlockView",
    "CompositeView",
    "DecodeError",
    "EncodeError",
    "GroupIterator",
    "GroupView",
    "Schema",
    "SchemaError",
    "Unpacker",
]

_Row = tuple[str, int, str, str]

class SchemaError(AccelError):
    """INVALID_SCHEMA: the schema is invalid. The message has a line for each error."""

    faults: tuple[_Row, ...]

class DecodeError(AccelError):
    """INVALID_MESSAGE: the bytes are not a valid message of the schema."""

class EncodeError(AccelError):
    """INVALID_VALUE: a value does not fit its field, or the message does not fit its buffer."""

@final
class Schema:
    """A compiled schema."""

    @staticmethod
    def from_path(path: str) -> Schema: ...
    @staticmethod
    def from_bytes(text: bytes) -> Schema: ...
    @property
    def package(self) -> str: ...
    @property
    def id(self) -> int: ...
    @property
    def version(self) -> int: ...
    @property
    def semantic_version(self) -> str | None: ...
    @property
    def description(self) -> str | None: ...
    @property
    def byte_order(self) -> Literal["little", "big"]: ...
    @property
    def header_length(self) -> int: ...
    @property
    def warnings(self) -> list[_Row]: ...
    @property
    def templates(self) -> list[tuple[str, int]]: ...
    def message_class(self, index: int) -> type[BlockView]: ...
    def decode(self, buffer: Buffer, offset: int = 0, *, validate: bool = False) -> BlockView: ...
    def frame(self, buffer: Buffer, offset: int) -> tuple[int, int]: ...
    def rust_module(self) -> str: ...
    def framing_header(self, message_length: int) -> bytes: ...

@disjoint_base
class BlockView:
    """A message or a group's entry. A schema's classes derive from it.

    Fields, groups and data are attributes. Numbers are int or float, characters are str, enums are members (or the
    number, if the schema does not know it), and sets are flags. Composites are :class:`CompositeView` and groups
    :class:`GroupView`. Data is str if the schema names an encoding, and otherwise a memoryview of the buffer. None
    means null, or a field that is newer than the message. Use ``view["name"]`` for a field named like a method.

    The buffer cannot be resized or released while a view of it exists.
    """

    sbe_id: ClassVar[int]
    sbe_name: ClassVar[str]

    def __new__(cls, seed: object) -> Self:
        """Raise TypeError. Use :meth:`decode` to get a view."""

    @classmethod
    def decode(cls, buffer: Buffer, offset: int = 0, *, validate: bool = False) -> Self:
        """Return a view of the message at ``offset``. The header is checked now, and each field when it is read.

        Args:
            validate: first check that the message is complete, its enum values are known, and its numbers are in range.
                This costs one pass over it.

        Raises:
            DecodeError: the schema or template differs, or the header or root is truncated. With ``validate``, also an
                unknown enum value, a null in a required enum, or a number out of range; the error gives the path and
                offset.
        """

    @overload
    @classmethod
    def encode(
        cls, values: Mapping[str, Any] | BlockView | None = None, /, *, into: Buffer, offset: int = 0, **fields: Any
    ) -> int:
        """Encode a message with its header. Return the bytes, or their length if ``into`` is given.

        Args:
            values: a view, or fields by name, with groups as sequences of mappings and data as str or bytes. Omitted
                fields are null where allowed; omitted groups and data are empty.
            into: a buffer to write to at ``offset``. It is unchanged if encoding fails.
            fields: values that override ``values``.

        Raises:
            EncodeError: a required field is missing, a value does not fit, a name is unknown, or the buffer is too
                short.
        """

    @overload
    @classmethod
    def encode(
        cls,
        values: Mapping[str, Any] | BlockView | None = None,
        /,
        *,
        into: None = None,
        offset: int = 0,
        **fields: Any,
    ) -> bytes: ...
    @classmethod
    def from_dict(cls, values: Mapping[str, Any]) -> Self:
        """Return a view of a new message with these values."""

    def to_dict(self) -> dict[str, Any]:
        """Return all values by name, copied: composites as dicts, groups as lists of dicts, data as str or bytes."""

    def to_tuple(self) -> tuple[Any, ...]:
        """Return all values in the order of the schema, copied."""

    def to_json(self, *, indent: int | None = None) -> str:
        """Return all values as JSON: enums and sets by name, bytes in base64."""

    @property
    def sbe_version(self) -> int:
        """Version of the schema that wrote the message."""

    @property
    def sbe_block_length(self) -> int:
        """The block length in the message's header or the group's dimensions."""

    @property
    def sbe_length(self) -> int:
        """The length of a message with its header, groups and data, or of an entry with its groups and data."""

    def sbe_raw(self, name: str) -> memoryview | None:
        """Return a field's raw bytes, or None if the field is newer than the message."""

    def __getitem__(self, name: str, /) -> Any: ...

@final
class GroupView[Entry: BlockView = BlockView](Sequence[Entry]):
    """Entries of a group, in the buffer."""

    def __len__(self) -> int: ...
    @overload
    def __getitem__(self, index: int, /) -> Entry: ...
    @overload
    def __getitem__(self, index: slice, /) -> list[Entry]: ...
    def __iter__(self) -> Iterator[Entry]: ...
    def to_dicts(self) -> list[dict[str, Any]]: ...
    def to_tuples(self) -> list[tuple[Any, ...]]: ...
    def to_numpy(self) -> Any:
        """Return the entries' blocks as a read-only structured array of shape ``(len,)``.

        The blocks are copied only if the entries have groups or data of their own.
        """

    def sbe_rows(self) -> tuple[dict[str, Any], bytes | memoryview[int], int, int]: ...

@disjoint_base
class CompositeView:
    """A composite in the buffer; a schema's classes derive from it and have its members as attributes."""

    def __new__(cls, seed: object) -> Self: ...
    def to_dict(self) -> dict[str, Any]: ...
    def to_tuple(self) -> tuple[Any, ...]: ...
    def __getitem__(self, name: str, /) -> Any: ...

@final
class GroupIterator(Iterator[BlockView]):
    """An iterator over a group's entries."""

    def __iter__(self) -> Self: ...
    def __next__(self) -> BlockView: ...

@final
class Attribute:
    """A field, group or data as an attribute of its class."""

    @overload
    def __get__(self, view: None, owner: type | None = None, /) -> Attribute: ...
    @overload
    def __get__(self, view: object, owner: type | None = None, /) -> Any: ...

class _Codec:
    """A message class's layout, stored as ``_codec``."""

    def rows(
        self, buffer: Buffer, offset: int = 0, count: int | None = None
    ) -> tuple[dict[str, Any], bytes | memoryview[int], int, int]: ...
    def describe(self) -> dict[str, Any]: ...

@final
class Unpacker:
    """Reads chosen fields of messages as tuples, without views, at about the cost of ``struct``.

    Args:
        message: a message class of a schema.
        fields: names of root fields, in tuple order; all by default. Groups and data are not supported.

    Raises:
        KeyError: the root has no such field.
        TypeError: ``message`` is not a message class.
    """

    def __new__(cls, message: type[BlockView], fields: Sequence[str] | None = None) -> Self: ...
    def unpack_from(self, buffer: Buffer, offset: int = 0) -> tuple[Any, ...]:
        """Return the chosen fields of the message at ``offset``.

        Values are as in a view, except that composites are tuples.

        Raises:
            DecodeError: the schema or template differs, or the header or root is truncated.
        """

    @property
    def fields(self) -> tuple[str, ...]:
        """Names of the fields, in the order of the tuple."""
