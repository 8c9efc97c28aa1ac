# Market Relay. `make up` and `make test` do all the set-up themselves.
PYTHON_VERSION := $(shell cat .python-version)
PYTHON ?= python$(PYTHON_VERSION)
VENV := .venv
BIN := $(VENV)/bin
ARGS ?=
DIST ?= dist
TIERS ?= quick,test
MINUTES ?= 60
RUN := $(BIN)/python -m tests.runner
# Without the extra `tested`, which would hold every package at its old version, and without the
# requirement of `wheel`, which only refuses later Pythons.
RESOLVE := echo wheel | $(BIN)/uv pip compile --universal --no-annotate --no-header --python-version $(PYTHON_VERSION) \
	--excludes /dev/stdin --extra all pyproject.toml clients/python/pyproject.toml \
	--no-emit-package market-relay --no-emit-package market-relay-client --no-emit-package relay-accel
READY := $(VENV)/.ready
SOURCES := $(wildcard proto/relay/protocol/v1/*.proto) proto/hatch_build.py pyproject.toml clients/python/pyproject.toml requirements.lock \
	accelerator/pyproject.toml accelerator/Cargo.lock $(shell find accelerator/*/src -name "*.rs" -not -path "*/tunnel/*")

# uv installs no bytecode. Without a cache, every process would compile its imports again, which takes seconds.
unexport PYTHONDONTWRITEBYTECODE

.PHONY: setup up down test quick release-check docs site dist accelerator tunnel install-test check format wheel bench soak strength fuzz compose-test upgrade-test lock jars clean help

help:            ## show these targets
	@grep -hE '^[a-z-]+: .*##' $(MAKEFILE_LIST) | sed 's/:.*##/\t/' | expand -t 16

setup: $(READY)  ## only make the environment

up: $(READY)     ## run the whole platform on this machine (make up ARGS=--once)
	@$(BIN)/relay up $(ARGS)

down: $(if $(wildcard $(BIN)/relay),,$(READY)) ## stop it (make down ARGS="--data FOLDER")
	@$(BIN)/relay down $(ARGS)

test: $(READY)   ## unit, simulator and table tests, and one platform (make test ARGS="tests/unit -k relay")
	@$(RUN) $(TIERS) $(ARGS)

quick: $(READY)  ## the fast unit tests: no Java
	@$(RUN) quick $(ARGS)

release-check: $(READY) ## the tests that are too long for CI, before a release
	@$(RUN) release $(ARGS)

check: $(READY)  ## style, types, import layers, Rust tests; changes nothing
	@sh tests/check.sh $(BIN)

accelerator: $(READY) ## build the accelerator, for example after installing Rust
	@MATURIN_NO_INSTALL_RUST=1 $(BIN)/uv pip install -q --python $(BIN)/python --no-deps --no-build-isolation -e accelerator

tunnel: $(READY) ## build relay-tunnel, which the event log needs for its TLS port and QUIC
	@cd accelerator/tunnel && cargo build --release --locked --target-dir target
	@install accelerator/tunnel/target/release/relay-tunnel $(BIN)

docs: $(READY)   ## regenerate the reference pages in docs/
	@$(BIN)/python docs/generate.py

site: $(READY)   ## build the manual as a searchable site in build/site
	@rm -rf build/manual && mkdir -p build/manual && git ls-files '*.md' 'docs/*.png' examples | tar -cT - | tar -xC build/manual
	@cp docs/mkdocs.yml build && $(BIN)/uv tool run -q --python $(BIN)/python zensical@0.1.9 build --clean -f build/mkdocs.yml

dist:            ## build all wheels into dist/ (the accelerator's where Rust is installed); needs no set-up
	@sh ./dist.sh "$(PYTHON)" "$(DIST)"

install-test: $(READY) ## install from wheels and from git into empty environments, and start each
	@$(RUN) release tests/e2e/test_install.py $(ARGS)

wheel: $(READY)  ## build portable wheels of the accelerator into accelerator/dist
	@sh accelerator/wheel.sh $(BIN)

format: $(READY) ## fix style and formatting
	@$(BIN)/ruff check --fix . ; $(BIN)/ruff format . ; cd accelerator && cargo fmt

bench: $(READY)  ## measure; JSON into benchmarks/results
	@$(BIN)/python -m benchmarks $(ARGS)

soak: $(READY)   ## search for faults with new seeds and long runs (make soak MINUTES=480)
	@$(RUN) soak --minutes=$(MINUTES) $(ARGS)

strength: $(READY) ## compare the tests of two commits by branch coverage and seeded mutations (make strength ARGS="OLD NEW")
	@$(BIN)/uv run -q --no-project --python $(BIN)/python --with cosmic-ray==8.10.0 --with coverage==7.19.0 python tests/runner/strength.py $(ARGS)

fuzz:            ## ten million mutated SBE messages, market messages, records, numbers and wire frames, a fiftieth of that of schemas (needs cargo; SBE_FUZZ_SEED, SBE_FUZZ_INPUTS)
	@cd accelerator && SBE_FUZZ_INPUTS=$${SBE_FUZZ_INPUTS:-10000000} CARGO_PROFILE_RELEASE_LTO=off CARGO_PROFILE_RELEASE_CODEGEN_UNITS=16 cargo test --release --locked -p relay-accel-codec --test fuzz --test fuzz_records --test fuzz_market --test wire_fuzz
	@cd accelerator && SIM_SCALE=100 cargo test --locked -p relay-accel-net damaged_datagrams

compose-test: $(READY) ## the same platform in containers: alone, with Spark workers and three managers, and with keys
	@$(BIN)/python -m tests.compose $(ARGS)

upgrade-test: $(READY) ## upgrade a recording platform from the last release, go on through faults, and compare its tables with the truth (MINUTES=60)
	@$(BIN)/python -m tests.upgrade --minutes=$(MINUTES) $(ARGS)

jars: $(READY)   ## fetch the jars of Kafka and Spark
	@$(BIN)/relay doctor --fetch

lock:            ## resolve the dependencies again into requirements.lock, and from it into the extra `tested`
	@$(RESOLVE) -q --generate-hashes --extra accelerator --group dev -o requirements.lock $(ARGS)
	@$(RESOLVE) --constraint requirements.lock | $(BIN)/python pin_tested.py

clean:           ## remove the environment and what was built (never data)
	@rm -rf $(VENV) relay/protocol/v1 .mypy_cache .ruff_cache .pytest_cache .import_linter_cache build dist

$(READY): $(SOURCES)
	@sh ./setup.sh "$(PYTHON)" "$(VENV)" "$(filter up test release-check soak,$(MAKECMDGOALS))"
	@touch $@
