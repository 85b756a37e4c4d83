# Five alerts to begin with; docs/reference/metrics.md says what the metrics mean. Numbers are for a server whose disk flushes within some
# milliseconds and whose queues are worked off within minutes: set yours.
groups:
  - name: millpond
    rules:
      - alert: MillpondStoreFailed
        expr: millpond_environments{state="failed"} > 0
        for: 1m
        labels:
          severity: critical
        annotations:
          summary: "{{ $value }} environments cannot be served: their store fails"
          description: Calls are answered with storage_unavailable or storage_corrupt. The server's log names the environments and the errors.

      - alert: MillpondDiskFull
        expr: max by (instance, environment) (millpond_environment_space_low) == 1
        for: 1m
        labels:
          severity: critical
        annotations:
          summary: "{{ $labels.environment }} refuses sends: its store has no room"
          description: Sends are answered with storage_full; leases and acks go on. Make room on the disk.

      - alert: MillpondMessagesWaitTooLong
        expr: |
          millpond_queue_oldest_ready_age_seconds > 300
            and on (instance, environment, queue) millpond_queue_paused == 0
        for: 5m
        labels:
          severity: warning
        annotations:
          summary: "{{ $labels.queue }}: the next message has waited for {{ $value | humanizeDuration }}"
          description: Workers are too few or gone; the queue's "why" says more, and millpond_queue_consumer_age_seconds when one last asked.

      - alert: MillpondDeadLetters
        expr: increase(millpond_queue_messages_dead_total[15m]) > 0
        labels:
          severity: warning
        annotations:
          summary: "{{ $labels.queue }}: {{ $value | humanize }} messages ran out of attempts"
          description: Their handler fails or dies. They are in the queue's dead letters, or in its dead-letter queue, unless it drops them.

      - alert: MillpondCommitsSlow
        expr: |
          histogram_quantile(0.99, sum by (instance, le) (rate(millpond_commit_duration_seconds_bucket[5m]))) > 0.5
            or sum by (instance) (rate(millpond_commands_overloaded_total[5m])) > 0
        for: 10m
        labels:
          severity: warning
        annotations:
          summary: "{{ $labels.instance }}: the store does not keep up"
          description: Every answer waits for a commit. millpond_commit_flush_seconds tells the medium's part, millpond_commit_wait_seconds the queue before it.
