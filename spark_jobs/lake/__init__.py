"""The tables and the log in your own Spark session. The guide is ``docs/spark.md``.

Only the names below are public.
"""

from spark_jobs.lake.calls import Lake, open_lake
from spark_jobs.lake.session import spark_options
from spark_jobs.lake.streams import drop_repeats

__all__ = ["Lake", "drop_repeats", "open_lake", "spark_options"]
