"""Advice for ``make check``: name the long files of the product. It never fails, since a limit makes code denser."""

import sys

from tests.tidy.test_tidy import name_of, product

LINES_ADVISED = 400

if __name__ == "__main__":
    for path in product():
        count = len(path.read_text().splitlines())
        if count > LINES_ADVISED:
            sys.stdout.write(f"advice: {name_of(path)} has {count} lines; split it if it has more than one job\n")
