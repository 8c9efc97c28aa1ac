"""Query the platform's tables from your own PySpark session.

Usage: python examples/spark_tables.py [DATA_FOLDER]
"""

import os
import sys
from pathlib import Path

from pyspark.sql import SparkSession

from relay.config import load_settings
from relay.supervisor.java import find_java
from spark_jobs.runtime.catalog import spark_catalog_properties
from spark_jobs.runtime.settings import JobSettings

data = Path(sys.argv[1] if len(sys.argv) > 1 else ".data")
settings = load_settings(JobSettings, config_file=data / "run" / "relay.toml")
os.environ["JAVA_HOME"] = str(find_java().home)

spark = (
    SparkSession.builder.master("local[2]")
    .config("spark.driver.host", "127.0.0.1")
    .config("spark.ui.enabled", "false")
    .config("spark.driver.extraClassPath", f"{settings.jars_folder}/*")
    .config("spark.sql.session.timeZone", "UTC")
    .config(map=spark_catalog_properties(settings))
    .getOrCreate()
)
spark.sql("""
    SELECT ticker, date(start) AS day, count(*) AS bars, min(low) AS low, max(high) AS high, sum(volume) AS volume
    FROM lake.market.ohlc
    WHERE period_seconds = 60
    GROUP BY ALL ORDER BY ALL
""").show(truncate=False)
