"""The data model that all processes share: data kinds, books, tickers, times, ranges and exact numbers. No I/O."""
