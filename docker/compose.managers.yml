# Three managers; see docs/cluster.md. Paths are relative to docker-compose.yml.

x-member: &member
  RELAY_MANAGER_CLUSTER_BIND: 0.0.0.0:5563
  RELAY_MANAGER_CLUSTER_JOIN: '["manager:5563", "manager-2:5563", "manager-3:5563"]'
  RELAY_MANAGER_CLUSTER_SECRET_FILE: /run/secrets/cluster

x-ingestor: &ingestor
  environment:
    RELAY_INGESTOR_BROKER_ENDPOINT: tcp://manager:5567,tcp://manager-2:5567,tcp://manager-3:5567

services:
  manager:
    command: [manager, --address, "manager:5563"]
    environment:
      <<: *member
      # Only for the first start: a manager that has lost its volume must not found a second cluster.
      RELAY_MANAGER_CLUSTER: ${FOUND_CLUSTER:-false}
    secrets: [cluster]

  manager-2:
    extends: {file: docker-compose.yml, service: manager}
    command: [manager, --address, "manager-2:5563"]
    environment: *member
    secrets: [cluster]
    volumes: ["manager-2:/var/lib/relay/manager"]

  manager-3:
    extends: {file: docker-compose.yml, service: manager}
    command: [manager, --address, "manager-3:5563"]
    environment: *member
    secrets: [cluster]
    volumes: ["manager-3:/var/lib/relay/manager"]

  gateway:
    environment:
      RELAY_GATEWAY_MANAGER_PUBLISH_ENDPOINT: tcp://manager:5557,tcp://manager-2:5557,tcp://manager-3:5557
      RELAY_GATEWAY_MANAGER_REQUEST_ENDPOINT: &requests tcp://manager:5560,tcp://manager-2:5560,tcp://manager-3:5560

  history:
    environment: &jobs
      RELAY_JOB_MANAGER_NOTIFICATION_ENDPOINT: tcp://manager:5561,tcp://manager-2:5561,tcp://manager-3:5561
      RELAY_JOB_MANAGER_REQUEST_ENDPOINT: *requests

  commands:
    environment: *jobs
    volumes: ["manager-2:/var/lib/relay/manager-2", "manager-3:/var/lib/relay/manager-3"]

  web:
    environment:
      RELAY_WEB_STATUS_URLS: >-
        {"kafka": "tcp://kafka:9092", "catalog": "tcp://catalog:5432", "objects": "tcp://objects:7070",
        "history": "http://history:9105/status", "manager": "http://manager:9560/status",
        "manager-2": "http://manager-2:9560/status", "manager-3": "http://manager-3:9560/status",
        "gateway": "http://gateway:9101/status", "ingestor": "http://ingestor:9567/status",
        "reader": "http://reader:9562/status"}

  ingestor: *ingestor
  ingestor-live: *ingestor
  ingestor-spare: *ingestor
  ingestor-live-spare: *ingestor

secrets:
  cluster:
    file: ${CLUSTER_SECRET_FILE:-docker/cluster.secret}

volumes:
  manager-2:
  manager-3:
