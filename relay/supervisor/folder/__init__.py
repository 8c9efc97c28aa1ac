"""The data folder of ``relay up``: its state files, budget, backup and restore."""
