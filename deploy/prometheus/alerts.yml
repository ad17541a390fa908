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
        annotations: {summary: More than one call in a hundred fails through no fault of its caller.}
      - alert: MeridianCallsSlow
        expr: |
          histogram_quantile(0.99, sum by (operation, le) (
            rate(meridian_api_call_seconds_bucket{operation=~"Encrypt|Decrypt|GenerateDataKey"}[5m]))) > 0.25
        for: 10m
        labels: {severity: ticket}
        annotations: {summary: One cryptographic call in a hundred takes longer than 250 ms.}
      - alert: MeridianCallsThrottled
        expr: sum by (operation) (rate(meridian_api_calls_total{error="ThrottlingException"}[5m])) > 1
        for: 10m
        labels: {severity: ticket}
        annotations: {summary: Calls are refused because their account makes too many.}

  - name: meridian-nodes
    rules:
      - alert: MeridianNodeNotReady
        expr: |
          meridian_node_ready == 0
            or (max without (alertname, alertstate, severity) (ALERTS{alertname="MeridianNodeNotReady"}) and on (job, instance) up == 0)
        for: 2m
        labels: {severity: page}
        annotations: {summary: A node takes no calls.}
      - alert: MeridianNodeNotAdmitted
        expr: |
          meridian_node_admitted == 0
            or (max without (alertname, alertstate, severity) (ALERTS{alertname="MeridianNodeNotAdmitted"}) and on (job, instance) up == 0)
        for: 5m
        labels: {severity: page}
        annotations: {summary: "A node takes no part in its Region: its disk went back to an earlier state."}
      - alert: MeridianDiskNearlyFull
        expr: |
          meridian_disk_free_bytes < 2 * meridian_disk_reserve_bytes
            or (max without (alertname, alertstate, severity) (ALERTS{alertname="MeridianDiskNearlyFull"}) and on (job, instance) up == 0)
        for: 5m
        labels: {severity: page}
        annotations: {summary: Soon a node refuses calls because the rest of its disk is for the log.}
      - alert: MeridianCertificateEnds
        expr: |
          meridian_certificate_end_seconds - time() < 60 * 86400
            or (max without (alertname, alertstate, severity) (ALERTS{alertname="MeridianCertificateEnds"}) and on (job, instance) up == 0)
        labels: {severity: ticket}
        annotations: {summary: A certificate of a node ends within 60 days.}
      - alert: MeridianTokenFails
        expr: |
          meridian_root_key_tokens_failing > 0
            or (max without (alertname, alertstate, severity) (ALERTS{alertname="MeridianTokenFails"}) and on (job, instance) up == 0)
        for: 5m
        labels: {severity: page}
        annotations: {summary: A token does not open the root key. With the last one the Region would not start again.}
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
        annotations: {summary: What a node records could be changed unnoticed since no other Region remembers it.}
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
        annotations: {summary: The backup location has files whose header cannot be read.}
      - alert: MeridianBackupOverdue
        expr: |
          meridian_backup_overdue == 1
            or (max without (alertname, alertstate, severity) (ALERTS{alertname="MeridianBackupOverdue"}) and on (job, instance) up == 0)
        for: 10m
        labels: {severity: page}
        annotations: {summary: What was changed in the last minutes is in no backup.}

  - name: meridian-regions
    rules:
      - alert: MeridianRegionExcluded
        expr: |
          meridian_region_excluded == 1
            or (max without (alertname, alertstate, severity) (ALERTS{alertname="MeridianRegionExcluded"}) and on (job, instance) up == 0)
        labels: {severity: page}
        annotations: {summary: A Region was removed or went back to an earlier state. It does not serve.}
      - alert: MeridianRegionBehind
        expr: |
          meridian_region_peer_canary_age_seconds > 60
            or (max without (alertname, alertstate, severity) (ALERTS{alertname="MeridianRegionBehind"}) and on (job, instance) up == 0)
        for: 1m
        labels: {severity: page}
        annotations: {summary: A Region is down or cut off from this one.}
      - alert: MeridianRotationWaits
        expr: |
          meridian_region_rotation_wait_seconds > 3600
            or (max without (alertname, alertstate, severity) (ALERTS{alertname="MeridianRotationWaits"}) and on (job, instance) up == 0)
        labels: {severity: ticket}
        annotations: {summary: A key does not rotate because a Region does not answer.}
      - alert: MeridianMessagesRefused
        expr: increase(meridian_region_peer_messages_refused_total{reason!="generation"}[10m]) > 0
        labels: {severity: ticket}
        annotations: {summary: "Somebody speaks in a Region's name who may not: an old disk, a wrong key, or a thief."}
      - alert: MeridianProtocolAlarm
        expr: increase(meridian_region_alarms_total[10m]) > 0
        labels: {severity: ticket}
        annotations: {summary: "The log event \"alarm of the Region protocol\" has the sentence."}
      - alert: MeridianClocksDisagree
        expr: |
          meridian_region_time_held_back_seconds > 3600
            or (max without (alertname, alertstate, severity) (ALERTS{alertname="MeridianClocksDisagree"}) and on (job, instance) up == 0)
        for: 5m
        labels: {severity: page}
        annotations: {summary: The clocks jumped. No key is deleted or rotated until somebody confirms the time.}
      - alert: MeridianDirectoryUndecided
        expr: |
          meridian_region_directory_proposed == 1
            or (max without (alertname, alertstate, severity) (ALERTS{alertname="MeridianDirectoryUndecided"}) and on (job, instance) up == 0)
        for: 10m
        labels: {severity: ticket}
        annotations: {summary: A change of the Regions was begun and has no majority.}
      - alert: MeridianAccessKeysAge
        expr: |
          meridian_access_key_days_left < 60
            or (max without (alertname, alertstate, severity) (ALERTS{alertname="MeridianAccessKeysAge"}) and on (job, instance) up == 0)
        for: 1h
        labels: {severity: ticket}
        annotations: {summary: The identity home does not renew access keys. When they end nobody can sign.}
      - alert: MeridianRootKeysOpen
        expr: |
          meridian_root_keys > 1
            or (max without (alertname, alertstate, severity) (ALERTS{alertname="MeridianRootKeysOpen"}) and on (job, instance) up == 0)
        for: 1d
        labels: {severity: ticket}
        annotations: {summary: A root key that was replaced still opens the Region.}
