"""How exchanges make their candles, and the comparison of trades with them."""
