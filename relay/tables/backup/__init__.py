"""Backup and restore of the tables, and repair of tables that were moved or have lost their catalog."""
