# promtool test rules alerts_test.yml
rule_files: [alerts.yml]
evaluation_interval: 1m

tests:
  - name: each alert fires on its condition, and only after its delay
    interval: 1m
    input_series:
      - {series: 'felixresp_up{instance="down"}', values: "1 1 0x120"}
      - {series: 'felixresp_shard_up{instance="a", shard="1"}', values: "1 1 0x120"}
      - {series: 'felixresp_memory_full{instance="a"}', values: "0 0 1x120"}
      - {series: 'felixresp_writable{instance="a"}', values: "1 1 0x120"}
      - {series: 'felixresp_streams{instance="a", state="full"}', values: "0 0 1x120"}
      - {series: 'felixresp_streams{instance="a", state="breaker"}', values: "0 0 1x120"}
      - {series: 'felixresp_streams{instance="a", state="unread"}', values: "0 0 2x120"}
      - {series: 'felixresp_streams{instance="a", state="nogroup"}', values: "0 0 1x120"}
      - {series: 'felixresp_lists_unconsumed{instance="a"}', values: "0 0 1x120"}
      - {series: 'felixresp_streams{instance="a", state="overdue"}', values: "0 0 1x120"}
      - {series: 'felixresp_streams{instance="a", state="failing"}', values: "0 0 1x120"}
      - {series: 'felixresp_group_failing_since_timestamp_seconds{instance="b"}', values: "0 0 1800000000x120"}
      - {series: 'felixresp_streams{instance="a", state="behind"}', values: "0 0 1x120"}
      - {series: 'felixresp_streams{instance="a", state="late"}', values: "0 0 1x120"}
      - {series: 'felixresp_first_wait_seconds{instance="a"}', values: "0+60x120"}
      - {series: 'felixresp_streams{instance="a", state="paused"}', values: "0 0 1x120"}
      - {series: 'felixresp_dead_entries_total{instance="a", cause="attempts"}', values: "0+5x120"}
      - {series: 'felixresp_lapsed_claims_while_connected_total{instance="a"}', values: "0+1x120"}
      - {series: 'felixresp_unreadable_entries_total{instance="a"}', values: "0x60 9x60"}
      - {series: 'felixresp_commit_duration_seconds_bucket{instance="a", le="0.065536"}', values: "0+10x120"}
      - {series: 'felixresp_commit_duration_seconds_bucket{instance="a", le="0.262144"}', values: "0+100x120"}
      - {series: 'felixresp_commit_duration_seconds_bucket{instance="a", le="+Inf"}', values: "0+100x120"}
      - {series: 'felixresp_busy_seconds_total{instance="a"}', values: "0+59x120"}
      - {series: 'felixresp_memory_bytes{instance="a"}', values: "9x120"}
      - {series: 'felixresp_system_memory_bytes{instance="a"}', values: "10x120"}
      - {series: 'felixresp_connected_clients{instance="a"}', values: "95x120"}
      - {series: 'felixresp_max_clients{instance="a"}', values: "100x120"}
      - {series: 'felixresp_checkpoint_failures{instance="a"}', values: "0+60x120"}
    promql_expr_test:
      - expr: count by (alertname) (ALERTS{alertstate="firing"})
        eval_time: 1m
        exp_samples: []
      - expr: count by (alertname) (ALERTS{alertstate="firing"})
        eval_time: 110m
        exp_samples:
          - {labels: '{alertname="QueueStandsStill"}', value: 1}
          - {labels: '{alertname="BreakerOpen"}', value: 1}
          - {labels: '{alertname="NobodyWorks"}', value: 2}
          - {labels: '{alertname="ListNotConsumed"}', value: 1}
          - {labels: '{alertname="JobOverdue"}', value: 1}
          - {labels: '{alertname="JobsKeepFailing"}', value: 2}
          - {labels: '{alertname="WorkPilesUp"}', value: 1}
          - {labels: '{alertname="QueueLate"}', value: 1}
          - {labels: '{alertname="JobsWaitLong"}', value: 1}
          - {labels: '{alertname="PausedAndForgotten"}', value: 1}
          - {labels: '{alertname="JobsDie"}', value: 1}
          - {labels: '{alertname="JobsRunTwice"}', value: 1}
          - {labels: '{alertname="ServerDown"}', value: 1}
          - {labels: '{alertname="ShardDown"}', value: 1}
          - {labels: '{alertname="NoRoom"}', value: 1}
          - {labels: '{alertname="CheckpointsFail"}', value: 1}
          - {labels: '{alertname="MemoryFull"}', value: 1}
          - {labels: '{alertname="EntriesLost"}', value: 1}
          - {labels: '{alertname="SlowDisk"}', value: 1}
          - {labels: '{alertname="ServerBusy"}', value: 1}
          - {labels: '{alertname="LittleMemory"}', value: 1}
          - {labels: '{alertname="FewConnectionsLeft"}', value: 1}

  - name: a paused group fires although another group of its stream is worse
    interval: 1m
    input_series:
      - {series: 'felixresp_streams{instance="a", state="dying"}', values: "1x120"}
      - {series: 'felixresp_streams{instance="a", state="paused"}', values: "0x120"}
      - {series: 'felixresp_group_state{instance="a", stream="mail", group="senders", state="dying"}', values: "1x120"}
      - {series: 'felixresp_group_state{instance="a", stream="mail", group="archive", state="paused"}', values: "1x120"}
    promql_expr_test:
      - expr: count by (alertname, instance) (ALERTS{alertstate="firing"})
        eval_time: 59m
        exp_samples: []
      - expr: count by (alertname, instance) (ALERTS{alertstate="firing"})
        eval_time: 61m
        exp_samples:
          - {labels: '{alertname="PausedAndForgotten", instance="a"}', value: 1}

  - name: a first wait fires after an hour, unless it ends soon, and an old job alone never does
    interval: 1m
    input_series:
      - {series: 'felixresp_first_wait_seconds{instance="backlog"}', values: "0+60x120"}
      - {series: 'felixresp_first_wait_seconds{instance="resumed"}', values: "0x60 18000x5 0x60"}
      - {series: 'felixresp_first_wait_seconds{instance="long retry"}', values: "0x120"}
      - {series: 'felixresp_oldest_entry_age_seconds{instance="long retry"}', values: "86400+60x120"}
    promql_expr_test:
      - expr: ALERTS
        eval_time: 60m
        exp_samples: []
      - expr: count by (alertname, instance) (count_over_time(ALERTS{alertstate="firing"}[2h]))
        eval_time: 120m
        exp_samples:
          - {labels: '{alertname="JobsWaitLong", instance="backlog"}', value: 1}

  - name: a queue beyond its limit of dead letters fires
    interval: 1m
    input_series:
      - {series: 'felixresp_streams{instance="a", state="overfull"}', values: "1x120"}
    promql_expr_test:
      - expr: count by (alertname) (ALERTS{alertstate="firing"})
        eval_time: 16m
        exp_samples:
          - {labels: '{alertname="DeadLettersPileUp"}', value: 1}

  - name: trouble with the outbox is one alert, however many workers report it
    interval: 1m
    input_series:
      - {series: 'felixresp_worker_outbox_stuck_seconds{job="shop", instance="a"}', values: "0+60x20"}
      - {series: 'felixresp_worker_outbox_stuck_seconds{job="shop", instance="b"}', values: "0+60x20"}
      - {series: 'felixresp_worker_outbox_held_queues{job="shop", instance="a"}', values: "1x20"}
    promql_expr_test:
      - expr: count by (alertname) (ALERTS{alertstate="firing"})
        eval_time: 2m
        exp_samples: []
      - expr: count by (alertname) (ALERTS{alertstate="firing"})
        eval_time: 16m
        exp_samples:
          - {labels: '{alertname="OutboxRelayStuck"}', value: 1}
          - {labels: '{alertname="OutboxRowsStay"}', value: 1}

  - name: memory is measured against the container's limit, if there is one
    interval: 1m
    input_series:
      - {series: 'felixresp_container_memory_ratio{instance="full"}', values: "0.9x10"}
      - {series: 'felixresp_memory_bytes{instance="full"}', values: "1x10"}
      - {series: 'felixresp_system_memory_bytes{instance="full"}', values: "64x10"}
      - {series: 'felixresp_container_memory_ratio{instance="no limit"}', values: "0x10"}
      - {series: 'felixresp_memory_bytes{instance="no limit"}', values: "60x10"}
      - {series: 'felixresp_system_memory_bytes{instance="no limit"}', values: "64x10"}
      - {series: 'felixresp_container_memory_ratio{instance="sum of many nodes"}', values: "0.5x10"}
      - {series: 'felixresp_memory_bytes{instance="sum of many nodes"}', values: "90x10"}
      - {series: 'felixresp_system_memory_bytes{instance="sum of many nodes"}', values: "64x10"}
    promql_expr_test:
      - expr: count by (alertname, instance) (ALERTS{alertstate="firing"})
        eval_time: 6m
        exp_samples:
          - {labels: '{alertname="LittleMemory", instance="full"}', value: 1}
          - {labels: '{alertname="LittleMemory", instance="no limit"}', value: 1}

  - name: no alert fires on a healthy server
    interval: 1m
    input_series:
      - {series: 'felixresp_worker_outbox_stuck_seconds{instance="a"}', values: "2x120"}
      - {series: 'felixresp_worker_outbox_held_queues{instance="a"}', values: "0x120"}
      - {series: 'felixresp_up{instance="a"}', values: "1x120"}
      - {series: 'felixresp_writable{instance="a"}', values: "1x120"}
      - {series: 'felixresp_streams{instance="a", state="runs"}', values: "7x120"}
      - {series: 'felixresp_group_failing_since_timestamp_seconds{instance="a"}', values: "0x120"}
      - {series: 'felixresp_streams{instance="a", state="idle"}', values: "9x120"}
      - {series: 'felixresp_dead_entries_total{instance="a", cause="attempts"}', values: "5x120"}
      - {series: 'felixresp_lapsed_claims_while_connected_total{instance="a"}', values: "3x120"}
      - {series: 'felixresp_unreadable_entries_total{instance="a"}', values: "0x120"}
      - {series: 'felixresp_commit_duration_seconds_bucket{instance="a", le="0.001024"}', values: "0+100x120"}
      - {series: 'felixresp_commit_duration_seconds_bucket{instance="a", le="+Inf"}', values: "0+100x120"}
      - {series: 'felixresp_busy_seconds_total{instance="a"}', values: "0+20x120"}
      - {series: 'felixresp_memory_bytes{instance="a"}', values: "3x120"}
      - {series: 'felixresp_system_memory_bytes{instance="a"}', values: "10x120"}
      - {series: 'felixresp_connected_clients{instance="a"}', values: "50x120"}
      - {series: 'felixresp_max_clients{instance="a"}', values: "100x120"}
    promql_expr_test:
      - expr: ALERTS
        eval_time: 110m
        exp_samples: []
