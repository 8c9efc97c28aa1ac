# Scrapes `relay up`. In containers the targets are gateway:9101, manager:9560, ingestor:9567, reader:9562 and history:9105.
global: {scrape_interval: 15s, evaluation_interval: 15s}
rule_files: [alerts.yml]
scrape_configs:
  - job_name: market-relay
    # With keys, save the token that `relay keys token prometheus --monitor` prints in a file, and uncomment:
    # authorization: {credentials_file: /etc/prometheus/relay-token}
    static_configs:
      - {targets: ["127.0.0.1:5590"], labels: {process: gateway}}
      - {targets: ["127.0.0.1:5591"], labels: {process: manager}}
      - {targets: ["127.0.0.1:5592"], labels: {process: ingestor}}
      - {targets: ["127.0.0.1:5593"], labels: {process: history}}
      - {targets: ["127.0.0.1:5594"], labels: {process: reader}}
  # A job of its own, because this target is absent when the platform runs on Kafka.
  - job_name: market-relay-eventlog
    # authorization: {credentials_file: /etc/prometheus/relay-token}
    static_configs:
      - {targets: ["127.0.0.1:5596"], labels: {process: eventlog}}
