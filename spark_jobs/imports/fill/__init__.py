"""``relay import --fill``: fills holes in the tables from files or from another installation's backup."""
