"""The simulated exchange: a seeded or a replayed market, served in the true HTTP shapes of three exchanges."""
