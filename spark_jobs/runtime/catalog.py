"""Translates PyIceberg's catalog settings for Spark, so that both reach the same tables with the same credentials."""

from __future__ import annotations

from collections.abc import Mapping
from urllib.parse import urlencode

from sqlalchemy.engine import make_url

from relay.tables.settings import catalog_timeout_s, catalog_type_from_uri
from spark_jobs.runtime.settings import JobSettings

__all__ = ["is_in_s3", "spark_catalog_properties"]

_JAVA_NAMES = {
    "s3.access-key-id": ("s3.access-key-id", "client.access-key-id"),
    "s3.secret-access-key": ("s3.secret-access-key", "client.secret-access-key"),
    "s3.session-token": ("s3.session-token", "client.session-token"),
    "client.region": ("s3.region", "client.region"),
    "client.assume-role.arn": ("s3.role-arn", "client.role-arn"),
    "client.assume-role.session-name": ("s3.role-session-name", "client.role-session-name"),
    "client.assume-role.region": ("s3.region", "client.region"),
    "http-client.proxy-endpoint": ("s3.proxy-uri",),
}
"""Iceberg's Java property, and PyIceberg's names for it in order of precedence."""


def is_in_s3(settings: JobSettings) -> bool:
    """Return whether Spark needs Iceberg's S3 connector for the tables' files."""
    return settings.warehouse.startswith(("s3://", "s3a://", "s3n://"))


def spark_catalog_properties(settings: JobSettings) -> dict[str, str]:
    """Return the Spark settings that add the platform's catalog to a session.

    Raises:
        SettingsError: the catalog address is of no known kind.
    """
    is_rest = catalog_type_from_uri(settings.catalog_uri) == "rest"
    catalog = {
        "warehouse": settings.warehouse,
        "cache-enabled": "false",
        # Iceberg asks the file system for its scheme, which the local session's RawLocalFileSystem does not report.
        "hadoop.fs.file.impl": "org.apache.hadoop.fs.LocalFileSystem",
        "hadoop.fs.file.impl.disable.cache": "true",
        **({"io-impl": "org.apache.iceberg.aws.s3.S3FileIO"} if is_in_s3(settings) else {}),
        **(_rest_catalog_properties(settings) if is_rest else _jdbc_catalog_properties(settings)),
        **_to_java_properties(settings.catalog_properties),
    }
    prefix = f"spark.sql.catalog.{settings.catalog_name}"
    return {
        "spark.sql.extensions": "org.apache.iceberg.spark.extensions.IcebergSparkSessionExtensions",
        prefix: "org.apache.iceberg.spark.SparkCatalog",
        **{f"{prefix}.{key}": value for key, value in catalog.items()},
    }


def _to_java_properties(given: Mapping[str, str]) -> dict[str, str]:
    """Return PyIceberg's properties under their Java names. Most, such as ``token`` and ``header.*``, are the same."""
    is_virtual = given.get("s3.force-virtual-addressing", "").lower() == "true"
    found = {"s3.path-style-access": str(not is_virtual).lower(), **given}
    found.pop("type", None)
    for java_name, names in _JAVA_NAMES.items():
        if values := [given[name] for name in names if name in given]:
            found[java_name] = values[0]
    if "client.assume-role.arn" in found:
        found.setdefault("client.factory", "org.apache.iceberg.aws.AssumeRoleAwsClientFactory")
    return found


def _rest_catalog_properties(settings: JobSettings) -> dict[str, str]:
    timeout_ms = str(catalog_timeout_s(settings.catalog_properties) * 1000)
    return {
        "type": "rest",
        "uri": settings.catalog_uri,
        "rest.client.connection-timeout-ms": timeout_ms,
        "rest.client.socket-timeout-ms": timeout_ms,
    }


def _jdbc_catalog_properties(settings: JobSettings) -> dict[str, str]:
    found = {"catalog-impl": "org.apache.iceberg.jdbc.JdbcCatalog", "jdbc.schema-version": "V1"}
    if settings.catalog_jdbc_uri:
        return found | {"uri": settings.catalog_jdbc_uri}
    url = make_url(settings.catalog_uri)
    if url.drivername == "sqlite":
        return found | {"uri": f"jdbc:sqlite:file:{url.database}?busy_timeout=10000&journal_mode=WAL"}
    host = f"[{url.host}]" if ":" in (url.host or "") else url.host or "localhost"
    query = f"?{urlencode(url.query, doseq=True)}" if url.query else ""
    timeout_s = str(catalog_timeout_s(settings.catalog_properties))
    return found | {
        "uri": f"jdbc:postgresql://{host}:{url.port or 5432}/{url.database or ''}{query}",
        "jdbc.connectTimeout": timeout_s,
        "jdbc.socketTimeout": timeout_s,
        **({"jdbc.user": url.username} if url.username else {}),
        **({"jdbc.password": url.password} if url.password else {}),
    }
