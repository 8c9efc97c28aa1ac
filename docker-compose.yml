# Market Relay on containers: docs/containers.md. `docker compose up -d --wait`, then ask at 127.0.0.1:5559.
#
# Every value `${NAME:-…}` can be set in the environment. Those that begin with "local-only-" are passwords for a try on
# one's own machine, where nothing is published beyond 127.0.0.1: set others before anyone else reaches it.
name: market-relay

x-restart: &restart
  restart: unless-stopped
  logging: &logging
    driver: json-file
    options: {max-size: 10m, max-file: "3"}

x-confined: &confined
  <<: *restart
  user: "10001:10001"
  init: true
  cap_drop: [ALL]
  security_opt: ["no-new-privileges:true"]
  pull_policy: never

# `gateway` and `history` build the two images for all: concurrent builds of one tag fail with "already exists".
x-build: &build
  context: .
  args:
    BASE_IMAGE: ${BASE_IMAGE:-python:3.14.8-slim-bookworm}
    RUST_IMAGE: ${RUST_IMAGE:-rust:1.100.1-slim-bookworm}

x-platform: &platform
  <<: *confined
  image: market-relay:${MARKET_RELAY_VERSION:-0.7.0}
  read_only: true
  tmpfs: [/tmp]

x-spark: &spark
  <<: *confined
  image: market-relay-spark:${MARKET_RELAY_VERSION:-0.7.0}

x-healthy: &healthy
  interval: 5s
  timeout: 5s
  retries: 60
  start_period: 5s

x-catalog-properties: &catalog-properties >-
  {"s3.endpoint": "http://objects:7070", "s3.region": "us-east-1",
  "s3.access-key-id": "${S3_ACCESS_KEY:-local-only-relay}",
  "s3.secret-access-key": "${S3_SECRET_KEY:-local-only-secret}"}

x-reader-properties: &reader-properties >-
  {"s3.endpoint": "http://objects:7070", "s3.region": "us-east-1",
  "s3.access-key-id": "${S3_READER_ACCESS_KEY:-local-only-reader}",
  "s3.secret-access-key": "${S3_READER_SECRET_KEY:-local-only-reader-secret}"}

# Shared memory of all containers of this host that mount it: ticks and counters take the short way there.
x-memory: &memory memory:/run/market-relay

x-ingestor: &ingestor
  <<: *platform
  entrypoint: [with-tick-records, /var/lib/relay/ingestor, relay]
  command: [ingestor]
  environment: &ingestor-environment
    RELAY_INGESTOR_BROKER_ENDPOINT: tcp://manager:5567
    RELAY_INGESTOR_LOG_BOOTSTRAP_SERVERS: kafka:9092
    RELAY_INGESTOR_RELAY_ENDPOINTS: '["tcp://gateway:5556"]'
    RELAY_INGESTOR_SPILL_PATH: /var/lib/relay/ingestor/spill
    # All volumes are on one disk, unless the engine is told otherwise.
    RELAY_INGESTOR_LOG_DISK_PATH: /var/lib/relay/ingestor
    TICK_RECORDS: ${TICK_RECORDS:-}
    RELAY_INGESTOR_EXCHANGES: ${EXCHANGES:-BINANCE,KRAKEN,COINBASE}
    # Passed on only if they are set.
    RELAY_INGESTOR_PUBLIC_DATA:
    RELAY_INGESTOR_CORRECTIONS:
    RELAY_INGESTOR_OTHER_REALTIME_SLOTS:
    RELAY_INGESTOR_RAW_DAYS:
    RELAY_INGESTOR_RAW_DISK_PERCENT:
    # 96 MiB for each exchange, within the memory limit below.
    RELAY_INGESTOR_SOCKET_BACKLOG_BYTES_MAX: "100663296"
    RELAY_INGESTOR_STATUS_ADDRESS: 0.0.0.0
    RELAY_INGESTOR_SHARED_MEMORY: /run/market-relay
    RELAY_INGESTOR_ADDRESS_FOLDER: /var/lib/relay/ingestor/address
  volumes: ["ingestor:/var/lib/relay/ingestor", *memory]
  healthcheck:
    <<: *healthy
    test: [CMD, healthy, "http://127.0.0.1:9567/health"]
  # It has a deadline of its own for the handover, and stops at once if there is no other ingestor.
  stop_grace_period: 6h
  deploy:
    resources:
      limits: {cpus: "2", memory: "${INGESTOR_MEMORY:-1G}"}

services:
  kafka:
    <<: *restart
    image: apache/kafka:4.4.0
    user: appuser
    command: [bash, /mnt/shared/config/with-room.sh, /var/lib/kafka/data, /etc/kafka/docker/run]
    environment:
      CLUSTER_ID: Zm9yLXRoaXMtcmVsYXktMQ
      KAFKA_HEAP_OPTS: -Xms64m -Xmx512m
    volumes:
      - kafka:/var/lib/kafka/data
      - ./docker/kafka:/mnt/shared/config:ro
    networks: [inside]
    healthcheck:
      <<: *healthy
      test: [CMD, bash, -c, "</dev/tcp/127.0.0.1/9092"]
    stop_grace_period: 30s
    deploy:
      resources:
        limits: {cpus: "2", memory: 1G}

  catalog:
    <<: *restart
    image: postgres:15.19-bookworm
    user: postgres
    environment:
      POSTGRES_DB: lake
      POSTGRES_USER: relay
      POSTGRES_PASSWORD: ${CATALOG_PASSWORD:-local-only-catalog}
    volumes: ["catalog:/var/lib/postgresql/data"]
    networks: [inside, edge]
    ports: ["127.0.0.1:${CATALOG_PORT:-5432}:5432"]
    shm_size: 64m
    healthcheck:
      <<: *healthy
      # Over TCP: while the database is being made the server listens on its socket only.
      test: [CMD, pg_isready, -q, -h, 127.0.0.1, -U, relay, -d, lake]
    deploy:
      resources:
        limits: {cpus: "1", memory: 256M}

  reader-role:
    # Runs at each start: creates the role with which the manager and the reader read the catalog.
    <<: *platform
    restart: "no"
    entrypoint: [python, /setup/reader.py]
    environment:
      PGHOST: catalog
      PGDATABASE: lake
      PGUSER: relay
      PGPASSWORD: ${CATALOG_PASSWORD:-local-only-catalog}
      CATALOG_READER_PASSWORD: ${CATALOG_READER_PASSWORD:-local-only-reader}
    volumes: ["./docker/catalog:/setup:ro"]
    networks: [inside]
    depends_on:
      catalog: {condition: service_healthy}
    healthcheck: {disable: true}
    deploy:
      resources:
        limits: {cpus: "1", memory: 64M}

  bucket:
    # Runs once: creates the bucket, which is a folder, and gives the store's volumes their owner.
    <<: *platform
    restart: "no"
    entrypoint: [mkdir, -p, /var/lib/relay/objects/lake]
    volumes: ["objects:/var/lib/relay/objects", "accounts:/var/lib/relay/accounts"]
    network_mode: none
    healthcheck: {disable: true}
    deploy:
      resources:
        limits: {cpus: "1", memory: 64M}

  objects:
    <<: *restart
    image: versity/versitygw:v1.8.0
    user: "10001:10001"
    cap_drop: [ALL]
    security_opt: ["no-new-privileges:true"]
    entrypoint: [/bin/sh, -c, "exec $$(command -v versitygw || echo /app/versitygw) posix /objects"]
    environment:
      ROOT_ACCESS_KEY: ${S3_ACCESS_KEY:-local-only-relay}
      ROOT_SECRET_KEY: ${S3_SECRET_KEY:-local-only-secret}
      VGW_PORT: :7070
      VGW_HEALTH: /health
      VGW_IAM_DIR: /accounts
    volumes: ["objects:/objects", "accounts:/accounts"]
    networks: [inside, edge]
    ports: ["127.0.0.1:${S3_PORT:-7070}:7070"]
    depends_on:
      bucket: {condition: service_completed_successfully}
    healthcheck:
      <<: *healthy
      test: [CMD, wget, -q, -O, /dev/null, "http://127.0.0.1:7070/health"]
    deploy:
      resources:
        limits: {cpus: "1", memory: 512M}

  reader-account:
    # Runs once: creates the account with which clients and the manager read the tables.
    <<: *platform
    restart: "no"
    entrypoint: [python, /setup/reader.py, "http://objects:7070", lake]
    environment:
      S3_ACCESS_KEY: ${S3_ACCESS_KEY:-local-only-relay}
      S3_SECRET_KEY: ${S3_SECRET_KEY:-local-only-secret}
      S3_READER_ACCESS_KEY: ${S3_READER_ACCESS_KEY:-local-only-reader}
      S3_READER_SECRET_KEY: ${S3_READER_SECRET_KEY:-local-only-reader-secret}
    volumes: ["./docker/objects:/setup:ro"]
    networks: [inside]
    depends_on:
      objects: {condition: service_healthy}
    healthcheck: {disable: true}
    deploy:
      resources:
        limits: {cpus: "1", memory: 64M}

  simulation:
    <<: *platform
    extends: {file: docker/profiles.yml, service: "simulation-if-simulated-${SIMULATED:-unset}"}
    entrypoint: [with-market-model, /var/lib/relay/ingestor, relay]
    command: [simulation, --host, 0.0.0.0, --port, "8080", --seed, "${SEED:-1}"]
    volumes: ["ingestor:/var/lib/relay/ingestor"]
    networks: [inside]
    healthcheck:
      <<: *healthy
      test: [CMD, healthy, "http://127.0.0.1:8080/control/health"]
    deploy:
      resources:
        limits: {cpus: "1", memory: 512M}

  spark-master:
    <<: *spark
    profiles: [cluster]
    entrypoint: [python, -m, relay.supervisor.spark_cluster, master, --host, spark-master, --port, "7077"]
    environment:
      # A restarted master has to remember the driver, which does not register twice.
      SPARK_MASTER_OPTS: -Dspark.deploy.recoveryMode=FILESYSTEM -Dspark.deploy.recoveryDirectory=/tmp/recovery
    networks: [inside]
    healthcheck:
      <<: *healthy
      test: [CMD, healthy, "http://spark-master:8080/json/"]
    deploy:
      resources:
        limits: {cpus: "1", memory: 512M}

  spark-worker:
    # One core each; add more with --scale spark-worker=N, also while the jobs run.
    <<: *spark
    profiles: [cluster]
    entrypoint: [python, -m, relay.supervisor.spark_cluster, worker, "spark://spark-master:7077"]
    environment:
      SPARK_WORKER_CORES: "1"
      SPARK_WORKER_MEMORY: 1g
      SPARK_WORKER_DIR: /tmp/work
    networks: [inside]
    depends_on:
      spark-master: {condition: service_healthy}
    healthcheck:
      <<: *healthy
      test: [CMD-SHELL, "healthy http://$$(hostname):8081/json/"]
    deploy:
      replicas: 2
      resources:
        limits: {cpus: "2", memory: 2560M}

  history:
    <<: *spark
    build: {<<: *build, target: spark}
    environment:
      RELAY_JOB_MASTER: ${SPARK_MASTER:-local[2]}
      RELAY_JOB_LOG_BOOTSTRAP_SERVERS: kafka:9092
      # Without a value, these are passed on only if .env sets them.
      RELAY_JOB_KEEP_DAYS:
      RELAY_JOB_TOPIC_RETENTION_HOURS:
      RELAY_JOB_BOOK_TOPIC_RETENTION_HOURS:
      RELAY_JOB_CATALOG_URI: &writer-catalog postgresql+psycopg2://relay:${CATALOG_PASSWORD:-local-only-catalog}@catalog:5432/lake
      RELAY_JOB_CATALOG_PROPERTIES: *catalog-properties
      RELAY_JOB_WAREHOUSE: s3://lake/warehouse
      RELAY_JOB_MANAGER_NOTIFICATION_ENDPOINT: tcp://manager:5561
      RELAY_JOB_MANAGER_REQUEST_ENDPOINT: tcp://manager:5560
      RELAY_JOB_CHECKPOINT_FOLDER: /var/lib/relay/history/checkpoints
      RELAY_JOB_JARS_FOLDER: /opt/jars
      RELAY_JOB_STATUS_ADDRESS: 0.0.0.0
      RELAY_JOB_SPARK_UI_ADDRESS: 0.0.0.0
      RELAY_JOB_SPARK_UI_PORT: ${SPARK_UI_PORT:-5501}
      RELAY_JOB_SPARK_UI_WITH_KEYS: ${SPARK_UI_WITH_KEYS:-false}
      RELAY_JOB_SHARED_MEMORY: /run/market-relay
    volumes: ["history:/var/lib/relay/history", *memory]
    networks: [inside]
    depends_on:
      kafka: {condition: service_healthy}
      catalog: {condition: service_healthy}
      # A table that is being made while the role gets its rights would stay unreadable.
      reader-role: {condition: service_completed_successfully}
      objects: {condition: service_healthy}
    healthcheck:
      <<: *healthy
      retries: 120
      test: [CMD, healthy, "http://127.0.0.1:9105/health"]
    stop_grace_period: 60s
    deploy:
      resources:
        limits: {cpus: "2", memory: 3G}

  spark-ui:
    # Publishes the UI that `history` serves, so that the jobs themselves stay on the internal network.
    <<: *platform
    entrypoint: [python, -m, relay.supervisor.port_forward, 0.0.0.0, "${SPARK_UI_PORT:-5501}", history]
    networks: [inside, edge]
    ports: ["127.0.0.1:${SPARK_UI_PORT:-5501}:${SPARK_UI_PORT:-5501}"]
    healthcheck:
      <<: *healthy
      test: [CMD, bash, -c, "exec 3<>/dev/tcp/127.0.0.1/${SPARK_UI_PORT:-5501}"]
    deploy:
      resources:
        limits: {cpus: "1", memory: 64M}

  files:
    # Runs before each command. Lets the commands' user write ./files, which stays yours; only root can do that.
    <<: *platform
    profiles: [commands]
    restart: "no"
    user: "0:0"
    cap_add: [CHOWN, FOWNER]
    # A folder that is shared from macOS or Windows may have no owner to change, and is then open to every container.
    entrypoint: [sh, -c, "chgrp 10001 /files && chmod g+rwx /files || echo 'the rights of ./files stay as they are'"]
    volumes: ["./files:/files"]
    network_mode: none
    healthcheck: {disable: true}
    deploy:
      resources:
        limits: {cpus: "1", memory: 64M}

  commands:
    # Any command, with the writer's rights and in the folder ./files: docker compose run --rm commands data list
    <<: *spark
    profiles: [commands]
    restart: "no"
    command: [--help]
    working_dir: /files
    environment:
      RELAY_JOB_MASTER: local[2]
      RELAY_JOB_LOG_BOOTSTRAP_SERVERS: kafka:9092
      RELAY_JOB_KEEP_DAYS:
      RELAY_JOB_CATALOG_URI: *writer-catalog
      RELAY_JOB_CATALOG_PROPERTIES: *catalog-properties
      RELAY_JOB_WAREHOUSE: s3://lake/warehouse
      RELAY_JOB_MANAGER_NOTIFICATION_ENDPOINT: tcp://manager:5561
      RELAY_JOB_MANAGER_REQUEST_ENDPOINT: tcp://manager:5560
      RELAY_JOB_CHECKPOINT_FOLDER: /var/lib/relay/history/checkpoints
      RELAY_JOB_JARS_FOLDER: /opt/jars
      RELAY_CLIENT_HOST: gateway
      RELAY_CLIENT_READER_ENDPOINT: tcp://reader:5562
      # For `import --raw`. The ingestors keep them beside their spill folders.
      RELAY_INGESTOR_RAW_PATH: /var/lib/relay/ingestor/raw
      # For backups and imports: where the job table is, and whether the prices are real.
      RELAY_UP_DATA_FOLDER: /var/lib/relay
      RELAY_GATEWAY_SIMULATED: ${SIMULATED:-true}
    volumes:
      - ./files:/files
      - history:/var/lib/relay/history
      - manager:/var/lib/relay/manager
      - ingestor:/var/lib/relay/ingestor
    networks: [inside]
    depends_on:
      # Not the jobs: restoring and rebuilding the catalog must work while they cannot start.
      files: {condition: service_completed_successfully}
      catalog: {condition: service_healthy}
      objects: {condition: service_healthy}
    healthcheck: {disable: true}
    deploy:
      resources:
        limits: {cpus: "2", memory: "${COMMANDS_MEMORY:-4G}"}

  manager:
    <<: *platform
    command: [manager]
    environment:
      RELAY_MANAGER_REQUEST_ENDPOINT: tcp://0.0.0.0:5560
      RELAY_MANAGER_WORK_ENDPOINT: tcp://0.0.0.0:5567
      RELAY_MANAGER_NOTIFICATION_ENDPOINT: tcp://0.0.0.0:5561
      RELAY_MANAGER_PUBLISH_ENDPOINT: tcp://0.0.0.0:5557
      RELAY_MANAGER_TRUSTED_NETWORK: "true"
      RELAY_MANAGER_SIMULATED: ${SIMULATED:-true}
      RELAY_MANAGER_STATUS_ADDRESS: 0.0.0.0
      RELAY_MANAGER_LOG_BOOTSTRAP_SERVERS: kafka:9092
      RELAY_MANAGER_EXCHANGES: ${EXCHANGES:-BINANCE,KRAKEN,COINBASE}
      RELAY_MANAGER_RECORDINGS: "${RELAY_MANAGER_RECORDINGS:-[]}"
      RELAY_MANAGER_STORE_PATH: /var/lib/relay/manager/jobs.sqlite
      RELAY_MANAGER_CATALOG_URI: postgresql+psycopg2://reader:${CATALOG_READER_PASSWORD:-local-only-reader}@catalog:5432/lake
      RELAY_MANAGER_CATALOG_PROPERTIES: *reader-properties
      RELAY_MANAGER_WAREHOUSE: s3://lake/warehouse
      RELAY_MANAGER_SHARED_MEMORY: /run/market-relay
    volumes: ["manager:/var/lib/relay/manager", *memory]
    networks: [inside]
    depends_on:
      # The manager may only read, so the tables must have been made.
      history: {condition: service_healthy}
      reader-account: {condition: service_completed_successfully}
    healthcheck:
      <<: *healthy
      test: [CMD, healthy, "http://127.0.0.1:9560/health"]
    deploy:
      resources:
        limits: {cpus: "1", memory: 512M}

  reader:
    <<: *platform
    command: [reader]
    environment:
      RELAY_READER_ENDPOINT: tcp://0.0.0.0:5562
      # Safe only while the port is published on 127.0.0.1.
      RELAY_READER_TRUSTED_NETWORK: "true"
      RELAY_READER_STATUS_ADDRESS: 0.0.0.0
      RELAY_READER_CATALOG_URI: postgresql+psycopg2://reader:${CATALOG_READER_PASSWORD:-local-only-reader}@catalog:5432/lake
      RELAY_READER_CATALOG_PROPERTIES: *reader-properties
      RELAY_READER_WAREHOUSE: s3://lake/warehouse
      RELAY_READER_SHARED_MEMORY: /run/market-relay
    volumes: [*memory]
    networks: [inside, edge]
    ports: ["127.0.0.1:${READER_PORT:-5562}:5562"]
    depends_on:
      history: {condition: service_healthy}
      reader-account: {condition: service_completed_successfully}
    healthcheck:
      <<: *healthy
      test: [CMD, healthy, "http://127.0.0.1:9562/health"]
    deploy:
      resources:
        limits: {cpus: "2", memory: 1G}

  gateway:
    <<: *platform
    build: {<<: *build, target: platform}
    command: [gateway]
    environment:
      RELAY_GATEWAY_REQUEST_ENDPOINT: tcp://0.0.0.0:5559
      RELAY_GATEWAY_SUBSCRIBE_ENDPOINT: tcp://0.0.0.0:5558
      RELAY_GATEWAY_FAST_PATH_ENDPOINT: tcp://0.0.0.0:5556
      # The same number inside and outside, because the gateway announces the port that it binds.
      RELAY_GATEWAY_EVENTS_ENDPOINT: tcp://0.0.0.0:${EVENTS_PORT:-5571}
      RELAY_GATEWAY_TRUSTED_NETWORK: "true"
      RELAY_GATEWAY_SIMULATED: ${SIMULATED:-true}
      RELAY_GATEWAY_MANAGER_PUBLISH_ENDPOINT: tcp://manager:5557
      RELAY_GATEWAY_MANAGER_REQUEST_ENDPOINT: tcp://manager:5560
      RELAY_GATEWAY_STATUS_ADDRESS: 0.0.0.0
      # What clients are told: addresses as they are reached from outside, never a secret.
      RELAY_GATEWAY_CATALOG_URI: postgresql+psycopg2://${PUBLIC_HOST:-127.0.0.1}:${CATALOG_PORT:-5432}/lake
      RELAY_GATEWAY_READERS: '["tcp://*:${READER_PORT:-5562}"]'
      RELAY_GATEWAY_WAREHOUSE: s3://lake/warehouse
      RELAY_GATEWAY_OBJECT_STORE_ENDPOINT: http://${PUBLIC_HOST:-127.0.0.1}:${S3_PORT:-7070}
      RELAY_GATEWAY_SHARED_MEMORY: /run/market-relay
    volumes: [*memory]
    networks: [inside, edge]
    ports:
      - "127.0.0.1:${SUBSCRIBE_PORT:-5558}:5558"
      - "127.0.0.1:${REQUEST_PORT:-5559}:5559"
      - "127.0.0.1:${EVENTS_PORT:-5571}:${EVENTS_PORT:-5571}"
    depends_on:
      manager: {condition: service_healthy}
    healthcheck:
      <<: *healthy
      test: [CMD, healthy, "http://127.0.0.1:9101/health"]
    deploy:
      resources:
        limits: {cpus: "1", memory: 256M}

  web:
    <<: *platform
    command: [web]
    environment:
      RELAY_WEB_ADDRESS: 0.0.0.0
      # Safe only while the port is published on 127.0.0.1; see docs/web.md for a server.
      RELAY_WEB_TRUSTED_NETWORK: "true"
      RELAY_WEB_LABEL: ${WEB_LABEL:-Simulated data}
      RELAY_WEB_STATUS_URLS: >-
        {"kafka": "tcp://kafka:9092", "catalog": "tcp://catalog:5432", "objects": "tcp://objects:7070",
        "history": "http://history:9105/status", "manager": "http://manager:9560/status",
        "gateway": "http://gateway:9101/status", "ingestor": "http://ingestor:9567/status",
        "reader": "http://reader:9562/status"}
      RELAY_CLIENT_HOST: gateway
      RELAY_CLIENT_READER_ENDPOINT: tcp://reader:5562
      RELAY_CLIENT_SHARED_MEMORY: /run/market-relay
    volumes: [*memory]
    networks: [inside, edge]
    ports: ["127.0.0.1:${WEB_PORT:-5500}:5500"]
    depends_on:
      gateway: {condition: service_healthy}
    healthcheck:
      <<: *healthy
      test: [CMD, healthy, "http://127.0.0.1:5500/health"]
    deploy:
      resources:
        limits: {cpus: "1", memory: 2G}

  notify:
    # Sends alerts to chats, mail and webhooks: docs/notifications.md
    <<: *platform
    profiles: [notify]
    command: [notify]
    environment:
      RELAY_NOTIFY_URLS: ${NOTIFY_URLS:-}
      RELAY_NOTIFY_STATUS_PORT: "9570"
      # For the daily verification's results, and for the free space: all volumes are usually on one disk.
      RELAY_NOTIFY_DATA_FOLDER: /var/lib/relay/history
      RELAY_CLIENT_HOST: gateway
    volumes: ["notify:/var/lib/relay/notify:ro", "history:/var/lib/relay/history:ro"]
    networks: [inside, edge]
    healthcheck:
      <<: *healthy
      test: [CMD, healthy, "http://127.0.0.1:9570/health"]
    deploy:
      resources:
        limits: {cpus: "1", memory: 512M}

  ingestor:
    <<: *ingestor
    extends: {file: docker/profiles.yml, service: "simulation-if-simulated-${SIMULATED:-unset}"}
    environment:
      <<: *ingestor-environment
      RELAY_INGESTOR_INGESTOR_ID: simulated
      RELAY_INGESTOR_SIMULATION_URL: http://simulation:8080
    networks: [inside]
    depends_on:
      kafka: {condition: service_healthy}
      manager: {condition: service_healthy}
      simulation: {condition: service_healthy}

  ingestor-live:
    <<: *ingestor
    extends: {file: docker/profiles.yml, service: "live-if-simulated-${SIMULATED:-unset}"}
    environment:
      <<: *ingestor-environment
      RELAY_INGESTOR_INGESTOR_ID: live
      RELAY_INGESTOR_SPILL_PATH: /var/lib/relay/ingestor/live-spill
    networks: {inside: {aliases: [ingestor]}, edge: {}}
    depends_on:
      kafka: {condition: service_healthy}
      manager: {condition: service_healthy}

  # These hold the feeds during an upgrade, and start only when they are named: docs/containers.md
  ingestor-spare:
    <<: *ingestor
    profiles: [spare]
    environment:
      <<: *ingestor-environment
      RELAY_INGESTOR_INGESTOR_ID: simulated-spare
      RELAY_INGESTOR_SPILL_PATH: /var/lib/relay/ingestor/spare-spill
      RELAY_INGESTOR_SIMULATION_URL: http://simulation:8080
    networks: [inside]
    depends_on:
      manager: {condition: service_healthy}

  ingestor-live-spare:
    <<: *ingestor
    profiles: [live-spare]
    environment:
      <<: *ingestor-environment
      RELAY_INGESTOR_INGESTOR_ID: live-spare
      RELAY_INGESTOR_SPILL_PATH: /var/lib/relay/ingestor/live-spare-spill
    networks: [inside, edge]
    depends_on:
      manager: {condition: service_healthy}

networks:
  # Between the parts; no way in or out.
  inside: {internal: true}
  # What is published on 127.0.0.1, and the way to the exchanges.
  edge: {}

volumes:
  kafka: {}
  catalog: {}
  objects: {}
  accounts: {}
  manager: {}
  history: {}
  ingestor: {}
  notify: {}
  # Memory, not disk; for the platform's user alone, as the accelerator demands.
  memory:
    driver_opts: {type: tmpfs, device: tmpfs, o: "size=${SHARED_MEMORY_SIZE:-256m},uid=10001,gid=10001,mode=0700"}
