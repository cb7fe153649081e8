# Each alert fires for the state that it is about, and not without it: promtool test rules
rule_files:
  - prometheus-rules.yml
evaluation_interval: 1m
tests:
  - interval: 1m
    input_series:
      - series: 'up{job="headcount", instance="a"}'
        values: '0x60'
    alert_rule_test:
      - eval_time: 30m
        alertname: HeadcountNodeDown
        exp_alerts:
          - exp_labels:
              severity: critical
              job: headcount
              instance: a
            exp_annotations:
              summary: "a does not answer Prometheus"
              description: "Start it again; its log has the reason in its last line. If it runs, Prometheus needs an API key with the scope metrics."
  - interval: 1m
    input_series:
      - series: 'up{job="headcount", instance="a"}'
        values: '1x60'
    alert_rule_test:
      - eval_time: 30m
        alertname: HeadcountNodeDown
  - interval: 1m
    input_series:
      - series: 'headcount_ready{for="writes", instance="a"}'
        values: '0x60'
      - series: 'headcount_posts_waiting{instance="a"}'
        values: '0x60'
    alert_rule_test:
      - eval_time: 30m
        alertname: HeadcountNotAcceptingPosts
        exp_alerts:
          - exp_labels:
              severity: critical
              for: writes
              instance: a
            exp_annotations:
              summary: "a accepts no posts"
              description: "GET /readyz?for=writes has the reason."
  - interval: 1m
    input_series:
      - series: 'headcount_ready{for="writes", instance="a"}'
        values: '1x60'
      - series: 'headcount_posts_waiting{instance="a"}'
        values: '0x60'
    alert_rule_test:
      - eval_time: 30m
        alertname: HeadcountNotAcceptingPosts
  - interval: 1m
    input_series:
      - series: 'headcount_ready{for="reads", instance="a"}'
        values: '0x60'
      - series: 'headcount_posts_waiting{instance="a"}'
        values: '0x60'
    alert_rule_test:
      - eval_time: 30m
        alertname: HeadcountNotExact
        exp_alerts:
          - exp_labels:
              severity: critical
              for: reads
              instance: a
            exp_annotations:
              summary: "Answers of a are not exact"
              description: "GET /readyz?for=reads has the reason. Start the counters that are missing; see Repairs if their disks are lost."
  - interval: 1m
    input_series:
      - series: 'headcount_ready{for="reads", instance="a"}'
        values: '1x60'
      - series: 'headcount_posts_waiting{instance="a"}'
        values: '0x60'
    alert_rule_test:
      - eval_time: 30m
        alertname: HeadcountNotExact
  - interval: 1m
    input_series:
      - series: 'headcount_counter_up{counter="c1", instance="a"}'
        values: '0x60'
    alert_rule_test:
      - eval_time: 30m
        alertname: HeadcountCounterUnreachable
        exp_alerts:
          - exp_labels:
              severity: warning
              counter: c1
              instance: a
            exp_annotations:
              summary: "Counter c1 is unreachable"
              description: "Start it before its queue fills the disk of the broker, with an empty data directory if its disk is lost."
  - interval: 1m
    input_series:
      - series: 'headcount_counter_up{counter="c1", instance="a"}'
        values: '1x60'
    alert_rule_test:
      - eval_time: 30m
        alertname: HeadcountCounterUnreachable
  - interval: 1m
    input_series:
      - series: 'headcount_counter_complete{counter="c1", instance="a"}'
        values: '0x60'
    alert_rule_test:
      - eval_time: 30m
        alertname: HeadcountCounterIncomplete
        exp_alerts:
          - exp_labels:
              severity: warning
              counter: c1
              instance: a
            exp_annotations:
              summary: "Counter c1 is not complete"
              description: "GET /counters has the reason, and what the counter waits for."
  - interval: 1m
    input_series:
      - series: 'headcount_counter_complete{counter="c1", instance="a"}'
        values: '1x60'
    alert_rule_test:
      - eval_time: 30m
        alertname: HeadcountCounterIncomplete
  - interval: 1m
    input_series:
      - series: 'headcount_counter_halted{counter="c1", instance="a"}'
        values: '1x60'
    alert_rule_test:
      - eval_time: 30m
        alertname: HeadcountCounterHalted
        exp_alerts:
          - exp_labels:
              severity: critical
              counter: c1
              instance: a
            exp_annotations:
              summary: "Counter c1 takes nothing from its queue"
              description: "GET /counters has the problem: a full disk, or a batch that it cannot decode."
  - interval: 1m
    input_series:
      - series: 'headcount_counter_halted{counter="c1", instance="a"}'
        values: '0x60'
    alert_rule_test:
      - eval_time: 30m
        alertname: HeadcountCounterHalted
  - interval: 1m
    input_series:
      - series: 'headcount_counter_lag_seconds{counter="c1", instance="a"}'
        values: '90x60'
    alert_rule_test:
      - eval_time: 30m
        alertname: HeadcountCounterLagging
        exp_alerts:
          - exp_labels:
              severity: warning
              counter: c1
              instance: a
            exp_annotations:
              summary: "Counter c1 is 1m 30s behind"
              description: "Check its disk and CPU. Posts are refused once it lags by queue-messages-max batches."
  - interval: 1m
    input_series:
      - series: 'headcount_counter_lag_seconds{counter="c1", instance="a"}'
        values: '1x60'
    alert_rule_test:
      - eval_time: 30m
        alertname: HeadcountCounterLagging
  - interval: 1m
    input_series:
      - series: 'headcount_store_full{instance="a"}'
        values: '1x60'
    alert_rule_test:
      - eval_time: 30m
        alertname: HeadcountStoreFull
        exp_alerts:
          - exp_labels:
              severity: critical
              instance: a
            exp_annotations:
              summary: "The disk of a is full"
              description: "Free some space: the store continues by itself."
  - interval: 1m
    input_series:
      - series: 'headcount_store_full{instance="a"}'
        values: '0x60'
    alert_rule_test:
      - eval_time: 30m
        alertname: HeadcountStoreFull
  - interval: 1m
    input_series:
      - series: 'headcount_broker_blocked{instance="a"}'
        values: '1x60'
    alert_rule_test:
      - eval_time: 30m
        alertname: HeadcountBrokerBlocked
        exp_alerts:
          - exp_labels:
              severity: critical
              instance: a
            exp_annotations:
              summary: "RabbitMQ accepts no messages"
              description: "Its memory or disk alarm is set: rabbitmq-diagnostics alarms."
  - interval: 1m
    input_series:
      - series: 'headcount_broker_blocked{instance="a"}'
        values: '0x60'
    alert_rule_test:
      - eval_time: 30m
        alertname: HeadcountBrokerBlocked
  - interval: 1m
    input_series:
      - series: 'headcount_counter_queue_warning{counter="c1", instance="a"}'
        values: '1x60'
    alert_rule_test:
      - eval_time: 30m
        alertname: HeadcountQueueNotReplicated
        exp_alerts:
          - exp_labels:
              severity: warning
              counter: c1
              instance: a
            exp_annotations:
              summary: "The queue of counter c1 has too few members or a harmful policy"
              description: "GET /counters has the cause and the remedy."
  - interval: 1m
    input_series:
      - series: 'headcount_counter_queue_warning{counter="c1", instance="a"}'
        values: '0x60'
    alert_rule_test:
      - eval_time: 30m
        alertname: HeadcountQueueNotReplicated
  - interval: 1m
    input_series:
      - series: 'headcount_holes_unfillable{instance="a"}'
        values: '2x60'
    alert_rule_test:
      - eval_time: 30m
        alertname: HeadcountBatchesMissing
        exp_alerts:
          - exp_labels:
              severity: critical
              instance: a
            exp_annotations:
              summary: "2 batches are missing on a, and no reachable counter has them"
              description: "Start the other counters. If the batches are lost for good, run headcount accept-loss."
  - interval: 1m
    input_series:
      - series: 'headcount_holes_unfillable{instance="a"}'
        values: '0x60'
    alert_rule_test:
      - eval_time: 30m
        alertname: HeadcountBatchesMissing
  - interval: 1m
    input_series:
      - series: 'headcount_forks_total{instance="a"}'
        values: '0+5x60'
    alert_rule_test:
      - eval_time: 30m
        alertname: HeadcountEpochForked
        exp_alerts:
          - exp_labels:
              severity: warning
              instance: a
            exp_annotations:
              summary: "a received two different batches with one id"
              description: "After accept-loss, a lost batch came back, and its items count. Otherwise a running machine was cloned: restart the coordinators."
  - interval: 1m
    input_series:
      - series: 'headcount_forks_total{instance="a"}'
        values: '5x60'
    alert_rule_test:
      - eval_time: 30m
        alertname: HeadcountEpochForked
  - interval: 1m
    input_series:
      - series: 'headcount_http_requests_unauthorized_total{instance="a"}'
        values: '0+5x60'
    alert_rule_test:
      - eval_time: 30m
        alertname: HeadcountSecretRejected
        exp_alerts:
          - exp_labels:
              severity: warning
              instance: a
            exp_annotations:
              summary: "a receives requests with a wrong secret"
              description: "A node has another cluster-secret-file, a client has an API key that is wrong, revoked or expired, or a stranger tries keys."
  - interval: 1m
    input_series:
      - series: 'headcount_http_requests_unauthorized_total{instance="a"}'
        values: '5x60'
    alert_rule_test:
      - eval_time: 30m
        alertname: HeadcountSecretRejected
  - interval: 1m
    input_series:
      - series: 'headcount_broker_connected{instance="a"}'
        values: '0x60'
    alert_rule_test:
      - eval_time: 30m
        alertname: HeadcountBrokerDisconnected
        exp_alerts:
          - exp_labels:
              severity: critical
              instance: a
            exp_annotations:
              summary: "a is not connected to RabbitMQ"
              description: "GET /readyz of the node has the error. Start RabbitMQ, or check the address and the password."
  - interval: 1m
    input_series:
      - series: 'headcount_broker_connected{instance="a"}'
        values: '1x60'
    alert_rule_test:
      - eval_time: 30m
        alertname: HeadcountBrokerDisconnected
  - interval: 1m
    input_series:
      - series: 'headcount_items_flagged_total{instance="a",outcome="left-out",reason="time"}'
        values: '0x25 300x35'
    alert_rule_test:
      - eval_time: 30m
        alertname: HeadcountItemsNotCounted
        exp_alerts:
          - exp_labels:
              severity: warning
              instance: a
              reason: time
            exp_annotations:
              summary: "a refuses or leaves out items: time"
              description: "headcount status has the tenants and the remedy. Fix the sender, then post the items again."
  - interval: 1m
    input_series:
      - series: 'headcount_items_flagged_total{instance="a",outcome="warned",reason="ignored-time"}'
        values: '0+5x60'
      - series: 'headcount_posts_unread_total{instance="a",reason="too-large"}'
        values: '0+5x60'
    alert_rule_test:
      - eval_time: 30m
        alertname: HeadcountItemsNotCounted
  - interval: 1m
    input_series:
      # Two weeks and half an hour after the start of the test.
      - series: 'headcount_tls_certificate_expiry_timestamp_seconds{instance="a"}'
        values: '1211400+0x60'
    alert_rule_test:
      - eval_time: 29m
        alertname: HeadcountCertificateExpiring
      - eval_time: 31m
        alertname: HeadcountCertificateExpiring
        exp_alerts:
          - exp_labels:
              severity: warning
              instance: a
            exp_annotations:
              summary: "The certificate of a expires within two weeks, or has expired"
              description: "Replace tls-cert-file and tls-key-file, which needs no restart. Probes stay ready while clients refuse an expired certificate."

  - interval: 1m
    input_series:
      - series: 'headcount_last_backup_timestamp_seconds{instance="a"}'
        values: '0+0x1600'
    alert_rule_test:
      - eval_time: 25h59m
        alertname: HeadcountBackupOld
      - eval_time: 26h1m
        alertname: HeadcountBackupOld
        exp_alerts:
          - exp_labels:
              severity: warning
              instance: a
            exp_annotations:
              summary: "The last complete backup of a is more than 26 hours old"
              description: "Run headcount backup, and read its error. With the .deb: journalctl -u headcount-backup."
  - interval: 1m
    input_series:
      - series: 'headcount_followed_backup_timestamp_seconds{instance="stopped"}'
        values: '0+0x10'
      - series: 'headcount_last_backup_timestamp_seconds{instance="stopped"}'
        values: '0+0x10'
      - series: 'headcount_followed_backup_timestamp_seconds{instance="current"}'
        values: '0+60x10'
      - series: 'headcount_last_backup_timestamp_seconds{instance="current"}'
        values: '0+60x10'
      - series: 'headcount_followed_backup_timestamp_seconds{instance="given-up"}'
        values: '-90000+0x10'
      - series: 'headcount_last_backup_timestamp_seconds{instance="given-up"}'
        values: '0+0x10'
    alert_rule_test:
      - eval_time: 2m
        alertname: HeadcountFollowerBehind
      - eval_time: 5m
        alertname: HeadcountFollowerBehind
        exp_alerts:
          - exp_labels:
              severity: warning
              instance: stopped
            exp_annotations:
              summary: "The followed backup of stopped is more than a minute behind"
              description: "Read the output of headcount backup --follow. With the .deb: journalctl -u headcount-follow."
  - interval: 1m
    input_series:
      - series: 'headcount_store_disk_free_bytes{instance="small"}'
        values: '1e9x60'
      - series: 'headcount_store_disk_bytes{instance="small"}'
        values: '1e6x60'
      - series: 'headcount_store_disk_free_bytes{instance="large"}'
        values: '4e10x60'
      - series: 'headcount_store_disk_bytes{instance="large"}'
        values: '5e10x60'
      - series: 'headcount_store_disk_free_bytes{instance="roomy"}'
        values: '6e10x60'
      - series: 'headcount_store_disk_bytes{instance="roomy"}'
        values: '5e10x60'
    alert_rule_test:
      - eval_time: 14m
        alertname: HeadcountDiskLow
      - eval_time: 16m
        alertname: HeadcountDiskLow
        exp_alerts:
          - exp_labels:
              severity: warning
              instance: small
            exp_annotations:
              summary: "The disk of small is running out of space"
              description: "Less than 1 GiB is free, or less than the store's size, which a compaction or a purge may need. Free some space, or grow the disk."
          - exp_labels:
              severity: warning
              instance: large
            exp_annotations:
              summary: "The disk of large is running out of space"
              description: "Less than 1 GiB is free, or less than the store's size, which a compaction or a purge may need. Free some space, or grow the disk."
  - interval: 1m
    input_series:
      - series: 'headcount_readings_conflicting_total{instance="a"}'
        values: '0x25 3x100'
      - series: 'headcount_readings_outranked_total{instance="a"}'
        values: '0x110 1x15'
    alert_rule_test:
      - eval_time: 120m
        alertname: HeadcountReadingsConflicting
        exp_alerts:
          - exp_labels:
              severity: warning
              instance: a
            exp_annotations:
              summary: "a received readings that do not count as they were meant"
              description: "An id was repeated with other content, or a correction has lost. headcount status names the tenants. Give each reading its own id, and each correction a greater revision."
      - eval_time: 20m
        alertname: HeadcountReadingsConflicting
      - eval_time: 100m
        alertname: HeadcountReadingsConflicting
      - eval_time: 30m
        alertname: HeadcountReadingsConflicting
        exp_alerts:
          - exp_labels:
              severity: warning
              instance: a
            exp_annotations:
              summary: "a received readings that do not count as they were meant"
              description: "An id was repeated with other content, or a correction has lost. headcount status names the tenants. Give each reading its own id, and each correction a greater revision."
  - interval: 1m
    input_series:
      - series: 'headcount_api_key_expiry_timestamp_seconds{instance="a"}'
        values: '1211400+0x60'
    alert_rule_test:
      - eval_time: 29m
        alertname: HeadcountKeyExpiring
      - eval_time: 31m
        alertname: HeadcountKeyExpiring
        exp_alerts:
          - exp_labels:
              severity: warning
              instance: a
            exp_annotations:
              summary: "An API key of a expires within two weeks"
              description: "headcount key list shows which. Give its clients a new key, then revoke the old key."
  - interval: 1m
    input_series:
      - series: 'headcount_spends_unavailable{instance="a"}'
        values: '0x9 1x9 0x10'
      - series: 'headcount_spends_unavailable{instance="brief"}'
        values: '0x10 1 1 0x17'
    alert_rule_test:
      - eval_time: 9m
        alertname: HeadcountSpendsUnavailable
      - eval_time: 20m
        alertname: HeadcountSpendsUnavailable
      - eval_time: 12m
        alertname: HeadcountSpendsUnavailable
        exp_alerts:
          - exp_labels:
              severity: critical
              instance: a
            exp_annotations:
              summary: "Spends at a cannot be decided"
              description: "headcount status has the cause: an orphaned lock, a limit or an alarm of RabbitMQ, or a wrong advertise-url."
  - interval: 1m
    input_series:
      - series: 'headcount_spends_total{instance="a", outcome="failed"}'
        values: '0+6x20 120x20'
      - series: 'headcount_spends_total{instance="a", outcome="admitted"}'
        values: '0+4x41'
      - series: 'headcount_spends_total{instance="a", outcome="expired"}'
        values: '0+10x41'
      - series: 'headcount_spends_total{instance="refusing", outcome="failed"}'
        values: '0+40x41'
      - series: 'headcount_spends_total{instance="refusing", outcome="refused"}'
        values: '0+60x41'
      - series: 'headcount_spends_total{instance="idle", outcome="failed"}'
        values: '0x41'
      - series: 'headcount_spends_total{instance="once", outcome="failed"}'
        values: '0x10 1x30'
    alert_rule_test:
      - eval_time: 30m
        alertname: HeadcountSpendsFailing
      - eval_time: 14m
        alertname: HeadcountSpendsFailing
        exp_alerts:
          - exp_labels:
              severity: critical
              instance: a
            exp_annotations:
              summary: "Most spends at a fail"
              description: "The response to a failed spend has the cause. Check headcount status too."
  # Three minutes in which 30 % of the spends are slow, or lose their callers. A failover is shorter.
  - interval: 30s
    input_series:
      - series: 'headcount_spend_duration_seconds_bucket{instance="slow", le="+Inf"}'
        values: '0+100x40'
      - series: 'headcount_spend_duration_seconds_bucket{instance="slow", le="1"}'
        values: '0+100x20 2070+70x5 2520+100x13'
      - series: 'headcount_spend_duration_seconds_bucket{instance="first-scans", le="+Inf"}'
        values: '0+2x40'
      - series: 'headcount_spend_duration_seconds_bucket{instance="first-scans", le="1.0"}'
        values: '0x40'
      - series: 'headcount_spends_total{instance="left", outcome="admitted"}'
        values: '0+100x40'
      - series: 'headcount_spends_abandoned_total{instance="left"}'
        values: '0x20 30+30x5 180x13'
      - series: 'headcount_spends_total{instance="busy", outcome="admitted"}'
        values: '0+1000x40'
      - series: 'headcount_spends_abandoned_total{instance="busy"}'
        values: '0+30x40'
      - series: 'headcount_spends_total{instance="failover", outcome="admitted"}'
        values: '0+100x40'
      - series: 'headcount_spends_abandoned_total{instance="failover"}'
        values: '0x20 65 130x19'
    alert_rule_test:
      - eval_time: 12m
        alertname: HeadcountSpendsSlow
      - eval_time: 17m
        alertname: HeadcountSpendsSlow
      - eval_time: 14m
        alertname: HeadcountSpendsSlow
        exp_alerts:
          - exp_labels:
              severity: critical
              instance: slow
            exp_annotations:
              summary: "Spends at slow take over a second, or their callers give up"
              description: "headcount status names a backlog. Otherwise check the CPU and the disks, and whether limits scan. See Slow spends in the manual."
          - exp_labels:
              severity: critical
              instance: left
            exp_annotations:
              summary: "Spends at left take over a second, or their callers give up"
              description: "headcount status names a backlog. Otherwise check the CPU and the disks, and whether limits scan. See Slow spends in the manual."
  - interval: 1m
    input_series:
      - series: 'headcount_counter_epochs{instance="a", counter="c1"}'
        values: '449990+1x20'
    alert_rule_test:
      - eval_time: 5m
        alertname: HeadcountEpochsMany
      - eval_time: 15m
        alertname: HeadcountEpochsMany
        exp_alerts:
          - exp_labels:
              severity: warning
              instance: a
              counter: c1
            exp_annotations:
              summary: "The coordinators of c1 have started over 450,000 times"
              description: "Near 900,000 starts, a cluster's nodes can no longer compare their positions. Find out why coordinators restart."
