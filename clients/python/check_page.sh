#!/bin/sh
# Type-checks the web page, and checks that the bundled chart library is the release named in package.json.
set -eu
cd "$(dirname "$0")"
command -v npm >/dev/null || { echo "npm is not installed, so the web page is not type-checked"; exit 0; }
[ node_modules -nt package.json ] || npm install --no-package-lock --no-audit --no-fund --ignore-scripts
node_modules/.bin/tsc
cmp node_modules/lightweight-charts/dist/lightweight-charts.standalone.production.mjs \
    relay_client/web/static/vendor/lightweight-charts.js
