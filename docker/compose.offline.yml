# Over docker-compose.yml where no image can be pulled: Kafka from jars and PostgreSQL from Debian, on BASE_IMAGE.
# STANDINS is the folder that `python -m tests.compose` fills; it is the build's context.
x-build: &build
  context: ${STANDINS:?the folder with kafka-jars and weed; python -m tests.compose fills one}
  args:
    BASE_IMAGE: ${BASE_IMAGE:-python:3.14.8-slim-bookworm}

services:
  kafka:
    image: market-relay-standin-kafka:4.4.0
    build:
      <<: *build
      target: kafka
  catalog:
    image: market-relay-standin-catalog:15
    build:
      <<: *build
      target: catalog
  objects:
    # SeaweedFS, because neither Debian nor conda-forge has versitygw.
    image: market-relay-standin-objects:4
    build:
      <<: *build
      target: objects
    entrypoint: [sh, /usr/local/bin/objects-entrypoint.sh]
    environment:
      S3_READER_ACCESS_KEY: ${S3_READER_ACCESS_KEY:-local-only-reader}
      S3_READER_SECRET_KEY: ${S3_READER_SECRET_KEY:-local-only-reader-secret}
      GOMEMLIMIT: 350MiB
    healthcheck:
      # It answers before it can store. The upload also creates the bucket.
      test:
        - CMD-SHELL
        - curl -fsS http://127.0.0.1:7070/healthz && curl -fsS -F file=@/etc/hostname http://127.0.0.1:8888/buckets/lake/ready
  reader-account:
    # SeaweedFS starts with this account.
    entrypoint: ["true"]
