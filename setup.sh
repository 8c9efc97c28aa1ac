#!/bin/sh
# Makes the virtual environment from the hash-pinned lock and installs this checkout into it. Called by the Makefile.
set -eu
python="$1"
venv="$2"
needs_jars="${3:-}"

sh ./environment.sh "$python" "$venv"
install() { "$venv/bin/uv" pip install -q --python "$venv/bin/python" "$@"; }

# Downloads wait for the network and the compiler for the CPU, so the two run side by side.
download() {
    install --require-hashes -r requirements.lock || {
        echo "could not install the dependencies; run the same command again to resume" >&2
        exit 4
    }
    install --no-deps --no-build-isolation -e . -e clients/python
    # A failure is reported by the command that needs the jars.
    [ -z "$needs_jars" ] || "$venv/bin/relay" doctor --fetch >/dev/null 2>&1 || true
}

# The set-up takes minutes, and its tools are quiet.
progress() {
    seconds=0
    while sleep 1 && kill -0 "$$" 2>/dev/null; do
        seconds=$((seconds + 1))
        [ $((seconds % 15)) -eq 0 ] || continue
        packages=$(find "$venv"/lib/*/site-packages -maxdepth 1 -name '*.dist-info' | wc -l)
        crates=$(grep -c Compiling "$venv/wheels/build.log" 2>/dev/null || true)
        echo "  $seconds s: $packages packages installed${crates:+, $crates crates compiled}"
    done
}
progress &
progress=$!
trap 'kill "$progress" 2>/dev/null || true' EXIT

echo "installing the pinned dependencies (once)"
# The accelerator is compiled where there is a compiler; nothing fetches one by itself.
if ! command -v cargo >/dev/null 2>&1; then
    download
    echo "No cargo found, so the platform uses plain sockets. Install Rust 1.100 or later, then run \`make accelerator\`."
    exit 0
fi
echo "building the accelerator (once; a few minutes)"
export MATURIN_NO_INSTALL_RUST=1
sed -n '/^maturin==/,/[^\\]$/p' requirements.lock | install --require-hashes -r - || true
download &
downloading=$!
trap 'kill "$downloading" 2>/dev/null; exit 130' INT TERM
# Not through `uv pip install`, which locks the environment for the whole build.
wheels=$(cd "$venv" && pwd)/wheels
rm -rf "$wheels"
built=yes
(PATH="$(dirname "$wheels")/bin:$PATH" && mkdir "$wheels" && cd accelerator &&
    python -c 'import sys, maturin; maturin.build_editable(sys.argv[1])' "$wheels" >"$wheels/build.log" 2>&1) || built=
wait "$downloading"
if [ -n "$built" ]; then
    install --no-deps --reinstall "$wheels"/*.whl
else
    tail -n 20 "$wheels/build.log" >&2
    echo "could not build the accelerator: it needs Rust 1.100 or later and the crates of accelerator/Cargo.lock, found $(cargo --version 2>&1)" >&2
    echo "The platform runs without it, on plain sockets. Install Rust 1.100 or later, then run \`make accelerator\`." >&2
fi
