groups:
  - name: market-relay
    rules:
      # These match by the end of a name, so that the job of a new data kind is watched too.
      - record: relay:consumer_lag
        expr: >-
          sum by (consumer) (label_replace(
          {__name__=~"market_.+_lag_.+"}, "consumer", "$1", "__name__", "market_(.+)_lag_.+"))
      - record: relay:stuck_seconds
        expr: >-
          sum by (consumer) (label_replace(
          {__name__=~"market_.+_stuck_seconds"}, "consumer", "$1", "__name__", "market_(.+)_stuck_seconds"))
      - record: relay:query_failures
        expr: >-
          sum by (consumer) (label_replace(
          {__name__=~"market_.+_query_failures"}, "consumer", "$1", "__name__", "market_(.+)_query_failures"))
      - record: relay:lost_to_retention
        expr: >-
          sum by (consumer) (label_replace(
          {__name__=~"market_.+_records_lost_to_retention"}, "consumer", "$1", "__name__", "market_(.+)_records_lost_to_retention"))
      - record: relay:batch_ms
        expr: >-
          sum by (consumer) (label_replace(
          {__name__=~"market_.+_progress_batch_ms"}, "consumer", "$1", "__name__", "market_(.+)_progress_batch_ms"))
      - record: relay:rows_stored
        expr: >-
          sum by (table) (label_replace(
          {__name__=~"market_.+_rows"} and on (instance) market_ticks_query_failures, "table", "$1", "__name__", "market_(.+)_rows"))
      - record: relay:unstored_feeds
        expr: >-
          sum by (kind) (label_replace(label_replace(
          {__name__=~"market_manager_recorded_.+_(refused|behind)"},
          "kind", "$1", "__name__", "market_manager_recorded_([a-z]+)_.*"), "cause", "$1", "__name__", ".*_([a-z]+)"))
      - alert: RelayProcessDown
        expr: up{job="market-relay"} == 0
        for: 2m
        labels: {severity: critical}
        annotations:
          summary: "{{ $labels.instance }} does not answer. Read its log."
      - alert: RelayNoLeader
        expr: absent(market_manager_leader == 1)
        for: 1m
        labels: {severity: critical}
        annotations:
          summary: "No manager leads, so requests fail. Start a majority of the managers."
      - alert: RelayStaleData
        expr: market_live_data_age_ms > 30000
        for: 2m
        labels: {severity: critical}
        annotations:
          summary: "Data of {{ $labels.ticker }} are stale. Check the ingestor's connection, load and clock."
      - alert: RelayUnservedTicker
        expr: market_manager_realtime_unserved > 0
        for: 2m
        labels: {severity: critical}
        annotations:
          summary: "A subscribed ticker has no feed. Start an ingestor, or raise realtime_slots."
      - alert: RelayStalledRecording
        expr: market_manager_recordings_stalled > 0
        for: 2m
        labels: {severity: critical}
        annotations:
          summary: "A standing recording has stalled. `relay record list` says why."
      - alert: RelayRecordingNotStored
        expr: relay:unstored_feeds > 0
        for: 2m
        labels: {severity: critical}
        annotations:
          summary: "Recorded feeds of the kind {{ $labels.kind }} do not reach the tables. `relay status` says why."
      - alert: RelayOpenGap
        expr: market_live_open_gaps > 0
        for: 5m
        labels: {severity: warning}
        annotations:
          summary: "A gap of {{ $labels.ticker }} stays open. Run `relay report` for it."
      - alert: RelayConsumerLag
        expr: relay:consumer_lag > 100000
        for: 5m
        labels: {severity: warning}
        annotations:
          summary: "The {{ $labels.consumer }} job is behind the event log. Add Spark workers."
      - alert: RelayJobStuck
        expr: relay:stuck_seconds > 300
        for: 2m
        labels: {severity: critical}
        annotations:
          summary: "The {{ $labels.consumer }} job processes nothing, and the log keeps records for a limited time. See `relay status`."
      - alert: RelayJobRestarts
        expr: increase(relay:query_failures[10m]) > 3
        labels: {severity: warning}
        annotations:
          summary: "The {{ $labels.consumer }} job keeps restarting. `relay status` shows the error."
      - alert: RelayRecordsExpiredUnread
        # Not a rate: the loss is found at the start, before the first scrape.
        expr: relay:lost_to_retention > 0
        labels: {severity: critical}
        annotations:
          summary: "The log removed records before the {{ $labels.consumer }} job had read them. Raise its retention."
      - alert: RelayMaintenanceFails
        expr: increase(market_maintenance_failures[10m]) > 0
        for: 15m
        labels: {severity: warning}
        annotations:
          summary: "Maintenance keeps failing, so files pile up. Look for maintenance_failed in the jobs' log."
      - alert: RelayRetentionWaits
        expr: market_maintenance_retention_held > 0
        for: 2m
        labels: {severity: warning}
        annotations:
          summary: "keep_days would delete many days at once, and waits. Check the clock, then run `relay data expire`."
      - alert: RelayLogReplaced
        expr: market_log_replaced > 0
        labels: {severity: warning}
        annotations:
          summary: "The event log was replaced. Check what is missing, then run `relay log acknowledge`."
      - alert: RelayDiskLow
        expr: market_disk_free_bytes / market_disk_total_bytes < 0.1
        for: 5m
        labels: {severity: warning}
        annotations:
          summary: "Less than 10% of the disk of {{ $labels.instance }} is free."
      - alert: RelayEventLogDown
        # Only an embedded log that has answered before, so that it stays silent on Kafka.
        expr: up{job="market-relay-eventlog"} == 0 and max_over_time(up{job="market-relay-eventlog"}[7d]) == 1
        for: 2m
        labels: {severity: critical}
        annotations:
          summary: "The embedded event log does not answer. Read eventlog.log."
      - alert: RelayEventLogRefusesWrites
        expr: increase(market_eventlog_disk_errors[2m]) > 0
        labels: {severity: critical}
        annotations:
          summary: "The event log refuses writes. Free disk space, or check the disk and restart the log."
      - alert: RelayEventLogDamaged
        # Not a rate: damage that is found at the start is counted before the first scrape.
        expr: market_eventlog_damage_found + market_eventlog_records_lost > 0
        labels: {severity: critical}
        annotations:
          summary: "The event log has lost records since its start. Run `relay log verify`, then `relay log repair`."
