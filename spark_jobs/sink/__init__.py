"""The sink: the log topics of live feeds → the tables of their data kinds."""
