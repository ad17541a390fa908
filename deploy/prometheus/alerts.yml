# What to be woken for, and what to look at by day. Tested by tests/e2e/test_alerts.py.
#   rule_files: [alerts.yml]
# What to do about each stands in docs/operate/monitoring.md.
#
# The series of a node vanish when it dies, which would resolve its alerts. So each rule about one
# node ends with `or (... ALERTS ... up == 0)`: a pending or firing alert stays while its node is down.
groups:
  - name: meridian-absence
    rules:
      # A target is a node if its job says so, or if it has ever been seen as one.
      - alert: MeridianNodeDown
        expr: |
          up == 0 and on (job, instance) (
            up{job=~"(?i).*meridian.*"} or last_over_time(meridian_node_ready[1d]) or ALERTS{alertname="MeridianNodeDown"})
        for: 2m
        labels: {severity: page}
        annotations: {summary: A node does not respond to Prometheus.}
      # Also when service discovery has dropped the targets. Silence it for a day after removing a Region.
      - alert: MeridianRegionDown
        expr: |
          count by (kms_deployment, kms_region) (last_over_time(meridian_node_info[1d]))
            unless count by (kms_deployment, kms_region) (meridian_node_info)
        for: 2m
        labels: {severity: page}
        annotations: {summary: No node of a Region reports metrics.}
      - alert: MeridianNoNodes
        expr: absent(meridian_node_ready)
        for: 2m
        labels: {severity: page}
        annotations: {summary: No node reports metrics. All are down or none is scraped.}
      # By Region, so that neither a new leader nor a dead node starts the wait again.
      - alert: MeridianNoBackup
        expr: |
          count by (kms_deployment, kms_region) (last_over_time(meridian_node_info{kms_role="data"}[1d]))
            unless count by (kms_deployment, kms_region) (meridian_node_info and on (job, instance) meridian_backup_age_seconds)
        for: 15m
        labels: {severity: page}
        annotations: {summary: A Region makes no backups. None is configured or none succeeds.}

  - name: meridian-calls
    rules:
      - alert: MeridianCallsFail
        expr: |
          sum(rate(meridian_api_calls_total{error=~"KMSInternalException|ServiceUnavailableException|DependencyTimeoutException|ServiceFailure"}[5m]))
            / sum(rate(meridian_api_calls_total[5m])) > 0.01
        for: 2m
        labels: {severity: page}
        annotations: {summary: More than 1% of requests fail with server errors.}
      - alert: MeridianCallsSlow
        expr: |
          histogram_quantile(0.99, sum by (operation, le) (
            rate(meridian_api_call_seconds_bucket{operation=~"Encrypt|Decrypt|GenerateDataKey"}[5m]))) > 0.25
        for: 10m
        labels: {severity: ticket}
        annotations: {summary: The p99 latency of cryptographic requests exceeds 250 ms.}
      - alert: MeridianCallsThrottled
        expr: sum by (operation) (rate(meridian_api_calls_total{error="ThrottlingException"}[5m])) > 1
        for: 10m
        labels: {severity: ticket}
        annotations: {summary: Requests are throttled because an account exceeds its rate limit.}

  - name: meridian-nodes
    rules:
      - alert: MeridianNodeNotReady
        expr: |
          meridian_node_ready == 0
            or (max without (alertname, alertstate, severity) (ALERTS{alertname="MeridianNodeNotReady"}) and on (job, instance) up == 0)
        for: 2m
        labels: {severity: page}
        annotations: {summary: A node is not ready for requests.}
      - alert: MeridianNodeNotAdmitted
        expr: |
          meridian_node_admitted == 0
            or (max without (alertname, alertstate, severity) (ALERTS{alertname="MeridianNodeNotAdmitted"}) and on (job, instance) up == 0)
        for: 5m
        labels: {severity: page}
        annotations: {summary: "A node is not admitted to its Region, for example after a disk rollback. Check its log."}
      - alert: MeridianDiskNearlyFull
        expr: |
          meridian_disk_free_bytes < 2 * meridian_disk_reserve_bytes
            or (max without (alertname, alertstate, severity) (ALERTS{alertname="MeridianDiskNearlyFull"}) and on (job, instance) up == 0)
        for: 5m
        labels: {severity: page}
        annotations: {summary: A node is low on disk space and will soon reject requests.}
      - alert: MeridianCertificateEnds
        expr: |
          meridian_certificate_end_seconds - time() < 60 * 86400
            or (max without (alertname, alertstate, severity) (ALERTS{alertname="MeridianCertificateEnds"}) and on (job, instance) up == 0)
        labels: {severity: ticket}
        annotations: {summary: A certificate of a node expires within 60 days.}
      - alert: MeridianTokenFails
        expr: |
          meridian_root_key_tokens_failing > 0
            or (max without (alertname, alertstate, severity) (ALERTS{alertname="MeridianTokenFails"}) and on (job, instance) up == 0)
        for: 5m
        labels: {severity: page}
        annotations: {summary: A PKCS#11 token cannot unlock the root key. The Region cannot restart if all tokens fail.}
      - alert: MeridianAuditFileDamaged
        expr: |
          meridian_audit_files_damaged > 0
            or (max without (alertname, alertstate, severity) (ALERTS{alertname="MeridianAuditFileDamaged"}) and on (job, instance) up == 0)
        for: 5m
        labels: {severity: ticket}
        annotations: {summary: An audit file is damaged. Replace it while another node has its records.}
      - alert: MeridianAuditNotRemembered
        expr: |
          meridian_audit_lag_seconds > 3600
            or (max without (alertname, alertstate, severity) (ALERTS{alertname="MeridianAuditNotRemembered"}) and on (job, instance) up == 0)
        for: 5m
        labels: {severity: ticket}
        annotations: {summary: No other Region has countersigned a node's recent audit records. Tampering could go undetected.}
      - alert: MeridianSecondHistory
        expr: |
          meridian_node_foreign_nodes > 0
            or (max without (alertname, alertstate, severity) (ALERTS{alertname="MeridianSecondHistory"}) and on (job, instance) up == 0)
        for: 1m
        labels: {severity: page}
        annotations: {summary: Nodes with another history claim to be this Region.}
      - alert: MeridianStatesDiffer
        expr: |
          meridian_node_differing_members > 0
            or (max without (alertname, alertstate, severity) (ALERTS{alertname="MeridianStatesDiffer"}) and on (job, instance) up == 0)
        for: 1m
        labels: {severity: page}
        annotations: {summary: Nodes of one Region have different states. Keep their data directories.}
      - alert: MeridianKeyLeaseExpired
        expr: |
          meridian_keys_lease_expired > 0
            or (max without (alertname, alertstate, severity) (ALERTS{alertname="MeridianKeyLeaseExpired"}) and on (job, instance) up == 0)
        for: 1m
        labels: {severity: page}
        annotations: {summary: Keys with a bound are refused because no majority of Regions is reachable.}
      - alert: MeridianBackupForeignFiles
        expr: |
          meridian_backup_foreign_files > 0
            or (max without (alertname, alertstate, severity) (ALERTS{alertname="MeridianBackupForeignFiles"}) and on (job, instance) up == 0)
        for: 5m
        labels: {severity: ticket}
        annotations: {summary: The backup location has files of another history under this Region's name.}
      - alert: MeridianBackupUnreadableFiles
        expr: |
          meridian_backup_unreadable_files > 0
            or (max without (alertname, alertstate, severity) (ALERTS{alertname="MeridianBackupUnreadableFiles"}) and on (job, instance) up == 0)
        for: 15m
        labels: {severity: ticket}
        annotations: {summary: The backup location has damaged or unreadable files.}
      - alert: MeridianBackupOverdue
        expr: |
          meridian_backup_overdue == 1
            or (max without (alertname, alertstate, severity) (ALERTS{alertname="MeridianBackupOverdue"}) and on (job, instance) up == 0)
        for: 10m
        labels: {severity: page}
        annotations: {summary: Recent changes are not backed up or a full backup is overdue.}

  - name: meridian-regions
    rules:
      - alert: MeridianRegionExcluded
        expr: |
          meridian_region_excluded == 1
            or (max without (alertname, alertstate, severity) (ALERTS{alertname="MeridianRegionExcluded"}) and on (job, instance) up == 0)
        labels: {severity: page}
        annotations: {summary: A Region was removed or rolled back. It does not serve requests.}
      - alert: MeridianIamCannotFailOver
        expr: |
          meridian_failover_risks{kind="iam_cannot_move"} > ignoring (kind) meridian_failover_risks{kind="no_majority"}
            or (max without (alertname, alertstate, severity) (ALERTS{alertname="MeridianIamCannotFailOver"}) and on (job, instance) up == 0)
        for: 15m
        labels: {severity: ticket}
        annotations: {summary: No other Region can become the identity home. See meridian status --if-lost.}
      - alert: MeridianRegionBehind
        expr: |
          meridian_region_peer_canary_age_seconds > 60
            or (max without (alertname, alertstate, severity) (ALERTS{alertname="MeridianRegionBehind"}) and on (job, instance) up == 0)
        for: 1m
        labels: {severity: page}
        annotations: {summary: A Region is down or unreachable from this one.}
      - alert: MeridianRotationWaits
        expr: |
          meridian_region_rotation_wait_seconds > 3600
            or (max without (alertname, alertstate, severity) (ALERTS{alertname="MeridianRotationWaits"}) and on (job, instance) up == 0)
        labels: {severity: ticket}
        annotations: {summary: A key rotation is blocked by a Region that does not respond.}
      - alert: MeridianMessagesRefused
        expr: increase(meridian_region_peer_messages_refused_total{reason!="generation"}[10m]) > 0
        labels: {severity: ticket}
        annotations: {summary: "Messages that claim to be from a Region are rejected. Possible causes: an old disk, a wrong key, or an attacker."}
      - alert: MeridianProtocolAlarm
        expr: increase(meridian_region_alarms_total[10m]) > 0 or meridian_region_alarms_unacknowledged > 0
        labels: {severity: ticket}
        annotations: {summary: "Cross-Region replication raised an alarm. Search the log for \"alarm of the Region protocol\"."}
      - alert: MeridianClocksDisagree
        expr: |
          meridian_region_time_held_back_seconds > 3600
            or (max without (alertname, alertstate, severity) (ALERTS{alertname="MeridianClocksDisagree"}) and on (job, instance) up == 0)
        for: 5m
        labels: {severity: page}
        annotations: {summary: The clocks jumped. Key deletion and rotation ignore the jump until it is confirmed.}
      - alert: MeridianDirectoryUndecided
        expr: |
          meridian_region_directory_proposed == 1
            or (max without (alertname, alertstate, severity) (ALERTS{alertname="MeridianDirectoryUndecided"}) and on (job, instance) up == 0)
        for: 10m
        labels: {severity: ticket}
        annotations: {summary: A change to the set of Regions is waiting for a majority.}
      - alert: MeridianAccessKeysAge
        expr: |
          meridian_access_key_days_left < 60
            or (max without (alertname, alertstate, severity) (ALERTS{alertname="MeridianAccessKeysAge"}) and on (job, instance) up == 0)
        for: 1h
        labels: {severity: ticket}
        annotations: {summary: The identity home is not renewing access keys. Authentication will fail when they expire.}
      - alert: MeridianRootKeysOpen
        expr: |
          meridian_root_keys > 1
            or (max without (alertname, alertstate, severity) (ALERTS{alertname="MeridianRootKeysOpen"}) and on (job, instance) up == 0)
        for: 1d
        labels: {severity: ticket}
        annotations: {summary: A replaced root key has not been retired.}
      - alert: MeridianAlarm
        expr: |
          meridian_node_alarms > 0
            or (max without (alertname, alertstate, severity) (ALERTS{alertname="MeridianAlarm"}) and on (job, instance) up == 0)
        for: 15m
        labels: {severity: ticket}
        annotations: {summary: The node has an alarm. Run meridian status.}
      - alert: MeridianMemberNotPinned
        expr: |
          meridian_node_members_unpinned > 0
            or (max without (alertname, alertstate, severity) (ALERTS{alertname="MeridianMemberNotPinned"}) and on (job, instance) up == 0)
        for: 15m
        labels: {severity: ticket}
        annotations: {summary: A member's key is not pinned. Start or upgrade that node.}
      - alert: MeridianRewrapStuck
        expr: |
          (meridian_domain_key_materials_waiting > 0 and delta(meridian_domain_key_materials_waiting[30m]) >= 0)
            or (max without (alertname, alertstate, severity) (ALERTS{alertname="MeridianRewrapStuck"}) and on (job, instance) up == 0)
        for: 30m
        labels: {severity: ticket}
        annotations: {summary: Some key material cannot be rewrapped. Read the leader's log.}
