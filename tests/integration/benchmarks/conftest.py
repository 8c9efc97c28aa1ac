import pytest


@pytest.fixture(autouse=True)
def quick_builds(monkeypatch):
    """Link-time optimization takes minutes for each Rust program, and these tests do not look at its speed."""
    monkeypatch.setenv("CARGO_PROFILE_RELEASE_LTO", "off")
    monkeypatch.setenv("CARGO_PROFILE_RELEASE_CODEGEN_UNITS", "16")
