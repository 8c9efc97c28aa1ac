#!/bin/sh
# Style, lints, tests and models of the accelerator; changes nothing. Called by `make check` with the environment's bin folder.
set -eu
bin=$(cd "$1" && pwd)
cd "$(dirname "$0")"

if ! command -v cargo >/dev/null 2>&1; then
    echo "no cargo: the accelerator was not checked; install Rust 1.100 or later"
    exit 0
fi
cargo fmt --all --check
cargo clippy --quiet --workspace --all-targets --locked -- -D warnings
cargo test --quiet --locked --workspace --exclude relay-accel-binding --exclude relay-accel-capi --exclude relay-accel-ticks --exclude relay-accel-books
# The library of the C interface, which tests/integration/relay_accel links C programs to.
cargo build --quiet --locked -p relay-accel-capi
cargo fmt --check --manifest-path tunnel/Cargo.toml
# Linted by a build, because the tests build the tunnel too, and `cargo clippy` would share no dependency with them.
(cd tunnel && RUSTC_WORKSPACE_WRAPPER=clippy-driver CLIPPY_ARGS=-Dwarnings cargo build --quiet --locked --target-dir=target)
# The models run the very code that ships, over loom's atomics: every order of its loads and stores, within bounds.
if [ -z "${MARKET_RELAY_QUICK_CHECK:-}" ]; then
    CARGO_PROFILE_RELEASE_LTO=off CARGO_PROFILE_RELEASE_CODEGEN_UNITS=16 RUSTFLAGS="--cfg loom" \
        CARGO_TARGET_DIR=target/loom cargo test --quiet --locked --release -p relay-accel-core --lib models
    if RUSTUP_AUTO_INSTALL=0 rustc +nightly --version >/dev/null 2>&1; then
        sh sanitize.sh
    else
        echo "no nightly toolchain: the address and the thread sanitizer were left out; rustup toolchain install nightly"
    fi
fi
if [ -n "$(ls python/relay_accel/_native*.so 2>/dev/null)" ]; then
    (cd python && "$bin/python" -m mypy.stubtest relay_accel --allowlist ../stubtest.txt --ignore-unused-allowlist)
fi
