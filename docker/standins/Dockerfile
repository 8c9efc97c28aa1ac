# The third-party services of docker-compose.yml from Debian packages, jars and SeaweedFS, for machines that can
# pull no image. The context is a folder that tests/compose fills: kafka-jars/, weed, and the scripts beside this.
ARG BASE_IMAGE=python:3.14.8-slim-bookworm

FROM ${BASE_IMAGE} AS kafka
RUN apt-get update -qq \
 && apt-get install -y -qq --no-install-recommends openjdk-17-jre-headless >/dev/null \
 && rm -rf /var/lib/apt/lists/*
RUN useradd --create-home --shell /bin/bash appuser && install -d -o appuser /var/lib/kafka/data
COPY kafka-jars /opt/kafka/libs
COPY kafka-log4j2.properties /opt/kafka/
COPY kafka-entrypoint.sh /etc/kafka/docker/run
RUN chmod 755 /etc/kafka/docker/run
USER appuser
CMD ["/etc/kafka/docker/run"]

FROM ${BASE_IMAGE} AS catalog
RUN apt-get update -qq \
 && apt-get install -y -qq --no-install-recommends postgresql-15 >/dev/null \
 && rm -rf /var/lib/apt/lists/* && install -d -o postgres -g postgres -m 700 /var/lib/postgresql/data /var/run/postgresql
COPY catalog-entrypoint.sh /usr/local/bin/
ENV PATH=/usr/lib/postgresql/15/bin:$PATH PGDATA=/var/lib/postgresql/data
USER postgres
STOPSIGNAL SIGINT
CMD ["bash", "/usr/local/bin/catalog-entrypoint.sh"]

FROM ${BASE_IMAGE} AS objects
RUN apt-get update -qq && apt-get install -y -qq --no-install-recommends curl >/dev/null && rm -rf /var/lib/apt/lists/*
COPY weed objects-entrypoint.sh /usr/local/bin/
USER 10001:10001
