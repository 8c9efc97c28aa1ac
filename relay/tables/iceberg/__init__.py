"""The files of the tables, on a disk or in an object store, and the catalogs that name them."""
