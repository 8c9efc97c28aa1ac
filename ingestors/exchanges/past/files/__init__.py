"""Sources that read the files of an exchange's public archive."""
