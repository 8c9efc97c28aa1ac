"""A cache of files does not fill up with those that a recording has left behind."""

from relay.tables.iceberg.file_cache import FileCache


def test_only_local_files_that_nobody_reads_any_more_are_forgotten():
    minute = 0
    cache = FileCache(1_000, len, lambda: minute * 60)
    cache["s3://lake/unread"] = "a"
    cache["file:///lake/read", 1] = "b"
    for minute in range(60):
        cache[f"/lake/{minute}"] = "c"
        assert cache["file:///lake/read", 1] == "b"
    assert set(cache) == {"s3://lake/unread", ("file:///lake/read", 1), "/lake/58", "/lake/59"}


def test_files_that_have_left_for_lack_of_room_are_not_forgotten_twice():
    now_s = 0
    cache = FileCache(2, len, lambda: now_s)
    cache.update({"/a": "a", "/b": "b", "/c": "c"})
    assert set(cache) == {"/b", "/c"}
    now_s = 600
    cache["/d"] = "d"
    assert set(cache) == {"/d"}
