# Alerts for felixresp. In prometheus.yml: rule_files: [alerts.yml]
groups:
  - name: queues
    rules:
      - alert: QueueStandsStill
        expr: felixresp_streams{state=~"full|stuck"} > 0
        for: 2m
        labels: {severity: critical}
        annotations:
          summary: "Queues on {{ $labels.instance }} that deliver no new jobs ({{ $labels.state }}): {{ $value }}"
          description: >-
            felixresp queues lists them.
            full: the dead-letter queue is full; redrive or discard dead letters.
            stuck: too many jobs were acknowledged after the oldest unfinished one; inspect it with XEXPLAIN.
      - alert: BreakerOpen
        expr: felixresp_streams{state="breaker"} > 0
        for: 5m
        labels: {severity: critical}
        annotations:
          summary: "Queues on {{ $labels.instance }} with an open circuit breaker: {{ $value }}"
          description: >-
            Their jobs keep failing, so only single probes are delivered. felixresp queues lists them, and
            felixresp explain shows a failure. Fix its cause: the first acknowledged job closes the breaker.
      - alert: NobodyWorks
        expr: felixresp_streams{state=~"unread|nogroup"} > 0
        for: 5m
        labels: {severity: critical}
        annotations:
          summary: "Queues on {{ $labels.instance }} with waiting jobs and no workers ({{ $labels.state }}): {{ $value }}"
          description: >-
            felixresp queues lists them. Check that their workers are running and polling the right group.
            A queue that an outbox feeds may look empty: without workers, its jobs stay in the table.
      - alert: ListNotConsumed
        expr: felixresp_lists_unconsumed > 0
        for: 10m
        labels: {severity: critical}
        annotations:
          summary: "Lists on {{ $labels.instance }} with waiting jobs that no worker takes: {{ $value }}"
          description: >-
            felixresp queues lists them. Check that the framework's workers are running and read these queues.
            Add a list that is no queue to the setting ignored-lists.
      - alert: JobOverdue
        expr: felixresp_streams{state="overdue"} > 0
        for: 5m
        labels: {severity: warning}
        annotations:
          summary: "Queues on {{ $labels.instance }} where a job runs too long while others wait: {{ $value }}"
          description: >-
            felixresp explain names the job and its worker. If the job hangs, stop the worker.
            If jobs may take this long, raise the group's overdue-ms.
      - alert: JobsKeepFailing
        # A worse state can hide this one.
        expr: >-
          count by (instance) (felixresp_group_failing_since_timestamp_seconds > 0)
          or sum by (instance) (felixresp_streams{state="failing"}) > 0
        for: 15m
        labels: {severity: warning}
        annotations:
          summary: "Jobs on {{ $labels.instance }} keep failing, and are still being retried"
          description: "felixresp queues lists the queues, and felixresp explain the exceptions. Fix the cause before the jobs run out of attempts."
      - alert: WorkPilesUp
        expr: felixresp_streams{state=~"behind|cap"} > 0
        for: 15m
        labels: {severity: warning}
        annotations:
          summary: "Queues on {{ $labels.instance }} with a growing backlog ({{ $labels.state }}): {{ $value }}"
          description: >-
            felixresp queues lists them.
            behind: start more workers. cap: the group has reached max-in-flight.
      - alert: QueueLate
        # Only groups that have late-ms get this state.
        expr: felixresp_streams{state="late"} > 0
        for: 5m
        labels: {severity: warning}
        annotations:
          summary: "Queues on {{ $labels.instance }} whose jobs wait for longer than late-ms: {{ $value }}"
          description: "felixresp queues lists them, with the time that each backlog takes. felixresp explain says what helps."
      - alert: JobsWaitLong
        # Retries, redrives, sleeping workflows, scheduled jobs, paused groups and paused keys do not count.
        expr: felixresp_first_wait_seconds > 3600
        for: 10m
        labels: {severity: warning}
        annotations:
          summary: "A job on {{ $labels.instance }} has waited {{ $value | humanizeDuration }} for its first delivery"
          description: >-
            felixresp queues names the queue. Start more workers, or raise the limit that holds the jobs back.
            If jobs may wait this long, raise this alert's threshold, and set late-ms on the queues where they may not.
      - alert: PausedAndForgotten
        # A stream has the state of its worst group, which can hide a paused one.
        expr: >-
          count by (instance) (felixresp_group_state{state="paused"}) > 0
          or sum by (instance) (felixresp_streams{state="paused"}) > 0
        for: 1h
        labels: {severity: warning}
        annotations:
          summary: "Groups on {{ $labels.instance }} have been paused for an hour"
          description: "felixresp queues lists them. Resume them with XGROUP RESUME."
      - alert: DeadLettersPileUp
        expr: felixresp_streams{state="overfull"} > 0
        for: 15m
        labels: {severity: warning}
        annotations:
          summary: "Queues on {{ $labels.instance }} that go on beyond max-dead-letters: {{ $value }}"
          description: "felixresp queues lists them. Redrive or discard dead letters: these queues stop when memory is short."
      - alert: JobsDie
        expr: sum by (instance, cause) (increase(felixresp_dead_entries_total[15m])) > 10
        labels: {severity: warning}
        annotations:
          summary: '{{ $value | printf "%.0f" }} jobs on {{ $labels.instance }} moved to a dead-letter queue in 15 minutes'
          description: "felixresp queues shows the queues, and felixresp dead list the reasons. Fix the cause, then run felixresp dead redrive."
      - alert: JobsRunTwice
        expr: rate(felixresp_lapsed_claims_while_connected_total[10m]) > 0
        for: 15m
        labels: {severity: warning}
        annotations:
          summary: "Jobs on {{ $labels.instance }} exceed the visibility timeout, so they run twice"
          description: "Raise the group's visibility-timeout-ms, or have workers extend their claims."
      # These two need the workers' own metrics: felixresp worker --http.
      - alert: OutboxRelayStuck
        expr: max by (job) (felixresp_worker_outbox_stuck_seconds) > 15
        for: 2m
        labels: {severity: critical}
        annotations:
          summary: "The outbox's relay in {{ $labels.job }} has not worked for {{ $value | humanizeDuration }}"
          description: "Committed jobs stay in the table. The workers' logs have the error of the database or the server."
      - alert: OutboxRowsStay
        expr: max by (job) (felixresp_worker_outbox_held_queues) > 0
        for: 15m
        labels: {severity: warning}
        annotations:
          summary: "Queues of {{ $labels.job }} whose jobs stay in the outbox: {{ $value }}"
          description: "The workers' logs name them. Start more workers for a full queue, or declare an unknown one in the app."

  - name: server
    rules:
      - alert: ServerDown
        expr: felixresp_up == 0
        for: 1m
        labels: {severity: critical}
        annotations:
          summary: "felixresp is unreachable from {{ $labels.instance }}"
          description: "Check the server with felixresp ping, and look for the cause in its log."
      - alert: ShardDown
        expr: felixresp_shard_up == 0
        for: 1m
        labels: {severity: critical}
        annotations:
          summary: "Shard {{ $labels.shard }} behind {{ $labels.instance }} is down, and its queues wait"
          description: "felixresp shards list names its node: look for the cause in that log. Alerts on sums over all shards are silent meanwhile."
      - alert: NoRoom
        expr: felixresp_writable == 0
        for: 1m
        labels: {severity: critical}
        annotations:
          summary: "The disk of {{ $labels.instance }} is full: commands that add data are refused"
          description: "Trim streams, or remove other files."
      - alert: CheckpointsFail
        expr: felixresp_checkpoint_failures > 0
        for: 2m
        labels: {severity: critical}
        annotations:
          summary: "Checkpoints of {{ $labels.instance }} fail, so it will stop taking jobs"
          description: "felixresp queues and the log have the cause, such as a rotated password of PostgreSQL."
      - alert: MemoryFull
        expr: felixresp_memory_full > 0
        for: 1m
        labels: {severity: critical}
        annotations:
          summary: "{{ $labels.instance }} is above maxmemory: commands that add data are refused"
          description: "felixresp queues shows what takes the memory, and what helps."
      - alert: EntriesLost
        expr: increase(felixresp_unreadable_entries_total[1h]) > 0
        labels: {severity: critical}
        annotations:
          summary: '{{ $value | printf "%.0f" }} entries on {{ $labels.instance }} were lost to disk corruption'
          description: "The log names the entries."
      - alert: SlowDisk
        expr: >-
          histogram_quantile(0.99,
            sum by (instance, le) (rate(felixresp_commit_duration_seconds_bucket[10m]))) > 0.1
        for: 10m
        labels: {severity: warning}
        annotations:
          summary: "The p99 commit latency on {{ $labels.instance }} is {{ $value | humanizeDuration }}"
          description: "A slow fsync delays every client. Check whether another process is loading the disk."
      - alert: ServerBusy
        expr: rate(felixresp_busy_seconds_total[10m]) > 0.9
        for: 10m
        labels: {severity: warning}
        annotations:
          summary: "felixresp at {{ $labels.instance }} is busy more than 90% of the time"
          description: "INFO commandstats and SLOWLOG show the expensive commands. Split the queues between two independent servers."
      - alert: LittleMemory
        # The container's limit; without one, the machine's memory.
        expr: >-
          (felixresp_container_memory_ratio > 0
            or felixresp_memory_bytes / felixresp_system_memory_bytes) > 0.85
        for: 5m
        labels: {severity: warning}
        annotations:
          summary: "felixresp at {{ $labels.instance }} uses {{ $value | humanizePercentage }} of its container's or machine's memory"
          description: "Raise the container's limit, lower cache-max-bytes, or delete keys and unfinished entries."
      - alert: FewConnectionsLeft
        expr: felixresp_connected_clients / felixresp_max_clients > 0.9
        for: 5m
        labels: {severity: warning}
        annotations:
          summary: "{{ $value | humanizePercentage }} of maxclients at {{ $labels.instance }} is in use"
          description: "Raise maxclients, or find the client that leaks connections with CLIENT LIST."
