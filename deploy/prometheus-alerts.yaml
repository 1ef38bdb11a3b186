# Alert rules for tenure. List this file under `rule_files` in prometheus.yml.
#
# The rules expect one Prometheus job per store. Its targets are the members' admin addresses, or the processes of a
# service that has registered `tenure.prometheus.Collector`. Store-wide conditions raise one alert per job.
groups:
  - name: tenure-service
    rules:
      - alert: TenureJobFailed
        expr: max by (job, schedule) (tenure_job_failing) == 1
        for: 1m
        labels: { severity: warning }
        annotations:
          summary: The last run of the job {{ $labels.schedule }} has failed.
          description: The admin page and `tenure schedules` show the error, and can run the job again.
      - alert: TenureJobLate
        expr: |
          time() - max by (job, schedule) (tenure_job_next_run_timestamp_seconds) > 300
          unless max by (job, schedule) (tenure_job_running) == 1
        for: 1m
        labels: { severity: warning }
        annotations:
          summary: No process has started the job {{ $labels.schedule }}.
          description: Start a process that takes part in it. If it is retired, delete its key below `tenure:schedule:`.
      - alert: TenureJobStuck
        expr: |
          time() - max by (job, schedule) (tenure_job_next_run_timestamp_seconds) > 3600
          and max by (job, schedule) (tenure_job_running) == 1
        for: 1m
        labels: { severity: warning }
        annotations:
          summary: The job {{ $labels.schedule }} still runs, an hour after its next run was due.
          description: The admin page shows its process. A `time_limit` lets the next run begin.
      - alert: TenureSettingInvalid
        expr: max by (job) (tenure_problems{kind="setting_invalid"}) > 0
        for: 1m
        labels: { severity: warning }
        annotations:
          summary: The service rejects the stored value of a setting.
          description: Running processes keep an earlier value, and new ones cannot read the field. The admin page names it, and can edit it.
      - alert: TenureSettingsStale
        expr: tenure_settings_stale == 1
        for: 2m
        labels: { severity: warning }
        annotations:
          summary: The settings below {{ $labels.prefix }} no longer follow the store on {{ $labels.instance }}.
          description: They keep their last values. The log of that process says why.
      - alert: TenureProcessProblem
        # An event, such as a lost lock, is reported for only a minute.
        expr: max by (job, kind) (max_over_time(tenure_problems{kind!="setting_invalid"}[5m])) > 0
        labels: { severity: warning }
        annotations:
          summary: A process has reported the problem {{ $labels.kind }}.
          description: Its log has the cause. While the problem lasts, so do `tenure status` and the admin page.
      - alert: TenureLockHeldLong
        expr: max by (job) (tenure_lock_oldest_seconds) > 3600
        for: 1m
        labels: { severity: info }
        annotations:
          summary: A lock has been held for more than an hour.
          description: The admin page and `tenure locks` show its host and process.

  - name: tenure-store
    rules:
      - alert: TenureDown
        expr: tenure_up == 0
        for: 1m
        labels: { severity: critical }
        annotations:
          summary: The member or store on {{ $labels.instance }} has stopped.
          description: The last lines of its log say why.
      - alert: TenureUnavailable
        expr: tenure_has_leader == 0 or tenure_reachable == 0
        for: 1m
        labels: { severity: critical }
        annotations:
          summary: The store does not answer on {{ $labels.instance }}.
          description: Reads and writes wait or fail there. The admin page names the cause.
      - alert: TenureStateMachineHangs
        expr: tenure_hung_index > 0
        for: 1m
        labels: { severity: critical }
        annotations:
          summary: The state machine of the member on {{ $labels.instance }} hangs in a command.
          description: Restart that member. If commands take so long, raise apply_limit_s.
      - alert: TenureMemberUnreachable
        expr: min by (job, peer) (tenure_peer_connected) == 0
        for: 5m
        labels: { severity: warning }
        annotations:
          summary: Member {{ $labels.peer }} cannot be reached.
          description: The group survives fewer failures without it. `tenure status` names the cause.
      - alert: TenureFrequentElections
        expr: sum by (job) (increase(tenure_elections_won_total[15m])) > 5
        labels: { severity: warning }
        annotations:
          summary: The leader has changed more than five times in a quarter of an hour.
          description: The admin page has the cause of each lapse of the lease.
      - alert: TenureStoreNearlyFull
        expr: max by (job) ((tenure_store_used_bytes - tenure_store_evictable_bytes) / tenure_store_limit_bytes) > 0.9
        for: 5m
        labels: { severity: warning }
        annotations:
          summary: The store has used nine tenths of its memory.
          description: A full store refuses writes. Delete keys, or raise max_memory_bytes.
      - alert: TenureDiskNearlyFull
        expr: tenure_disk_free_bytes / tenure_disk_size_bytes < 0.1
        for: 5m
        labels: { severity: warning }
        annotations:
          summary: The disk of the member on {{ $labels.instance }} is nine tenths full.
          description: A member stops when its disk is full. Free some space there.
      - alert: TenureCertificateExpires
        expr: tenure_certificate_expiry_timestamp_seconds - time() < 14 * 86400
        labels: { severity: warning }
        annotations:
          summary: The certificate {{ $labels.file }} on {{ $labels.instance }} expires within two weeks.
          description: Replace the file, or renew it with `tenure certificate`. Clients refuse a certificate that has expired.
