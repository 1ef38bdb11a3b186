# For `promtool test rules`. Each case has series that must fire, and similar ones that must not.
rule_files: [../../../deploy/prometheus-alerts.yaml]
evaluation_interval: 1m
tests:
  - name: two members that report a failed job raise one alert, which ends with a success
    interval: 1m
    input_series:
      - { series: 'tenure_job_failing{job="shop",instance="a",schedule="invoices"}', values: 0 1 1 1 0 }
      - { series: 'tenure_job_failing{job="shop",instance="b",schedule="invoices"}', values: 0 1 1 1 0 }
      - { series: 'tenure_job_failing{job="shop",instance="a",schedule="carts"}', values: 0 1 0 0 0 }
    alert_rule_test:
      - eval_time: 2m
        alertname: TenureJobFailed
        exp_alerts:
          - exp_labels: { job: shop, schedule: invoices, severity: warning }
            exp_annotations:
              summary: The last run of the job invoices has failed.
              description: The admin page and `tenure schedules` show the error, and can run the job again.
      - { eval_time: 4m, alertname: TenureJobFailed }

  - name: a job that no process starts is late, and one that keeps running is stuck
    interval: 1m
    input_series:
      - { series: 'tenure_job_next_run_timestamp_seconds{job="shop",schedule="orphan"}', values: 60x70 }
      - { series: 'tenure_job_running{job="shop",schedule="orphan"}', values: 0x70 }
      - { series: 'tenure_job_next_run_timestamp_seconds{job="shop",schedule="slow"}', values: 60x70 }
      - { series: 'tenure_job_running{job="shop",schedule="slow"}', values: 1x70 }
      - { series: 'tenure_job_next_run_timestamp_seconds{job="shop",schedule="punctual"}', values: 60+60x70 }
      - { series: 'tenure_job_running{job="shop",schedule="punctual"}', values: 0x70 }
    promql_expr_test:
      - { expr: ALERTS, eval_time: 5m }
      - expr: &firing count by (alertname, schedule, instance, kind, peer) (ALERTS{alertstate="firing"})
        eval_time: 10m
        exp_samples:
          - { labels: '{alertname="TenureJobLate",schedule="orphan"}', value: 1 }
      - expr: *firing
        eval_time: 65m
        exp_samples:
          - { labels: '{alertname="TenureJobLate",schedule="orphan"}', value: 1 }
          - { labels: '{alertname="TenureJobStuck",schedule="slow"}', value: 1 }

  - name: settings, problems and locks
    interval: 1m
    input_series:
      - { series: 'tenure_problems{job="shop",instance="a",kind="setting_invalid"}', values: 1x4 0x10 }
      - { series: 'tenure_problems{job="shop",instance="b",kind="setting_invalid"}', values: 1x4 0x10 }
      - { series: 'tenure_problems{job="shop",instance="a",kind="lock_lost"}', values: 0 1 0x12 }
      - { series: 'tenure_problems{job="shop",instance="a",kind="job_overdue"}', values: 0x14 }
      - { series: 'tenure_settings_stale{job="shop",instance="a",prefix="shop/"}', values: 1x4 0x10 }
      - { series: 'tenure_settings_stale{job="shop",instance="b",prefix="shop/"}', values: 0 0 0 1 1 0x10 }
      - { series: 'tenure_lock_oldest_seconds{job="shop",instance="a"}', values: 3500+60x4 0x10 }
    promql_expr_test:
      - expr: *firing
        eval_time: 4m
        exp_samples:
          - { labels: '{alertname="TenureSettingInvalid"}', value: 1 }
          - { labels: '{alertname="TenureProcessProblem",kind="lock_lost"}', value: 1 }
          - { labels: '{alertname="TenureSettingsStale",instance="a"}', value: 1 }
          - { labels: '{alertname="TenureLockHeldLong"}', value: 1 }
      - { expr: ALERTS, eval_time: 10m }

  - name: an outage fires, and a rolling restart does not
    interval: 1m
    input_series:
      - { series: 'tenure_up{job="shop",instance="failed"}', values: 0x10 }
      - { series: 'tenure_has_leader{job="shop",instance="member"}', values: 0x10 }
      - { series: 'tenure_reachable{job="shop",instance="member"}', values: 0x10 }
      - { series: 'tenure_reachable{job="shop",instance="client"}', values: 0x10 }
      - { series: 'tenure_peer_connected{job="shop",instance="a",peer="3"}', values: 0x10 }
      - { series: 'tenure_peer_connected{job="shop",instance="b",peer="3"}', values: 0x10 }
      - { series: 'tenure_elections_won_total{job="shop",instance="a"}', values: 0+1x10 }
      - { series: 'tenure_hung_index{job="shop",instance="a"}', values: 7x10 }
      - { series: 'tenure_hung_index{job="shop",instance="b"}', values: 0x10 }
      - { series: 'tenure_up{job="deployed",instance="a"}', values: 1x7 0 }
      - { series: 'tenure_has_leader{job="deployed",instance="b"}', values: 1x7 0 }
      - { series: 'tenure_peer_connected{job="deployed",instance="b",peer="1"}', values: 1x4 0x4 }
      - { series: 'tenure_elections_won_total{job="deployed",instance="b"}', values: 0x5 1 2 3 }
    promql_expr_test:
      - expr: *firing
        eval_time: 8m
        exp_samples:
          - { labels: '{alertname="TenureDown",instance="failed"}', value: 1 }
          - { labels: '{alertname="TenureUnavailable",instance="member"}', value: 1 }
          - { labels: '{alertname="TenureUnavailable",instance="client"}', value: 1 }
          - { labels: '{alertname="TenureMemberUnreachable",peer="3"}', value: 1 }
          - { labels: '{alertname="TenureFrequentElections"}', value: 1 }
          - { labels: '{alertname="TenureStateMachineHangs",instance="a"}', value: 1 }

  - name: memory, disks and certificates
    interval: 1m
    input_series:
      - { series: 'tenure_store_used_bytes{job="shop",instance="a"}', values: 91x10 }
      - { series: 'tenure_store_limit_bytes{job="shop",instance="a"}', values: 100x10 }
      - { series: 'tenure_store_used_bytes{job="other",instance="b"}', values: 89x10 }
      - { series: 'tenure_store_limit_bytes{job="other",instance="b"}', values: 100x10 }
      - { series: 'tenure_store_evictable_bytes{job="shop",instance="a"}', values: 0x10 }
      - { series: 'tenure_store_evictable_bytes{job="other",instance="b"}', values: 0x10 }
      - { series: 'tenure_store_used_bytes{job="cache",instance="c"}', values: 99x10 }
      - { series: 'tenure_store_evictable_bytes{job="cache",instance="c"}', values: 80x10 }
      - { series: 'tenure_store_limit_bytes{job="cache",instance="c"}', values: 100x10 }
      - { series: 'tenure_disk_free_bytes{job="shop",instance="a"}', values: 9x10 }
      - { series: 'tenure_disk_size_bytes{job="shop",instance="a"}', values: 100x10 }
      - { series: 'tenure_disk_free_bytes{job="shop",instance="b"}', values: 11x10 }
      - { series: 'tenure_disk_size_bytes{job="shop",instance="b"}', values: 100x10 }
      - { series: 'tenure_certificate_expiry_timestamp_seconds{job="shop",instance="a"}', values: 1200000x10 }
      - { series: 'tenure_certificate_expiry_timestamp_seconds{job="shop",instance="b"}', values: 1300000x10 }
    promql_expr_test:
      - expr: *firing
        eval_time: 8m
        exp_samples:
          - { labels: '{alertname="TenureStoreNearlyFull"}', value: 1 }
          - { labels: '{alertname="TenureDiskNearlyFull",instance="a"}', value: 1 }
          - { labels: '{alertname="TenureCertificateExpires",instance="a"}', value: 1 }
