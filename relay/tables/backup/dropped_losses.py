"""Keeps the marks of loss that ``market.spans`` drops when a rebuild takes it back, until they are committed again.

They are saved in a file first. Otherwise a rebuild that is interrupted in between would leave their time complete, and
the next one would find nothing to repair.
"""

from __future__ import annotations

import json
import uuid
from collections.abc import Callable, Iterable
from pathlib import Path

from pyarrow.fs import FileSystem
from pyiceberg.catalog import Catalog
from pyiceberg.table import Table

from relay.model.ranges import Range
from relay.tables.iceberg.files import file_system, is_local, list_folder, sync_path
from relay.tables.iceberg.later_losses import losses_after, unreadable_files_of_marks
from relay.tables.iceberg.versions import table_location
from relay.tables.schema import SPANS_TABLE
from relay.tables.settings import TableSettings
from relay.tables.upkeep.lost_marks import possible_losses
from relay.tables.verify.marks import Finding, store_findings

__all__ = ["mark_saved_losses", "save_dropped_losses"]


def save_dropped_losses(settings: TableSettings, table_of: Callable[[str], Table], given_up: Iterable[str]) -> None:
    """Save the losses that only the later versions of the spans mark.

    Args:
        table_of: returns a table at the version that it will have after the rebuild.
        given_up: the metadata files of those later versions, if they still exist.
    """
    spans = table_of(SPANS_TABLE)
    losses = [(one.ticker, one.kind, one.span) for one in losses_after(spans.metadata, spans.io)]
    for file in unreadable_files_of_marks(spans.metadata, given_up, spans.io):
        losses += [(one.ticker, one.kind, span) for one in possible_losses(file, table_of) for span in one.lost]
    if not losses:
        return
    listed = [(ticker, kind, span.start_ns, span.end_ns) for ticker, kind, span in losses]
    files, folder = _folder(settings)
    files.create_dir(folder)
    path = f"{folder}/{uuid.uuid4()}"
    with files.open_output_stream(path) as output:
        output.write(json.dumps(listed).encode())
    # Only a whole file gets the extension.
    files.move(path, f"{path}.json")
    if is_local(settings.warehouse):
        for written in (Path(f"{path}.json"), Path(folder), Path(folder).parent):
            sync_path(written)


def mark_saved_losses(settings: TableSettings, catalog: Catalog) -> None:
    """Commit the losses that this rebuild or an interrupted one has saved."""
    files, folder = _folder(settings)
    for saved in list_folder(files, folder):
        if saved.extension == "json":
            with files.open_input_stream(saved.path) as source:
                listed = json.loads(source.read())
            store_findings(catalog, [Finding(ticker, kind, lost=[Range(*span)]) for ticker, kind, *span in listed])
        files.delete_file(saved.path)


def _folder(settings: TableSettings) -> tuple[FileSystem, str]:
    return file_system(f"{table_location(settings.warehouse, SPANS_TABLE)}/dropped-losses", settings.properties)
