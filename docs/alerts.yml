# Starter Prometheus alerts; docs/reference/metrics.md describes the metrics. The thresholds assume that a disk
# flush takes milliseconds and that queues drain within minutes. Adjust them for your workload.
groups:
  - name: millpond
    rules:
      # These two assume that the scrape job is named millpond.
      - alert: MillpondDown
        expr: up{job="millpond"} == 0
        for: 2m
        labels:
          severity: critical
        annotations:
          summary: "{{ $labels.instance }} does not respond to scrapes"
          description: The server is down or unreachable, or refuses the scrape's key. No other rule can fire for it.

      - alert: MillpondAbsent
        expr: absent(up{job="millpond"})
        for: 5m
        labels:
          severity: critical
        annotations:
          summary: Prometheus has no Millpond server to scrape
          description: Service discovery finds no server, or the scrape job has another name.

      # The range bridges the moments in which a server is ready again to test its store.
      - alert: MillpondEnvironmentStalled
        expr: max by (instance, environment) (max_over_time(millpond_environment_unhealthy{state="stalled"}[1m])) == 1
        for: 2m
        labels:
          severity: critical
        annotations:
          summary: "{{ $labels.environment }} is stalled: its store hangs or keeps failing"
          description: Run "millpond doctor" for the cause, and check the disk or the database's locks. A restart does not help.

      - alert: MillpondEnvironmentFailed
        expr: max_over_time(millpond_environment_unhealthy{state="failed", cause!="full"}[1m]) == 1
        for: 2m
        labels:
          severity: critical
        annotations:
          summary: "{{ $labels.environment }} has failed: {{ $labels.cause }}"
          description: Run "millpond doctor" for the remedy. The server log has the error.

      # These two series are absent before the first loss, so increase() would miss it.
      - alert: MillpondCommitsLost
        expr: |
          millpond_environment_commits_lost_total
            unless millpond_environment_commits_lost_total == millpond_environment_commits_lost_total offset 1h
        labels:
          severity: critical
        annotations:
          summary: "{{ $labels.environment }}: {{ $value }} acknowledged commits are missing"
          description: A -redo or -wal file was damaged or deleted, or an older database was put in place. Check the disk, and have producers resend.

      - alert: MillpondCommandsSetAside
        expr: |
          millpond_environment_commands_set_aside_total
            unless millpond_environment_commands_set_aside_total == millpond_environment_commands_set_aside_total offset 1h
        labels:
          severity: warning
        annotations:
          summary: "{{ $labels.environment }}: {{ $value }} unreadable SQL commands were set aside"
          description: Run "millpond doctor --database-url URL", which shows how to read and delete them.

      - alert: MillpondStoreFailed
        expr: millpond_environments{state="failed"} > 0
        for: 1m
        labels:
          severity: critical
        annotations:
          summary: "{{ $value }} environments are unavailable because their store has failed"
          description: Requests fail with storage_unavailable or storage_corrupt. See the server log for the cause.

      - alert: MillpondDiskFull
        expr: max by (instance, environment) (millpond_environment_space_low == 1 or millpond_environment_unhealthy{cause="full"})
        for: 1m
        labels:
          severity: critical
        annotations:
          summary: "{{ $labels.environment }}: storage is full"
          description: Sends fail with storage_full, and jobs pause if millpond_environment_space_exhausted is 1. Purge finished jobs or add space.

      - alert: MillpondClockAhead
        expr: millpond_environment_clock_ahead_seconds > 60
        for: 5m
        labels:
          severity: warning
        annotations:
          summary: "{{ $labels.environment }}: its time is {{ $value | humanizeDuration }} ahead of the clock"
          description: Schedules and start times are early. If the clock is right, stop the server and run "millpond environment reset-clock".

      - alert: MillpondVacuumBlocked
        expr: millpond_vacuum_blocker_age_seconds > 900
        labels:
          severity: warning
        annotations:
          summary: "{{ $labels.kind }} {{ $labels.pid }} ({{ $labels.role }}, {{ $labels.name }}) has blocked vacuum for {{ $value | humanizeDuration }}"
          description: The queue tables grow and commits slow down until it ends. End a session with pg_terminate_backend(PID).

      - alert: MillpondMessagesWaitTooLong
        expr: |
          millpond_queue_oldest_ready_age_seconds > 300
            and on (instance, environment, queue) millpond_queue_paused == 0
        for: 5m
        labels:
          severity: warning
        annotations:
          summary: "{{ $labels.queue }}: the next message has waited for {{ $value | humanizeDuration }}"
          description: Workers are down or too slow. Run "millpond why QUEUE" and check millpond_queue_consumer_age_seconds.

      - alert: MillpondDeadLetters
        expr: increase(millpond_queue_messages_dead_total[15m]) > 0
        labels:
          severity: warning
        annotations:
          summary: "{{ $labels.queue }}: {{ $value | humanize }} messages ran out of attempts"
          description: The handler is failing or crashing. Run "millpond dead list QUEUE" or check the dead-letter queue, unless the queue drops failed messages.

      - alert: MillpondCommitsSlow
        expr: |
          histogram_quantile(0.99, sum by (instance, le) (rate(millpond_commit_duration_seconds_bucket[5m]))) > 0.5
            or sum by (instance) (rate(millpond_commands_overloaded_total[5m])) > 0
        for: 10m
        labels:
          severity: warning
        annotations:
          summary: "{{ $labels.instance }}: commits are slow or the server is overloaded"
          description: Compare millpond_commit_flush_seconds (disk latency) with millpond_commit_wait_seconds (writer backlog).

      - alert: MillpondGroupLagging
        expr: |
          min_over_time(millpond_group_messages{state="ready"}[15m]) > 1000
            and on (instance, environment, topic, group) millpond_group_paused == 0
        for: 15m
        labels:
          severity: warning
        annotations:
          summary: "{{ $labels.topic }}: group {{ $labels.group }} is at least {{ $value | humanize }} messages behind"
          description: Its consumers are down or too slow. Run "millpond why --topic TOPIC --group GROUP".

      - alert: MillpondGroupDeadLetters
        expr: delta(millpond_group_messages{state="dead"}[15m]) > 0
        labels:
          severity: warning
        annotations:
          summary: "{{ $labels.topic }}: group {{ $labels.group }} has new dead letters"
          description: The handler is failing or crashing. The group's page in the dashboard lists its failures by error.

      - alert: MillpondTriggerFailing
        expr: millpond_trigger_failing == 1
        for: 10m
        labels:
          severity: warning
        annotations:
          summary: "{{ $labels.trigger }}: most pushes fail or are repeated deliveries"
          description: Run "millpond trigger pushes TRIGGER". Stop an old deployment with "millpond deployment remove DEPLOYMENT".

      - alert: MillpondBreakerOpen
        expr: millpond_job_queue_breakers{state="open"} > 0
        for: 5m
        labels:
          severity: warning
        annotations:
          summary: "{{ $labels.queue }}: a circuit breaker is open"
          description: Run "millpond why QUEUE" for the error. Failures use retries again after the breaker's max_open.

      - alert: MillpondScheduleLate
        expr: time() - millpond_schedule_next_time_seconds > 120
        for: 2m
        labels:
          severity: warning
        annotations:
          summary: "{{ $labels.queue }}: schedule {{ $labels.key }} is {{ $value | humanizeDuration }} late"
          description: The server is overloaded, its store is failing, or its clock is behind that of Prometheus.

      - alert: MillpondMessagesDamaged
        expr: increase(millpond_environment_messages_damaged_total[1h]) > 0
        labels:
          severity: critical
        annotations:
          summary: "{{ $labels.environment }}: stored payloads are damaged and were not delivered"
          description: The server log names the messages. Check the disk, and run "millpond check" on a backup or the database.

      - alert: MillpondSendsDeferred
        expr: millpond_region_deferred_messages > 0
        for: 10m
        labels:
          severity: warning
        annotations:
          summary: "{{ $value }} sends for region {{ $labels.region }} are {{ $labels.state }}"
          description: Run "millpond why" against this server. They are lost if they expire before they are relocated.
