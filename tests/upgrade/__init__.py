"""The release check that upgrades a recording platform, and compares its tables with the exchanges' truth."""
