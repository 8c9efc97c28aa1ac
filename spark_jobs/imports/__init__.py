"""``relay import``: stores files of bars or trades in the tables. See ``docs/decisions/0020``."""
