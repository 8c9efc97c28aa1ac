"""``relay import``: stores files of any data kind in the tables."""
