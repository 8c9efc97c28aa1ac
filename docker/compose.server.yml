# A team's server; see docs/security.md. Publishes the clients' ports on all addresses, with keys, and no storage port.
# Needs Compose 2.24.4 or later.

x-table: &table keys:/var/lib/relay/keys:ro
x-audit: &audit audit:/var/lib/relay/keys/audit

x-keyed: &keyed
  environment: &environment
    RELAY_KEYS: /var/lib/relay/keys
  depends_on:
    keys: {condition: service_completed_successfully}

services:
  keys:
    # Creates the keys at the first start. Also runs `relay keys`: docker compose run --rm keys list
    extends: {file: docker-compose.yml, service: bucket}
    # It builds the image in the gateway's place, because it is run before anything else.
    build:
      context: .
      target: platform
      args:
        BASE_IMAGE: ${BASE_IMAGE:-python:3.14.8-slim-bookworm}
        RUST_IMAGE: ${RUST_IMAGE:-rust:1.100.1-slim-bookworm}
    entrypoint: [sh, /setup/keys.sh]
    environment:
      <<: *environment
      PUBLIC_HOST: ${PUBLIC_HOST:?set it to the name under which clients reach this server}
    # It prints key files and tokens.
    logging: !override {driver: none}
    volumes: !override
      - ./docker/keys.sh:/setup/keys.sh:ro
      - keys:/var/lib/relay/keys
      - *audit
      - key-all:/var/lib/relay/keys/parts
      - key-gateway:/var/lib/relay/own/gateway
      - key-manager:/var/lib/relay/own/manager
      - key-reader:/var/lib/relay/own/reader
      - key-job:/var/lib/relay/own/job
      - key-ingestor:/var/lib/relay/own/ingestor
      - key-web:/var/lib/relay/own/web
      - notify:/var/lib/relay/notify
    deploy:
      resources:
        limits: {memory: 256M}

  catalog:
    ports: !reset []
    networks: !override [inside]

  objects:
    ports: !reset []
    networks: !override [inside]

  gateway:
    <<: *keyed
    build: !reset null
    volumes: [*table, *audit, "key-gateway:/var/lib/relay/keys/parts:ro"]
    ports: !override
      - "${SUBSCRIBE_PORT:-5558}:5558"
      - "${REQUEST_PORT:-5559}:5559"
      - "${EVENTS_PORT:-5571}:${EVENTS_PORT:-5571}"
    deploy:
      resources:
        limits: {cpus: "2", memory: 1G}

  reader:
    <<: *keyed
    volumes: [*table, *audit, "key-reader:/var/lib/relay/keys/parts:ro"]
    ports: !override ["${READER_PORT:-5562}:5562"]

  manager:
    <<: *keyed
    volumes: [*table, *audit, "key-manager:/var/lib/relay/keys/parts:ro"]

  history:
    <<: *keyed
    volumes: [*table, *audit, "key-job:/var/lib/relay/keys/parts:ro"]

  # An administrator: it audits deletions, and backs up and restores all keys.
  commands:
    <<: *keyed
    environment:
      <<: *environment
      RELAY_CLIENT_KEY: /var/lib/relay/keys/parts/commands.key
    volumes: ["keys:/var/lib/relay/keys", *audit, "key-all:/var/lib/relay/keys/parts"]

  ingestor: &ingestor
    <<: *keyed
    volumes: [*table, *audit, "key-ingestor:/var/lib/relay/keys/parts:ro"]

  ingestor-live: *ingestor
  ingestor-spare: *ingestor
  ingestor-live-spare: *ingestor

  # Stays on 127.0.0.1. It writes the table, because users change passwords and tokens through it.
  web:
    <<: *keyed
    volumes: ["keys:/var/lib/relay/keys", *audit, "key-web:/var/lib/relay/keys/parts:ro"]

  # It has one user's key, and no access to the table.
  notify:
    environment:
      RELAY_NOTIFY_KEY: /var/lib/relay/notify/user.key

volumes:
  keys:
  audit:
  key-all:
  key-gateway:
  key-manager:
  key-reader:
  key-job:
  key-ingestor:
  key-web:
