# Two images out of one file: `platform` (gateway, manager, ingestor, simulated exchange) and `spark` (the jobs, and all commands).
# The base needs Python 3.14 with venv, nothing else; package indexes and certificates are whatever it is set up for.
ARG BASE_IMAGE=python:3.14.8-slim-bookworm
# Only the toolchain is taken from this one. Debian's own Rust is too old for the accelerator.
ARG RUST_IMAGE=rust:1.100.1-slim-bookworm

FROM ${RUST_IMAGE} AS rust

FROM ${BASE_IMAGE} AS runtime
RUN groupadd --gid 10001 relay \
 && useradd --uid 10001 --gid relay --no-create-home --home-dir /var/lib/relay --shell /usr/sbin/nologin relay \
 && install -d -o relay -g relay /var/lib/relay /var/lib/relay/manager /var/lib/relay/history /var/lib/relay/ingestor /var/lib/relay/objects /var/lib/relay/accounts \
 && cd /var/lib/relay \
 && install -d -m 700 -o relay -g relay keys keys/parts keys/audit own own/gateway own/manager own/reader own/job own/ingestor own/web notify
# A named volume takes the owner of the folder that it is first mounted over: no container ever has to be root.
COPY docker/healthy docker/with-market-model docker/with-tick-records /usr/local/bin/
# A checkout on Windows has no execute bits.
RUN cd /usr/local/bin && chmod 755 healthy with-market-model with-tick-records
# The official Python image ships no bytecode, and a read-only container cannot keep any: each start would compile anew.
RUN python3 -m compileall -q -x '/(tests?|site-packages)/' "$(python3 -c 'import sysconfig; print(sysconfig.get_path("stdlib"))')"
ENV PATH=/opt/relay/bin:$PATH PYTHONUNBUFFERED=1 PYTHONDONTWRITEBYTECODE=1
WORKDIR /var/lib/relay

FROM ${BASE_IMAGE} AS installer
ENV UV_LINK_MODE=copy UV_NO_CACHE=1 PIP_NO_CACHE_DIR=1 PIP_DISABLE_PIP_VERSION_CHECK=1
WORKDIR /build/source
COPY environment.sh ./
RUN sh environment.sh python3 /build/tools
COPY requirements.lock ./

FROM installer AS tools
COPY pyproject.toml ./
COPY clients/python/pyproject.toml clients/python/pyproject.toml
COPY docker/pinned.py docker/install.sh docker/
RUN sh docker/install.sh /build/tools build

FROM tools AS wheels
COPY . .
RUN /build/tools/bin/python -m hatchling build -t wheel -d /build/wheels \
 && cd clients/python && /build/tools/bin/python -m hatchling build -t wheel -d /build/wheels

# The accelerator is built on the base, so that it is linked to the base's C library.
FROM installer AS accelerator
RUN apt-get update -qq \
 && DEBIAN_FRONTEND=noninteractive apt-get install -y -qq --no-install-recommends gcc libc6-dev >/dev/null \
 && rm -rf /var/lib/apt/lists/*
COPY --from=rust /usr/local/rustup /usr/local/rustup
COPY --from=rust /usr/local/cargo/bin /usr/local/cargo/bin
ENV RUSTUP_HOME=/usr/local/rustup PATH=/usr/local/cargo/bin:$PATH
RUN grep -o '^maturin==[^ ]*' requirements.lock | /build/tools/bin/uv pip install -q --python /build/tools/bin/python \
    --require-hashes --constraint requirements.lock --requirement -
COPY accelerator accelerator
RUN cd accelerator && MATURIN_NO_INSTALL_RUST=1 PATH=/build/tools/bin:$PATH \
    maturin build -q --release --locked --compatibility linux --out /build/wheels

FROM tools AS platform-environment
RUN python3 -m venv --without-pip /opt/relay && sh docker/install.sh /opt/relay ingestors simulation manager ccxt client web notify
COPY --from=wheels /build/wheels /build/wheels
COPY --from=accelerator /build/wheels /build/wheels
RUN /build/tools/bin/uv pip install -q --python /opt/relay/bin/python --no-deps --compile-bytecode /build/wheels/*.whl

FROM runtime AS platform
COPY --from=platform-environment /opt/relay /opt/relay
USER 10001:10001
ENTRYPOINT ["relay"]

FROM tools AS spark-environment
RUN python3 -m venv --without-pip /opt/relay && sh docker/install.sh /opt/relay spark java ingestors ccxt client duckdb
COPY --from=wheels /build/wheels /build/wheels
COPY --from=accelerator /build/wheels /build/wheels
RUN /build/tools/bin/uv pip install -q --python /opt/relay/bin/python --no-deps --compile-bytecode /build/wheels/*.whl
COPY docker/jars.py docker/
# The Java is found where it will be at run time; the resolver's own cache stays behind in this stage.
RUN RELAY_CACHE=/opt/relay-cache /opt/relay/bin/python docker/jars.py /opt/jars spark s3 \
 && rm -rf /opt/relay-cache/ivy /opt/relay-cache/jars

FROM runtime AS spark
COPY --from=spark-environment /opt/relay /opt/relay
COPY --from=spark-environment /opt/relay-cache /opt/relay-cache
COPY --from=spark-environment /opt/jars /opt/jars
ENV RELAY_CACHE=/opt/relay-cache
USER 10001:10001
ENTRYPOINT ["relay"]
CMD ["job", "history", "ticks", "bars", "triggers", "maintenance"]
