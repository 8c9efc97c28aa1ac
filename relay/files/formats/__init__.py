"""Readers of the file formats: CSV, JSON, Excel, Parquet and Arrow."""
