# Alerts for Prometheus. The job of all nodes is named headcount. What each alert means, and what to do:
# docs/operating/monitoring.md#alerts
groups:
  - name: headcount
    rules:
      - alert: HeadcountNodeDown
        expr: up{job="headcount"} == 0
        for: 1m
        labels:
          severity: critical
        annotations:
          summary: "{{ $labels.instance }} does not answer Prometheus"
          description: "Start it again; its log has the reason in its last line. If it runs, Prometheus needs an API key with the scope metrics."
      - alert: HeadcountNotAcceptingPosts
        expr: headcount_ready{for="writes"} == 0 and on (job, instance) headcount_posts_waiting
        for: 1m
        labels:
          severity: critical
        annotations:
          summary: "{{ $labels.instance }} accepts no posts"
          description: "GET /readyz?for=writes has the reason."
      - alert: HeadcountNotExact
        expr: headcount_ready{for="reads"} == 0 and on (job, instance) headcount_posts_waiting
        for: 5m
        labels:
          severity: critical
        annotations:
          summary: "Answers of {{ $labels.instance }} are not exact"
          description: "GET /readyz?for=reads has the reason. Start the counters that are missing; see Repairs if their disks are lost."
      # One failed spend can set the gauge for a minute.
      - alert: HeadcountSpendsUnavailable
        expr: headcount_spends_unavailable == 1
        for: 2m
        labels:
          severity: critical
        annotations:
          summary: "Spends at {{ $labels.instance }} cannot be decided"
          description: "headcount status has the cause: an orphaned lock, a limit or an alarm of RabbitMQ, or a wrong advertise-url."
      # Waits as long as its window, so that one failure on a quiet node does not fire it. A client
      # resends the spend of a balance after a 410, so those responses would hide failures.
      - alert: HeadcountSpendsFailing
        expr: sum without (outcome) (rate(headcount_spends_total{outcome="failed"}[5m])) / sum without (outcome) (rate(headcount_spends_total{outcome!="expired"}[5m])) > 0.5
        for: 5m
        labels:
          severity: critical
        annotations:
          summary: "Most spends at {{ $labels.instance }} fail"
          description: "The response to a failed spend has the cause. Check headcount status too."
      # The rule of `headcount status`: over 5 %, and at least ten a minute. A limit's first spend scans, so a few slow
      # spends are normal. Waits longer than its window, so that a failover's slow spends do not fire it.
      - alert: HeadcountSpendsSlow
        expr: >
          (rate(headcount_spend_duration_seconds_bucket{le="+Inf"}[2m]) - ignoring (le) rate(headcount_spend_duration_seconds_bucket{le=~"1|1.0"}[2m])
            > ignoring (le) clamp_min(0.05 * rate(headcount_spend_duration_seconds_bucket{le="+Inf"}[2m]), 1 / 6))
          or (rate(headcount_spends_abandoned_total[2m]) > clamp_min(0.05 * sum without (outcome) (rate(headcount_spends_total[2m])), 1 / 6))
        for: 3m
        labels:
          severity: critical
        annotations:
          summary: "Spends at {{ $labels.instance }} take over a second, or their callers give up"
          description: "headcount status names a backlog. Otherwise check the CPU and the disks, and whether limits scan. See Slow spends in the manual."
      - alert: HeadcountCounterUnreachable
        expr: headcount_counter_up == 0
        for: 5m
        labels:
          severity: warning
        annotations:
          summary: "Counter {{ $labels.counter }} is unreachable"
          description: "Start it before its queue fills the disk of the broker, with an empty data directory if its disk is lost."
      - alert: HeadcountCounterIncomplete
        expr: headcount_counter_complete == 0
        for: 15m
        labels:
          severity: warning
        annotations:
          summary: "Counter {{ $labels.counter }} is not complete"
          description: "GET /counters has the reason, and what the counter waits for."
      - alert: HeadcountCounterHalted
        expr: headcount_counter_halted == 1
        for: 1m
        labels:
          severity: critical
        annotations:
          summary: "Counter {{ $labels.counter }} takes nothing from its queue"
          description: "GET /counters has the problem: a full disk, or a batch that it cannot decode."
      - alert: HeadcountCounterLagging
        expr: headcount_counter_lag_seconds > 60
        for: 5m
        labels:
          severity: warning
        annotations:
          summary: "Counter {{ $labels.counter }} is {{ $value | humanizeDuration }} behind"
          description: "Check its disk and CPU. Posts are refused once it lags by queue-messages-max batches."
      - alert: HeadcountDiskLow
        expr: headcount_store_disk_free_bytes < clamp_min(headcount_store_disk_bytes, 2 ^ 30)
        for: 15m
        labels:
          severity: warning
        annotations:
          summary: "The disk of {{ $labels.instance }} is running out of space"
          description: "Less than 1 GiB is free, or less than the store's size, which a compaction or a purge may need. Free some space, or grow the disk."
      - alert: HeadcountStoreFull
        expr: headcount_store_full > 0
        for: 1m
        labels:
          severity: critical
        annotations:
          summary: "The disk of {{ $labels.instance }} is full"
          description: "Free some space: the store continues by itself."
      - alert: HeadcountBrokerDisconnected
        expr: headcount_broker_connected == 0
        for: 1m
        labels:
          severity: critical
        annotations:
          summary: "{{ $labels.instance }} is not connected to RabbitMQ"
          description: "GET /readyz of the node has the error. Start RabbitMQ, or check the address and the password."
      - alert: HeadcountBrokerBlocked
        expr: headcount_broker_blocked == 1
        for: 1m
        labels:
          severity: critical
        annotations:
          summary: "RabbitMQ accepts no messages"
          description: "Its memory or disk alarm is set: rabbitmq-diagnostics alarms."
      - alert: HeadcountQueueNotReplicated
        expr: headcount_counter_queue_warning == 1
        for: 5m
        labels:
          severity: warning
        annotations:
          summary: "The queue of counter {{ $labels.counter }} has too few members or a harmful policy"
          description: "GET /counters has the cause and the remedy."
      - alert: HeadcountBatchesMissing
        expr: headcount_holes_unfillable > 0
        for: 5m
        labels:
          severity: critical
        annotations:
          summary: "{{ $value }} batches are missing on {{ $labels.instance }}, and no reachable counter has them"
          description: "Start the other counters. If the batches are lost for good, run headcount accept-loss."
      - alert: HeadcountEpochForked
        expr: increase(headcount_forks_total[1h]) > 0
        labels:
          severity: warning
        annotations:
          summary: "{{ $labels.instance }} received two different batches with one id"
          description: "After accept-loss, a lost batch came back, and its items count. Otherwise a running machine was cloned: restart the coordinators."
      - alert: HeadcountEpochsMany
        expr: headcount_counter_epochs > 450000
        labels:
          severity: warning
        annotations:
          summary: "The coordinators of {{ $labels.counter }} have started over 450,000 times"
          description: "Near 900,000 starts, a cluster's nodes can no longer compare their positions. Find out why coordinators restart."
      - alert: HeadcountSecretRejected
        expr: rate(headcount_http_requests_unauthorized_total[5m]) > 0
        for: 10m
        labels:
          severity: warning
        annotations:
          summary: "{{ $labels.instance }} receives requests with a wrong secret"
          description: "A node has another cluster-secret-file, a client has an API key that is wrong, revoked or expired, or a stranger tries keys."
      - alert: HeadcountItemsNotCounted
        expr: sum without (outcome) (increase(headcount_items_flagged_total{outcome!="warned"}[15m])) > 0 or increase(headcount_posts_unread_total{reason!~"key|too-large"}[15m]) > 0
        labels:
          severity: warning
        annotations:
          summary: "{{ $labels.instance }} refuses or leaves out items: {{ $labels.reason }}"
          description: "headcount status has the tenants and the remedy. Fix the sender, then post the items again."
      - alert: HeadcountReadingsConflicting
        expr: increase(headcount_readings_conflicting_total[1h]) > 0 or increase(headcount_readings_outranked_total[1h]) > 0
        labels:
          severity: warning
        annotations:
          summary: "{{ $labels.instance }} received readings that do not count as they were meant"
          description: "An id was repeated with other content, or a correction has lost. headcount status names the tenants. Give each reading its own id, and each correction a greater revision."
      - alert: HeadcountKeyExpiring
        expr: headcount_api_key_expiry_timestamp_seconds - time() < 14 * 86400
        labels:
          severity: warning
        annotations:
          summary: "An API key of {{ $labels.instance }} expires within two weeks"
          description: "headcount key list shows which. Give its clients a new key, then revoke the old key."
      - alert: HeadcountCertificateExpiring
        expr: headcount_tls_certificate_expiry_timestamp_seconds - time() < 14 * 86400
        labels:
          severity: warning
        annotations:
          summary: "The certificate of {{ $labels.instance }} expires within two weeks, or has expired"
          description: "Replace tls-cert-file and tls-key-file, which needs no restart. Probes stay ready while clients refuse an expired certificate."
      # A follower counts as given up once other backups have continued without it for a day.
      - alert: HeadcountFollowerBehind
        expr: >-
          time() - headcount_followed_backup_timestamp_seconds > 60
          and headcount_last_backup_timestamp_seconds - headcount_followed_backup_timestamp_seconds < 24 * 3600
        for: 2m
        labels:
          severity: warning
        annotations:
          summary: "The followed backup of {{ $labels.instance }} is more than a minute behind"
          description: "Read the output of headcount backup --follow. With the .deb: journalctl -u headcount-follow."
      - alert: HeadcountBackupOld
        expr: time() - headcount_last_backup_timestamp_seconds > 26 * 3600
        labels:
          severity: warning
        annotations:
          summary: "The last complete backup of {{ $labels.instance }} is more than 26 hours old"
          description: "Run headcount backup, and read its error. With the .deb: journalctl -u headcount-backup."
