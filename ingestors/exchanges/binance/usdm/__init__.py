"""Binance USD-M: linear perpetuals and futures, on hosts of their own."""
