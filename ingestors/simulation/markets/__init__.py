"""The seeded models that generate the simulated exchange's trades."""
