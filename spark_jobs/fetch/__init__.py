"""The jobs that store fetched data: ``history`` for bars, and ``past`` for every other data kind."""
