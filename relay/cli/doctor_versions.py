"""Compares the installed packages with the tested versions, which the extra ``tested`` of our own metadata names."""

from __future__ import annotations

from importlib.metadata import PackageNotFoundError, requires, version
from typing import NamedTuple

from packaging.requirements import Requirement

__all__ = ["InstalledPackage", "installed_packages"]


class InstalledPackage(NamedTuple):
    """An installed package that has a tested version."""

    name: str
    installed: str
    tested: str


def installed_packages() -> list[InstalledPackage]:
    """Return the installed packages that the extra pins for this Python and system."""
    packages = []
    for name, tested in _tested_versions().items():
        try:
            packages.append(InstalledPackage(name, version(name), tested))
        except PackageNotFoundError:
            continue  # a client or a single part needs only some
    return packages


def _tested_versions() -> dict[str, str]:
    try:
        lines = requires("market-relay") or []
    except PackageNotFoundError:
        return {}
    return {
        requirement.name: specifier.version
        for requirement in map(Requirement, lines)
        if requirement.marker is not None and requirement.marker.evaluate({"extra": "tested"})
        for specifier in requirement.specifier
        # A local version is one of our own packages.
        if specifier.operator == "==" and "+" not in specifier.version
    }
