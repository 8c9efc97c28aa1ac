# promtool test rules alerts_test.yml
rule_files: [alerts.yml]
tests:
  # Every signal is bad for one sample at minute 5, and from minute 11 to 20.
  - interval: 1m
    input_series:
      - {series: market_disk_total_bytes, values: 100+0x30}
      - {series: market_bars_lag_market_control, values: 0+0x30}
      - {series: 'market_manager_leader{instance="follower"}', values: 0+0x30}
      - series: up{job="market-relay"}
        values: 1+0x4 0 1+0x4 0+0x9 1+0x9
      - series: market_manager_leader
        values: 1+0x4 0 1+0x4 0+0x9 1+0x9
      - series: market_live_data_age_ms{ticker="A/B.X"}
        values: 500+0x4 60000 500+0x4 60000+0x9 500+0x9
      - series: market_manager_realtime_unserved
        values: 0+0x4 1 0+0x4 1+0x9 0+0x9
      - series: market_manager_recordings_stalled
        values: 0+0x4 1 0+0x4 1+0x9 0+0x9
      - series: market_manager_recorded_book_behind
        values: 0+0x4 1 0+0x4 1+0x9 0+0x9
      - series: market_manager_recorded_quote_refused
        values: 0+0x4 1 0+0x4 1+0x9 0+0x9
      - series: market_live_open_gaps{ticker="A/B.X"}
        values: 0+0x4 1 0+0x4 1+0x9 0+0x9
      - series: market_bars_lag_market_tick
        values: 20+0x4 500000 20+0x4 500000+0x9 20+0x9
      - series: market_disk_free_bytes
        values: 50+0x4 5 50+0x4 5+0x9 50+0x9
    promql_expr_test:
      - {expr: 'count_over_time(ALERTS{alertstate="firing"}[10m])', eval_time: 10m, exp_samples: []}
      - {expr: ALERTS, eval_time: 25m, exp_samples: []}
      - expr: count by (alertname) (ALERTS{alertstate="firing"})
        eval_time: 19m
        exp_samples:
          - {labels: '{alertname="RelayProcessDown"}', value: 1}
          - {labels: '{alertname="RelayNoLeader"}', value: 1}
          - {labels: '{alertname="RelayStaleData"}', value: 1}
          - {labels: '{alertname="RelayUnservedTicker"}', value: 1}
          - {labels: '{alertname="RelayStalledRecording"}', value: 1}
          - {labels: '{alertname="RelayRecordingNotStored"}', value: 2}
          - {labels: '{alertname="RelayOpenGap"}', value: 1}
          - {labels: '{alertname="RelayConsumerLag"}', value: 1}
          - {labels: '{alertname="RelayDiskLow"}', value: 1}
  # The embedded log fails at minute 5, and refuses writes until minute 10. On Kafka its target never answers.
  - interval: 1m
    input_series:
      - {series: market_manager_leader, values: 1+0x30}
      - {series: 'up{job="market-relay-eventlog", instance="kafka"}', values: 0+0x30}
      - {series: 'up{job="market-relay-eventlog", instance="embedded"}', values: 1+0x4 0+0x9 1+0x15}
      - {series: market_eventlog_disk_errors, values: 0+0x4 1+1x5 6+0x19}
      - {series: market_eventlog_damage_found, values: 0+0x4 1+0x9 0+0x15}
      - {series: market_eventlog_records_lost, values: 0+0x30}
    promql_expr_test:
      - {expr: ALERTS, eval_time: 4m, exp_samples: []}
      - {expr: ALERTS, eval_time: 25m, exp_samples: []}
      - expr: count by (alertname) (ALERTS{alertstate="firing"})
        eval_time: 9m
        exp_samples:
          - {labels: '{alertname="RelayEventLogDown"}', value: 1}
          - {labels: '{alertname="RelayEventLogRefusesWrites"}', value: 1}
          - {labels: '{alertname="RelayEventLogDamaged"}', value: 1}
  # From minute 5 to 30 jobs fail in every way, also that of a kind which another package adds. One restart is no alarm.
  - interval: 1m
    input_series:
      - {series: market_manager_leader, values: 1+0x60}
      - {series: market_top_bids_lag_market_bid, values: 0+0x4 500000+0x25 0+0x29}
      - {series: market_quotes_lag_market_quote, values: 0+0x4 11921+0x25 0+0x29}
      - {series: market_quotes_stuck_seconds, values: 0+0x4 60+60x25 0+0x29}
      - {series: market_books_query_failures, values: 0+0x4 1+1x25 26+0x29}
      - {series: market_ticks_query_failures, values: 0+0x4 1+0x55}
      - {series: market_books_records_lost_to_retention, values: 0+0x4 7+0x25 0+0x29}
      - {series: market_past_records_lost_to_retention, values: 0+0x60}
      - {series: market_maintenance_failures, values: 0+0x4 1+1x25 26+0x29}
      - {series: market_log_replaced, values: 0+0x4 1+0x25 0+0x29}
      - {series: market_maintenance_retention_held, values: 0+0x4 1+0x25 0+0x29}
    promql_expr_test:
      - {expr: ALERTS, eval_time: 4m, exp_samples: []}
      - {expr: ALERTS, eval_time: 55m, exp_samples: []}
      - expr: count by (alertname, consumer) (ALERTS{alertstate="firing"})
        eval_time: 29m
        exp_samples:
          - {labels: '{alertname="RelayConsumerLag", consumer="top_bids"}', value: 1}
          - {labels: '{alertname="RelayJobStuck", consumer="quotes"}', value: 1}
          - {labels: '{alertname="RelayJobRestarts", consumer="books"}', value: 1}
          - {labels: '{alertname="RelayRecordsExpiredUnread", consumer="books"}', value: 1}
          - {labels: '{alertname="RelayMaintenanceFails"}', value: 1}
          - {labels: '{alertname="RelayLogReplaced"}', value: 1}
          - {labels: '{alertname="RelayRetentionWaits"}', value: 1}
