"""The Spark jobs: streams from the event log into the tables, batch jobs, imports and maintenance."""

from relay.released import alias_modules

alias_modules(__name__, {"imports.staging": "files.staging"}, into="relay")
alias_modules(__name__, {f"archive{name}": f"sink{name}" for name in ("", ".decode", ".job", ".step", ".turns")})
alias_modules(__name__, dict.fromkeys(("archive.holes", "sink.holes"), "sink.lost_trades"))
alias_modules(__name__, {"holes": "lost_trades", "past.holes": "past.hole_fills"})
