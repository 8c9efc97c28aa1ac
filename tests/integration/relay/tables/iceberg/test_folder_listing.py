"""Listing folders that other writers change meanwhile."""

from concurrent.futures import ThreadPoolExecutor

from pyarrow.fs import LocalFileSystem

from relay.tables.iceberg.files import list_folder


def test_a_folder_can_be_listed_while_it_is_created(tmp_path):
    files = LocalFileSystem()
    with ThreadPoolExecutor(1) as pool:
        for number in range(500):
            folder = tmp_path / str(number)
            creating = pool.submit(folder.mkdir)
            while not creating.done():
                assert list_folder(files, str(folder)) == []
