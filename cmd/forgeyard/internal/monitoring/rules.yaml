# Prometheus rules for Forgeyard. They expect one scrape job for each fleet.
# Each runbook is a command that works offline; `forgeyard cluster doctor` shows the finding itself.
groups:
  - name: forgeyard
    rules:
      - alert: ForgeyardQuorumLost
        expr: max by (job) (forgeyard_cluster_quorum_health{state="Lost"}) == 1 unless max by (job) (forgeyard_raft_state{state="leader"}) == 1
        for: 1m
        labels: {severity: critical}
        annotations:
          summary: "The fleet has no quorum: no job starts."
          runbook: forgeyard explain FY-CHECK-001
      - alert: ForgeyardNoLeader
        expr: forgeyard_raft_has_leader == 0
        for: 1m
        labels: {severity: warning}
        annotations:
          summary: "A daemon knows no leader."
          runbook: forgeyard explain FY-CHECK-002
      - alert: ForgeyardQuorumAtRisk
        expr: min by (job) (forgeyard_quorum_failure_tolerance) == 0 and max by (job) (forgeyard_quorum_voters_configured) > 1
        for: 5m
        labels: {severity: warning}
        annotations:
          summary: "Losing one more voter stops the fleet."
          runbook: forgeyard explain FY-CHECK-003
      - alert: ForgeyardLeaderChurn
        expr: max by (job) (increase(forgeyard_raft_leader_changes_total[15m])) > 4
        labels: {severity: warning}
        annotations:
          summary: "The leader changed more than four times in 15 minutes."
          runbook: forgeyard explain FY-CHECK-014
      - alert: ForgeyardFollowerLagging
        expr: max by (job, peer) (forgeyard_raft_replication_lag_entries) > 256
        for: 5m
        labels: {severity: warning}
        annotations:
          summary: "A member is more than 256 log entries behind."
          runbook: forgeyard explain FY-CHECK-004
      - alert: ForgeyardSnapshotFailing
        expr: increase(forgeyard_raft_snapshot_failures_total[30m]) > 0
        labels: {severity: warning}
        annotations:
          summary: "A daemon could not write a Raft snapshot."
          runbook: forgeyard explain FY-CHECK-029
      - alert: ForgeyardStaleNodeFenced
        expr: sum by (job, instance) (increase(forgeyard_fence_rejected_total[5m])) > 0
        for: 10m
        labels: {severity: warning}
        annotations:
          summary: "A daemon keeps trying to write under an epoch that is over."
          runbook: forgeyard explain FENCED
      - alert: ForgeyardRoleInactive
        expr: max by (job, role) (forgeyard_role_active) == 0 and max by (job, role) (forgeyard_role_epoch) > 0 unless on (job) forgeyard_maintenance_active{scope="FullMaintenance"} == 1
        for: 2m
        labels: {severity: critical}
        annotations:
          summary: "A role is active on no daemon."
          runbook: forgeyard explain FY-CHECK-005
      - alert: ForgeyardPostgresUnavailable
        expr: forgeyard_pg_up == 0
        for: 1m
        labels: {severity: critical}
        annotations:
          summary: "A daemon cannot write to PostgreSQL."
          runbook: forgeyard explain FY-CHECK-006
      - alert: ForgeyardDatabaseRefused
        expr: max by (job) (forgeyard_pg_refused) == 1
        for: 1m
        labels: {severity: critical}
        annotations:
          summary: "The database lacks acknowledged commits or is another system; an operator must decide."
          runbook: forgeyard explain FY-DB-030
      - alert: ForgeyardCertificateExpiring
        expr: forgeyard_cert_expiry_timestamp_seconds - time() < 14 * 86400
        for: 5m
        labels: {severity: warning}
        annotations:
          summary: "A daemon's certificate expires within 14 days."
          runbook: forgeyard explain FY-CHECK-026
      - alert: ForgeyardNodeNotConverged
        expr: forgeyard_deploy_ready == 0
        for: 5m
        labels: {severity: warning}
        annotations:
          summary: "A daemon does not run the live deployment."
          runbook: forgeyard explain FY-CHECK-032
      - alert: ForgeyardNoAgent
        expr: max by (job) (forgeyard_finding_active{code="FY-CHECK-011"}) == 1
        for: 2m
        labels: {severity: critical}
        annotations:
          summary: "Jobs wait and no agent is alive."
          runbook: forgeyard explain FY-CHECK-011
      - alert: ForgeyardJobCannotStart
        expr: max by (job) (forgeyard_finding_active{code="FY-CHECK-012"}) == 1
        for: 10m
        labels: {severity: warning}
        annotations:
          summary: "A job waits that no agent can take."
          runbook: forgeyard explain FY-CHECK-012
      - alert: ForgeyardSchedulerRefused
        expr: max by (job) (forgeyard_finding_active{code="FY-CHECK-013"}) == 1
        for: 1m
        labels: {severity: critical}
        annotations:
          summary: "Agents refuse the scheduler's orders."
          runbook: forgeyard explain FY-CHECK-013
      - alert: ForgeyardChannelDisagrees
        expr: max by (job) (forgeyard_finding_active{code="FY-CHECK-015"}) == 1
        for: 5m
        labels: {severity: critical}
        annotations:
          summary: "A publisher serves another release than its channel has."
          runbook: forgeyard explain FY-CHECK-015
      - alert: ForgeyardStoreOfAnotherSite
        expr: max by (job) (forgeyard_finding_active{code="FY-CHECK-016"}) == 1
        for: 1m
        labels: {severity: critical}
        annotations:
          summary: "The artifact store names another site."
          runbook: forgeyard explain FY-CHECK-016
      - alert: ForgeyardContentStoreUnusable
        expr: max by (job, instance) (forgeyard_finding_active{code="FY-CHECK-030"}) == 1
        for: 2m
        labels: {severity: critical}
        annotations:
          summary: "A daemon cannot use the artifact store."
          runbook: forgeyard explain FY-CHECK-030
      - alert: ForgeyardRepositoryUnreadable
        expr: max by (job) (forgeyard_source_problems{code="FY-SRC-020"}) > 0
        for: 10m
        labels: {severity: warning}
        annotations:
          summary: "A repository cannot be read, so its pushes are not built."
          runbook: forgeyard explain FY-SRC-020
      - alert: ForgeyardStatusesUndelivered
        expr: max by (job) (forgeyard_source_problems{code="FY-SRC-021"}) > 0
        for: 10m
        labels: {severity: warning}
        annotations:
          summary: "Commit statuses do not reach their forge."
          runbook: forgeyard explain FY-SRC-021
      - alert: ForgeyardBuildsCannotStart
        expr: max by (job) (forgeyard_source_problems{code="FY-SRC-024"}) > 0
        for: 10m
        labels: {severity: warning}
        annotations:
          summary: "Builds cannot start."
          runbook: forgeyard explain FY-SRC-024
      - alert: ForgeyardServiceDown
        expr: max by (job) (forgeyard_service_problems{code="FY-SVC-028"}) > 0
        for: 5m
        labels: {severity: critical}
        annotations:
          summary: "A live environment is down, or one of its processes has no host."
          runbook: forgeyard explain FY-SVC-028
      - alert: ForgeyardHostDiskLow
        expr: max by (job) (forgeyard_service_problems{code="FY-SVC-030"}) > 0
        for: 5m
        labels: {severity: warning}
        annotations:
          summary: "A disk of a host is nearly full."
          runbook: forgeyard explain FY-SVC-030
      - alert: ForgeyardHostDiskFull
        expr: max by (job) (forgeyard_service_problems{code="FY-SVC-031"}) > 0
        for: 5m
        labels: {severity: critical}
        annotations:
          summary: "A disk of a host is full."
          runbook: forgeyard explain FY-SVC-031
      - alert: ForgeyardServiceCrashing
        expr: max by (job) (forgeyard_service_problems{code="FY-SVC-020"}) > 0
        for: 5m
        labels: {severity: warning}
        annotations:
          summary: "A service crashes or is unhealthy."
          runbook: forgeyard explain FY-SVC-020
      - alert: ForgeyardHostNotSwitched
        expr: max by (job) (forgeyard_service_problems{code="FY-SVC-021"}) > 0
        for: 5m
        labels: {severity: warning}
        annotations:
          summary: "A host does not serve what is live."
          runbook: forgeyard explain FY-SVC-021
      - alert: ForgeyardCopyMissing
        expr: max by (job) (forgeyard_service_problems{code="FY-SVC-035"}) > 0
        for: 5m
        labels: {severity: warning}
        annotations:
          summary: "A host lacks a service that its processes use."
          runbook: forgeyard explain FY-SVC-035
      - alert: ForgeyardSiteStaysClosed
        expr: max by (job) (forgeyard_service_problems{code="FY-SVC-083"}) > 0
        for: 15m
        labels: {severity: critical}
        annotations:
          summary: "A site is closed for a move or an undo that has not finished."
          runbook: forgeyard explain FY-SVC-083
      - alert: ForgeyardHostsHold
        expr: max by (job) (forgeyard_service_problems{code="FY-SVC-022"}) > 0
        for: 5m
        labels: {severity: warning}
        annotations:
          summary: "Hosts run a revision that the database lacks."
          runbook: forgeyard explain FY-SVC-022
      - alert: ForgeyardHostAbsent
        expr: max by (job) (forgeyard_service_problems{code="FY-SVC-023"}) > 0
        for: 5m
        labels: {severity: warning}
        annotations:
          summary: "A host of a service is absent."
          runbook: forgeyard explain FY-SVC-023
      - alert: ForgeyardRolloutWaiting
        expr: max by (job) (forgeyard_service_problems{code="FY-SVC-024"}) > 0
        for: 5m
        labels: {severity: warning}
        annotations:
          summary: "A rollout cannot begin."
          runbook: forgeyard explain FY-SVC-024
      - alert: ForgeyardDomainFailing
        expr: max by (job) (forgeyard_service_problems{code="FY-DOMAIN-020"}) > 0
        for: 5m
        labels: {severity: warning}
        annotations:
          summary: "The visitors of a domain get an error."
          runbook: forgeyard explain FY-DOMAIN-020
      - alert: ForgeyardDomainCertificateExpiring
        expr: max by (job) (forgeyard_service_problems{code="FY-DOMAIN-021"}) > 0
        for: 5m
        labels: {severity: warning}
        annotations:
          summary: "A certificate expires soon, or cannot be renewed."
          runbook: forgeyard explain FY-DOMAIN-021
      - alert: ForgeyardWorkKeepsFailing
        expr: max by (job, instance) (forgeyard_actor_failing) > 0
        for: 5m
        labels: {severity: warning}
        annotations:
          summary: "A loop or a worker of a daemon keeps failing or makes no progress."
          runbook: forgeyard explain FY-CHECK-031
      - alert: ForgeyardNodeUnready
        expr: max by (job, instance) (forgeyard_finding_active{code="FY-CHECK-032"}) == 1
        for: 5m
        labels: {severity: warning}
        annotations:
          summary: "A daemon is not ready."
          runbook: forgeyard explain FY-CHECK-032
      - alert: ForgeyardRequestsFailing
        expr: max by (job) (forgeyard_service_problems{code="FY-SVC-032"}) > 0
        for: 5m
        labels: {severity: critical}
        annotations:
          summary: "Most requests of an environment fail or hang."
          runbook: forgeyard explain FY-SVC-032
      - alert: ForgeyardHomeLost
        expr: max by (job) (forgeyard_service_problems{code="FY-SVC-050"}) > 0
        for: 5m
        labels: {severity: critical}
        annotations:
          summary: "The host with an environment's data is lost or in doubt."
          runbook: forgeyard explain FY-SVC-050
      - alert: ForgeyardBackupFailing
        expr: max by (job) (forgeyard_service_problems{code="FY-SVC-052"}) > 0
        for: 5m
        labels: {severity: warning}
        annotations:
          summary: "An environment's backup has failed, is overdue or is in doubt."
          runbook: forgeyard explain FY-SVC-052
      - alert: ForgeyardDrillFailing
        expr: max by (job) (forgeyard_service_problems{code="FY-SVC-056"}) > 0
        for: 5m
        labels: {severity: warning}
        annotations:
          summary: "A drill could not restore a backup, or has been skipped for three weeks."
          runbook: forgeyard explain FY-SVC-056
      - alert: ForgeyardTaskFailed
        expr: max by (job) (forgeyard_service_problems{code="FY-SVC-040"}) > 0
        for: 5m
        labels: {severity: warning}
        annotations:
          summary: "A task's last start failed, or was lost or missed."
          runbook: forgeyard explain FY-SVC-040
      - alert: ForgeyardFleetBackupFailing
        expr: max by (job) (forgeyard_finding_active{code="FY-FLEET-010"}) > 0
        for: 5m
        labels: {severity: warning}
        annotations:
          summary: "The fleet's own backup has failed, is overdue or is in doubt."
          runbook: forgeyard explain FY-FLEET-010
      - alert: ForgeyardStoreSpaceLow
        expr: max by (job) (forgeyard_finding_active{code="FY-CHECK-049"}) > 0
        for: 5m
        labels: {severity: warning}
        annotations:
          summary: "The artifact store is full, or nearly full."
          runbook: forgeyard explain FY-CHECK-049
      - alert: ForgeyardOtherFinding
        expr: max by (job, code) (forgeyard_finding_active{code!~"FY-(CHECK-0(0[1256]|1[1-8]|3[02]|49)|SVC-0(2[0128]|3[125]|50|83)|SRC-02[014]|DOMAIN-020|DB-030|FLEET-010)"}) > 0
        for: 5m
        labels: {severity: warning}
        annotations:
          summary: "Doctor has a finding that no other alert covers."
          runbook: forgeyard explain {{ $labels.code }}
      - alert: ForgeyardVoterDiskFault
        expr: max by (job) (forgeyard_finding_active{code="FY-CHECK-017"}) > 0
        for: 5m
        labels: {severity: critical}
        annotations:
          summary: "A daemon cannot store a vote, because its disk fails or hangs."
          runbook: forgeyard explain FY-CHECK-017
      - alert: ForgeyardDaemonSick
        expr: max by (job) (forgeyard_finding_active{code="FY-CHECK-018"}) > 0
        for: 5m
        labels: {severity: warning}
        annotations:
          summary: "A daemon is much slower than the others."
          runbook: forgeyard explain FY-CHECK-018
      - alert: ForgeyardMaintenanceForgotten
        expr: max by (job) (forgeyard_maintenance_active{scope!="Normal"}) == 1
        for: 4h
        labels: {severity: warning}
        annotations:
          summary: "The fleet has been in maintenance for four hours."
          runbook: forgeyard explain FY-CHECK-007
      - alert: ForgeyardVersionSkew
        expr: count by (job) (count by (job, version) (forgeyard_build_info)) > 1
        for: 4h
        labels: {severity: warning}
        annotations:
          summary: "The daemons have run different builds for four hours."
          runbook: forgeyard explain FY-CHECK-025

  # The SLO: a coordination leader is available 99.9 % of the time. While no daemon can be scraped there is no sample,
  # so also alert on `up` for the job.
  - name: forgeyard-slo
    rules:
      - record: job:forgeyard_leader_available
        expr: max by (job) (forgeyard_raft_state{state="leader"})
      - record: job:forgeyard_leader_available:ratio_5m
        expr: avg_over_time(job:forgeyard_leader_available[5m])
      - record: job:forgeyard_leader_available:ratio_1h
        expr: avg_over_time(job:forgeyard_leader_available[1h])
      - record: job:forgeyard_leader_available:ratio_30d
        expr: avg_over_time(job:forgeyard_leader_available[30d])
      - alert: ForgeyardLeaderBudgetBurningFast
        expr: 1 - job:forgeyard_leader_available:ratio_1h > 14.4 * 0.001 and 1 - job:forgeyard_leader_available:ratio_5m > 14.4 * 0.001
        labels: {severity: critical}
        annotations:
          summary: "At this rate the month's budget without a leader is spent in two days."
          runbook: forgeyard explain FY-CHECK-001
      - alert: ForgeyardLeaderSLOMissed
        expr: job:forgeyard_leader_available:ratio_30d < 0.999
        for: 15m
        labels: {severity: warning}
        annotations:
          summary: "A leader was available for less than 99.9 % of the last 30 days."
          runbook: forgeyard explain FY-CHECK-001
