"""``relay import --fill``: stores what files or another installation have of the missing time."""
