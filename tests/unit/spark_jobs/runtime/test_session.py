"""Versions that do not fit are told before the JVM starts."""

from __future__ import annotations

import pyspark
import pytest

from relay.errors import SettingsError
from spark_jobs.runtime.catalog import spark_catalog_properties
from spark_jobs.runtime.session import check_spark_version
from spark_jobs.runtime.settings import JobSettings


@pytest.mark.parametrize("version", ["4.2.0", "4.0.1", "3.5.6", "5.1.0"])
def test_a_spark_that_the_iceberg_runtime_is_not_made_for_is_refused_in_words_case_133(version: str) -> None:
    with pytest.raises(SettingsError, match=rf"expected Spark 4\.1, .* got {version}; install pyspark 4\.1"):
        check_spark_version(version)


def test_the_spark_that_is_installed_fits() -> None:
    check_spark_version(pyspark.__version__)
    check_spark_version("4.1.99")


@pytest.mark.parametrize(
    ("given", "expected"),
    [
        (
            {"catalog_uri": "postgresql+psycopg2://relay%40corp:p%40ss%2Fw@db/lake"},
            {"jdbc.user": "relay@corp", "jdbc.password": "p@ss/w", "uri": "jdbc:postgresql://db:5432/lake"},
        ),
        (
            {"catalog_uri": "https://catalog", "catalog_properties": {"token": "t", "credential": "a:b"}},
            {"type": "rest", "token": "t", "credential": "a:b"},
        ),
        (
            {"catalog_properties": {"s3.session-token": "t", "client.access-key-id": "k", "s3.region": "r"}},
            {"s3.session-token": "t", "s3.access-key-id": "k", "client.region": "r"},
        ),
        ({"warehouse": "s3a://lake/w"}, {"io-impl": "org.apache.iceberg.aws.s3.S3FileIO"}),
    ],
)
def test_spark_gets_the_credentials_that_pyiceberg_uses(given, expected) -> None:
    found = spark_catalog_properties(JobSettings(**given))
    assert {name: found[f"spark.sql.catalog.lake.{name}"] for name in expected} == expected
