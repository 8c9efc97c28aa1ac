"""Query the platform's tables from your own PySpark session. The guide is docs/spark.md.

Usage: python examples/spark_tables.py [DATA_FOLDER]
"""

import sys

from spark_jobs.lake import open_lake

spark = open_lake(sys.argv[1] if len(sys.argv) > 1 else None).spark
spark.sql("""
    SELECT ticker, date(start) AS day, count(*) AS bars, min(low) AS low, max(high) AS high, sum(volume) AS volume
    FROM ohlc
    WHERE period_seconds = 60
    GROUP BY ALL ORDER BY ALL
""").show(truncate=False)
