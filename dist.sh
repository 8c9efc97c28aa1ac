#!/bin/sh
# Builds the wheels into a folder, with no more than Python: the build tools get a small environment of their own.
set -eu
python="$1"
dist="$2"
tools=build/tools

sh ./environment.sh "$python" "$tools"
packages=". clients/python"
if command -v "${CARGO:-cargo}" >/dev/null 2>&1; then
    packages="$packages accelerator"
else
    echo "No cargo found, so the accelerator is left out. It needs Rust 1.100 or later."
fi
rm -f "$dist"/market_relay*.whl "$dist"/relay_accel-*.whl
for package in $packages; do
    MATURIN_NO_INSTALL_RUST=1 "$tools/bin/uv" build -q --wheel --python "$tools/bin/python" \
        --build-constraints requirements.lock -o "$dist" "$package"
done
ls "$dist"/*.whl
