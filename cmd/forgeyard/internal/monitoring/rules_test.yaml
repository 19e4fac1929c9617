# For `promtool test rules`: each alert is silent while its series is healthy, and fires after its fault.
rule_files: [rules.yaml]
evaluation_interval: 1m
tests:
  - interval: 1m
    input_series:
      - {series: 'forgeyard_cluster_quorum_health{job="f",instance="a",state="Lost"}', values: '0x5 1x60'}
    alert_rule_test:
      - {alertname: ForgeyardQuorumLost, eval_time: 4m}
      - alertname: ForgeyardQuorumLost
        eval_time: 30m
        exp_alerts:
          - exp_labels: {job: f, severity: critical}
            exp_annotations: {summary: "The fleet has no quorum: no job starts.", runbook: forgeyard explain FY-CHECK-001}
  - interval: 1m
    input_series:
      - {series: 'forgeyard_raft_has_leader{job="f",instance="a"}', values: '1x5 0x60'}
    alert_rule_test:
      - {alertname: ForgeyardNoLeader, eval_time: 4m}
      - alertname: ForgeyardNoLeader
        eval_time: 30m
        exp_alerts:
          - exp_labels: {job: f, severity: warning, instance: a}
            exp_annotations: {summary: "A daemon knows no leader.", runbook: forgeyard explain FY-CHECK-002}
  - interval: 1m
    input_series:
      - {series: 'forgeyard_quorum_failure_tolerance{job="f",instance="a"}', values: '1x5 0x60'}
      - {series: 'forgeyard_quorum_voters_configured{job="f",instance="a"}', values: '3x66'}
    alert_rule_test:
      - {alertname: ForgeyardQuorumAtRisk, eval_time: 4m}
      - alertname: ForgeyardQuorumAtRisk
        eval_time: 30m
        exp_alerts:
          - exp_labels: {job: f, severity: warning}
            exp_annotations: {summary: "Losing one more voter stops the fleet.", runbook: forgeyard explain FY-CHECK-003}
  - interval: 1m
    input_series:
      - {series: 'forgeyard_raft_leader_changes_total{job="f",instance="a"}', values: '1x5 2+1x60'}
    alert_rule_test:
      - {alertname: ForgeyardLeaderChurn, eval_time: 4m}
      - alertname: ForgeyardLeaderChurn
        eval_time: 30m
        exp_alerts:
          - exp_labels: {job: f, severity: warning}
            exp_annotations: {summary: "The leader changed more than four times in 15 minutes.", runbook: forgeyard explain FY-CHECK-014}
  - interval: 1m
    input_series:
      - {series: 'forgeyard_raft_replication_lag_entries{job="f",instance="a",peer="b"}', values: '0x5 900x60'}
    alert_rule_test:
      - {alertname: ForgeyardFollowerLagging, eval_time: 4m}
      - alertname: ForgeyardFollowerLagging
        eval_time: 30m
        exp_alerts:
          - exp_labels: {job: f, severity: warning, peer: b}
            exp_annotations: {summary: "A member is more than 256 log entries behind.", runbook: forgeyard explain FY-CHECK-004}
  - interval: 1m
    input_series:
      - {series: 'forgeyard_raft_snapshot_failures_total{job="f",instance="a"}', values: '0x5 1x60'}
    alert_rule_test:
      - {alertname: ForgeyardSnapshotFailing, eval_time: 4m}
      - alertname: ForgeyardSnapshotFailing
        eval_time: 30m
        exp_alerts:
          - exp_labels: {job: f, severity: warning, instance: a}
            exp_annotations: {summary: "A daemon could not write a Raft snapshot.", runbook: forgeyard explain FY-CHECK-029}
  - interval: 1m
    input_series:
      - {series: 'forgeyard_fence_rejected_total{job="f",instance="a",role="SchedulerLeader"}', values: '0x5 1+1x60'}
    alert_rule_test:
      - {alertname: ForgeyardStaleNodeFenced, eval_time: 4m}
      - alertname: ForgeyardStaleNodeFenced
        eval_time: 30m
        exp_alerts:
          - exp_labels: {job: f, severity: warning, instance: a}
            exp_annotations: {summary: "A daemon keeps trying to write under an epoch that is over.", runbook: forgeyard explain FENCED}
  - interval: 1m
    input_series:
      - {series: 'forgeyard_role_active{job="f",instance="a",role="SchedulerLeader"}', values: '1x5 0x60'}
      - {series: 'forgeyard_role_epoch{job="f",instance="a",role="SchedulerLeader"}', values: '7x66'}
    alert_rule_test:
      - {alertname: ForgeyardRoleInactive, eval_time: 4m}
      - alertname: ForgeyardRoleInactive
        eval_time: 30m
        exp_alerts:
          - exp_labels: {job: f, severity: critical, role: SchedulerLeader}
            exp_annotations: {summary: "A role is active on no daemon.", runbook: forgeyard explain FY-CHECK-005}
  - interval: 1m
    input_series:
      - {series: 'forgeyard_pg_up{job="f",instance="a"}', values: '1x5 0x60'}
    alert_rule_test:
      - {alertname: ForgeyardPostgresUnavailable, eval_time: 4m}
      - alertname: ForgeyardPostgresUnavailable
        eval_time: 30m
        exp_alerts:
          - exp_labels: {job: f, severity: critical, instance: a}
            exp_annotations: {summary: "A daemon cannot write to PostgreSQL.", runbook: forgeyard explain FY-CHECK-006}
  - interval: 1m
    input_series:
      - {series: 'forgeyard_pg_refused{job="f",instance="a"}', values: '0x5 1x60'}
    alert_rule_test:
      - {alertname: ForgeyardDatabaseRefused, eval_time: 4m}
      - alertname: ForgeyardDatabaseRefused
        eval_time: 30m
        exp_alerts:
          - exp_labels: {job: f, severity: critical}
            exp_annotations: {summary: "The database lacks acknowledged commits or is another system; an operator must decide.", runbook: forgeyard explain FY-DB-030}
  - interval: 1m
    input_series:
      - {series: 'forgeyard_cert_expiry_timestamp_seconds{job="f",instance="a"}', values: '9000000x5 86400x60'}
    alert_rule_test:
      - {alertname: ForgeyardCertificateExpiring, eval_time: 4m}
      - alertname: ForgeyardCertificateExpiring
        eval_time: 30m
        exp_alerts:
          - exp_labels: {job: f, severity: warning, instance: a}
            exp_annotations: {summary: "A daemon's certificate expires within 14 days.", runbook: forgeyard explain FY-CHECK-026}
  - interval: 1m
    input_series:
      - {series: 'forgeyard_deploy_ready{job="f",instance="a"}', values: '1x5 0x60'}
    alert_rule_test:
      - {alertname: ForgeyardNodeNotConverged, eval_time: 4m}
      - alertname: ForgeyardNodeNotConverged
        eval_time: 30m
        exp_alerts:
          - exp_labels: {job: f, severity: warning, instance: a}
            exp_annotations: {summary: "A daemon does not run the live deployment.", runbook: forgeyard explain FY-CHECK-032}
  - interval: 1m
    input_series:
      - {series: 'forgeyard_maintenance_active{job="f",instance="a",scope="ReadOnly"}', values: '0x5 1x300'}
    alert_rule_test:
      - {alertname: ForgeyardMaintenanceForgotten, eval_time: 4m}
      - alertname: ForgeyardMaintenanceForgotten
        eval_time: 260m
        exp_alerts:
          - exp_labels: {job: f, severity: warning}
            exp_annotations: {summary: "The fleet has been in maintenance for four hours.", runbook: forgeyard explain FY-CHECK-007}
  - interval: 1m
    input_series:
      - {series: 'forgeyard_build_info{job="f",instance="a",version="1"}', values: '1x306'}
      - {series: 'forgeyard_build_info{job="f",instance="b",version="2"}', values: '_x5 1x300'}
    alert_rule_test:
      - {alertname: ForgeyardVersionSkew, eval_time: 4m}
      - alertname: ForgeyardVersionSkew
        eval_time: 260m
        exp_alerts:
          - exp_labels: {job: f, severity: warning}
            exp_annotations: {summary: "The daemons have run different builds for four hours.", runbook: forgeyard explain FY-CHECK-025}
  - interval: 1m
    input_series:
      - {series: 'forgeyard_raft_state{job="f",instance="a",state="leader"}', values: '1x5 0x60'}
    alert_rule_test:
      - {alertname: ForgeyardLeaderBudgetBurningFast, eval_time: 4m}
      - alertname: ForgeyardLeaderBudgetBurningFast
        eval_time: 30m
        exp_alerts:
          - exp_labels: {job: f, severity: critical}
            exp_annotations: {summary: "At this rate the month's budget without a leader is spent in two days.", runbook: forgeyard explain FY-CHECK-001}
  - interval: 1m
    input_series:
      - {series: 'forgeyard_raft_state{job="f",instance="a",state="leader"}', values: '1x5 0x3 1x60'}
    alert_rule_test:
      - {alertname: ForgeyardLeaderSLOMissed, eval_time: 4m}
      - alertname: ForgeyardLeaderSLOMissed
        eval_time: 30m
        exp_alerts:
          - exp_labels: {job: f, severity: warning}
            exp_annotations: {summary: "A leader was available for less than 99.9 % of the last 30 days.", runbook: forgeyard explain FY-CHECK-001}
  - interval: 1m
    input_series:
      - {series: 'forgeyard_finding_active{job="f",instance="a",code="FY-CHECK-011"}', values: '0x5 1x60'}
    alert_rule_test:
      - {alertname: ForgeyardNoAgent, eval_time: 4m}
      - alertname: ForgeyardNoAgent
        eval_time: 30m
        exp_alerts:
          - exp_labels: {job: f, severity: critical}
            exp_annotations: {summary: "Jobs wait and no agent is alive.", runbook: forgeyard explain FY-CHECK-011}
  - interval: 1m
    input_series:
      - {series: 'forgeyard_finding_active{job="f",instance="a",code="FY-CHECK-012"}', values: '0x5 1x60'}
    alert_rule_test:
      - {alertname: ForgeyardJobCannotStart, eval_time: 4m}
      - alertname: ForgeyardJobCannotStart
        eval_time: 30m
        exp_alerts:
          - exp_labels: {job: f, severity: warning}
            exp_annotations: {summary: "A job waits that no agent can take.", runbook: forgeyard explain FY-CHECK-012}
  - interval: 1m
    input_series:
      - {series: 'forgeyard_finding_active{job="f",instance="a",code="FY-CHECK-013"}', values: '0x5 1x60'}
    alert_rule_test:
      - {alertname: ForgeyardSchedulerRefused, eval_time: 4m}
      - alertname: ForgeyardSchedulerRefused
        eval_time: 30m
        exp_alerts:
          - exp_labels: {job: f, severity: critical}
            exp_annotations: {summary: "Agents refuse the scheduler's orders.", runbook: forgeyard explain FY-CHECK-013}
  - interval: 1m
    input_series:
      - {series: 'forgeyard_finding_active{job="f",instance="a",code="FY-CHECK-015"}', values: '0x5 1x60'}
    alert_rule_test:
      - {alertname: ForgeyardChannelDisagrees, eval_time: 4m}
      - alertname: ForgeyardChannelDisagrees
        eval_time: 30m
        exp_alerts:
          - exp_labels: {job: f, severity: critical}
            exp_annotations: {summary: "A publisher serves another release than its channel has.", runbook: forgeyard explain FY-CHECK-015}
  - interval: 1m
    input_series:
      - {series: 'forgeyard_finding_active{job="f",instance="a",code="FY-CHECK-016"}', values: '0x5 1x60'}
    alert_rule_test:
      - {alertname: ForgeyardStoreOfAnotherSite, eval_time: 4m}
      - alertname: ForgeyardStoreOfAnotherSite
        eval_time: 30m
        exp_alerts:
          - exp_labels: {job: f, severity: critical}
            exp_annotations: {summary: "The artifact store names another site.", runbook: forgeyard explain FY-CHECK-016}
  - interval: 1m
    input_series:
      - {series: 'forgeyard_finding_active{job="f",instance="a",code="FY-CHECK-030"}', values: '0x5 1x60'}
    alert_rule_test:
      - {alertname: ForgeyardContentStoreUnusable, eval_time: 4m}
      - alertname: ForgeyardContentStoreUnusable
        eval_time: 30m
        exp_alerts:
          - exp_labels: {job: f, severity: critical, instance: a}
            exp_annotations: {summary: "A daemon cannot use the artifact store.", runbook: forgeyard explain FY-CHECK-030}
  - interval: 1m
    input_series:
      - {series: 'forgeyard_finding_active{job="f",instance="a",code="FY-CHECK-032"}', values: '0x5 1x60'}
    alert_rule_test:
      - {alertname: ForgeyardNodeUnready, eval_time: 4m}
      - alertname: ForgeyardNodeUnready
        eval_time: 30m
        exp_alerts:
          - exp_labels: {job: f, severity: warning, instance: a}
            exp_annotations: {summary: "A daemon is not ready.", runbook: forgeyard explain FY-CHECK-032}
  - interval: 1m
    input_series:
      - {series: 'forgeyard_source_problems{job="f",instance="a",code="FY-SRC-020"}', values: '0x5 2x60'}
    alert_rule_test:
      - {alertname: ForgeyardRepositoryUnreadable, eval_time: 10m}
      - alertname: ForgeyardRepositoryUnreadable
        eval_time: 30m
        exp_alerts:
          - exp_labels: {job: f, severity: warning}
            exp_annotations: {summary: "A repository cannot be read, so its pushes are not built.", runbook: forgeyard explain FY-SRC-020}
  - interval: 1m
    input_series:
      - {series: 'forgeyard_source_problems{job="f",instance="a",code="FY-SRC-021"}', values: '0x5 2x60'}
    alert_rule_test:
      - {alertname: ForgeyardStatusesUndelivered, eval_time: 10m}
      - alertname: ForgeyardStatusesUndelivered
        eval_time: 30m
        exp_alerts:
          - exp_labels: {job: f, severity: warning}
            exp_annotations: {summary: "Commit statuses do not reach their forge.", runbook: forgeyard explain FY-SRC-021}
  - interval: 1m
    input_series:
      - {series: 'forgeyard_source_problems{job="f",instance="a",code="FY-SRC-024"}', values: '0x5 2x60'}
    alert_rule_test:
      - {alertname: ForgeyardBuildsCannotStart, eval_time: 10m}
      - alertname: ForgeyardBuildsCannotStart
        eval_time: 30m
        exp_alerts:
          - exp_labels: {job: f, severity: warning}
            exp_annotations: {summary: "Builds cannot start.", runbook: forgeyard explain FY-SRC-024}
  - interval: 1m
    input_series:
      - {series: 'forgeyard_service_problems{job="f",instance="a",code="FY-SVC-028"}', values: '0x5 1x60'}
    alert_rule_test:
      - {alertname: ForgeyardServiceDown, eval_time: 8m}
      - alertname: ForgeyardServiceDown
        eval_time: 30m
        exp_alerts:
          - exp_labels: {job: f, severity: critical}
            exp_annotations: {summary: "A live environment is down, or one of its processes has no host.", runbook: forgeyard explain FY-SVC-028}
  - interval: 1m
    input_series:
      - {series: 'forgeyard_service_problems{job="f",instance="a",code="FY-SVC-030"}', values: '0x5 1x60'}
    alert_rule_test:
      - {alertname: ForgeyardHostDiskLow, eval_time: 8m}
      - alertname: ForgeyardHostDiskLow
        eval_time: 30m
        exp_alerts:
          - exp_labels: {job: f, severity: warning}
            exp_annotations: {summary: "A disk of a host is nearly full.", runbook: forgeyard explain FY-SVC-030}
  - interval: 1m
    input_series:
      - {series: 'forgeyard_service_problems{job="f",instance="a",code="FY-SVC-031"}', values: '0x5 1x60'}
    alert_rule_test:
      - {alertname: ForgeyardHostDiskFull, eval_time: 8m}
      - alertname: ForgeyardHostDiskFull
        eval_time: 30m
        exp_alerts:
          - exp_labels: {job: f, severity: critical}
            exp_annotations: {summary: "A disk of a host is full.", runbook: forgeyard explain FY-SVC-031}
  - interval: 1m
    input_series:
      - {series: 'forgeyard_service_problems{job="f",instance="a",code="FY-SVC-020"}', values: '0x5 1x60'}
    alert_rule_test:
      - {alertname: ForgeyardServiceCrashing, eval_time: 8m}
      - alertname: ForgeyardServiceCrashing
        eval_time: 30m
        exp_alerts:
          - exp_labels: {job: f, severity: warning}
            exp_annotations: {summary: "A service crashes or is unhealthy.", runbook: forgeyard explain FY-SVC-020}
  - interval: 1m
    input_series:
      - {series: 'forgeyard_service_problems{job="f",instance="a",code="FY-SVC-021"}', values: '0x5 1x60'}
    alert_rule_test:
      - {alertname: ForgeyardHostNotSwitched, eval_time: 8m}
      - alertname: ForgeyardHostNotSwitched
        eval_time: 30m
        exp_alerts:
          - exp_labels: {job: f, severity: warning}
            exp_annotations: {summary: "A host does not serve what is live.", runbook: forgeyard explain FY-SVC-021}
  - interval: 1m
    input_series:
      - {series: 'forgeyard_service_problems{job="f",instance="a",code="FY-SVC-035"}', values: '0x5 1x60'}
    alert_rule_test:
      - {alertname: ForgeyardCopyMissing, eval_time: 8m}
      - alertname: ForgeyardCopyMissing
        eval_time: 30m
        exp_alerts:
          - exp_labels: {job: f, severity: warning}
            exp_annotations: {summary: "A host lacks a service that its processes use.", runbook: forgeyard explain FY-SVC-035}
  - interval: 1m
    input_series:
      - {series: 'forgeyard_service_problems{job="f",instance="a",code="FY-SVC-083"}', values: '0x5 1x60'}
    alert_rule_test:
      - {alertname: ForgeyardSiteStaysClosed, eval_time: 18m}
      - alertname: ForgeyardSiteStaysClosed
        eval_time: 30m
        exp_alerts:
          - exp_labels: {job: f, severity: critical}
            exp_annotations: {summary: "A site is closed for a move or an undo that has not finished.", runbook: forgeyard explain FY-SVC-083}
  - interval: 1m
    input_series:
      - {series: 'forgeyard_service_problems{job="f",instance="a",code="FY-SVC-022"}', values: '0x5 1x60'}
    alert_rule_test:
      - {alertname: ForgeyardHostsHold, eval_time: 8m}
      - alertname: ForgeyardHostsHold
        eval_time: 30m
        exp_alerts:
          - exp_labels: {job: f, severity: warning}
            exp_annotations: {summary: "Hosts run a revision that the database lacks.", runbook: forgeyard explain FY-SVC-022}
  - interval: 1m
    input_series:
      - {series: 'forgeyard_service_problems{job="f",instance="a",code="FY-SVC-023"}', values: '0x5 1x60'}
    alert_rule_test:
      - {alertname: ForgeyardHostAbsent, eval_time: 8m}
      - alertname: ForgeyardHostAbsent
        eval_time: 30m
        exp_alerts:
          - exp_labels: {job: f, severity: warning}
            exp_annotations: {summary: "A host of a service is absent.", runbook: forgeyard explain FY-SVC-023}
  - interval: 1m
    input_series:
      - {series: 'forgeyard_service_problems{job="f",instance="a",code="FY-SVC-024"}', values: '0x5 1x60'}
    alert_rule_test:
      - {alertname: ForgeyardRolloutWaiting, eval_time: 8m}
      - alertname: ForgeyardRolloutWaiting
        eval_time: 30m
        exp_alerts:
          - exp_labels: {job: f, severity: warning}
            exp_annotations: {summary: "A rollout cannot begin.", runbook: forgeyard explain FY-SVC-024}
  - interval: 1m
    input_series:
      - {series: 'forgeyard_service_problems{job="f",instance="a",code="FY-DOMAIN-020"}', values: '0x5 1x60'}
    alert_rule_test:
      - {alertname: ForgeyardDomainFailing, eval_time: 8m}
      - alertname: ForgeyardDomainFailing
        eval_time: 30m
        exp_alerts:
          - exp_labels: {job: f, severity: warning}
            exp_annotations: {summary: "The visitors of a domain get an error.", runbook: forgeyard explain FY-DOMAIN-020}
  - interval: 1m
    input_series:
      - {series: 'forgeyard_service_problems{job="f",instance="a",code="FY-DOMAIN-021"}', values: '0x5 1x60'}
    alert_rule_test:
      - {alertname: ForgeyardDomainCertificateExpiring, eval_time: 8m}
      - alertname: ForgeyardDomainCertificateExpiring
        eval_time: 30m
        exp_alerts:
          - exp_labels: {job: f, severity: warning}
            exp_annotations: {summary: "A certificate expires soon, or cannot be renewed.", runbook: forgeyard explain FY-DOMAIN-021}
  - interval: 1m
    input_series:
      - {series: 'forgeyard_actor_failing{job="f",instance="a",role="SourceCoordinator"}', values: '0x5 1x60'}
    alert_rule_test:
      - {alertname: ForgeyardWorkKeepsFailing, eval_time: 8m}
      - alertname: ForgeyardWorkKeepsFailing
        eval_time: 30m
        exp_alerts:
          - exp_labels: {job: f, instance: a, severity: warning}
            exp_annotations: {summary: "A loop or a worker of a daemon keeps failing or makes no progress.", runbook: forgeyard explain FY-CHECK-031}
  - interval: 1m
    input_series:
      - {series: 'forgeyard_service_problems{job="f",instance="a",code="FY-SVC-032"}', values: '0x5 1x60'}
    alert_rule_test:
      - {alertname: ForgeyardRequestsFailing, eval_time: 8m}
      - alertname: ForgeyardRequestsFailing
        eval_time: 30m
        exp_alerts:
          - exp_labels: {job: f, severity: critical}
            exp_annotations: {summary: "Most requests of an environment fail or hang.", runbook: forgeyard explain FY-SVC-032}
  - interval: 1m
    input_series:
      - {series: 'forgeyard_service_problems{job="f",instance="a",code="FY-SVC-050"}', values: '0x5 1x60'}
    alert_rule_test:
      - {alertname: ForgeyardHomeLost, eval_time: 8m}
      - alertname: ForgeyardHomeLost
        eval_time: 30m
        exp_alerts:
          - exp_labels: {job: f, severity: critical}
            exp_annotations: {summary: "The host with an environment's data is lost or in doubt.", runbook: forgeyard explain FY-SVC-050}
  - interval: 1m
    input_series:
      - {series: 'forgeyard_service_problems{job="f",instance="a",code="FY-SVC-052"}', values: '0x5 1x60'}
    alert_rule_test:
      - {alertname: ForgeyardBackupFailing, eval_time: 8m}
      - alertname: ForgeyardBackupFailing
        eval_time: 30m
        exp_alerts:
          - exp_labels: {job: f, severity: warning}
            exp_annotations: {summary: "An environment's backup has failed, is overdue or is in doubt.", runbook: forgeyard explain FY-SVC-052}
  - interval: 1m
    input_series:
      - {series: 'forgeyard_service_problems{job="f",instance="a",code="FY-SVC-056"}', values: '0x5 1x60'}
    alert_rule_test:
      - {alertname: ForgeyardDrillFailing, eval_time: 8m}
      - alertname: ForgeyardDrillFailing
        eval_time: 30m
        exp_alerts:
          - exp_labels: {job: f, severity: warning}
            exp_annotations: {summary: "A drill could not restore a backup, or has been skipped for three weeks.", runbook: forgeyard explain FY-SVC-056}
  - interval: 1m
    input_series:
      - {series: 'forgeyard_service_problems{job="f",instance="a",code="FY-SVC-040"}', values: '0x5 1x60'}
    alert_rule_test:
      - {alertname: ForgeyardTaskFailed, eval_time: 8m}
      - alertname: ForgeyardTaskFailed
        eval_time: 30m
        exp_alerts:
          - exp_labels: {job: f, severity: warning}
            exp_annotations: {summary: "A task's last start failed, or was lost or missed.", runbook: forgeyard explain FY-SVC-040}
  - interval: 1m
    input_series:
      - {series: 'forgeyard_finding_active{job="f",instance="a",code="FY-FLEET-010"}', values: '0x5 1x60'}
    alert_rule_test:
      - {alertname: ForgeyardFleetBackupFailing, eval_time: 8m}
      - alertname: ForgeyardFleetBackupFailing
        eval_time: 30m
        exp_alerts:
          - exp_labels: {job: f, severity: warning}
            exp_annotations: {summary: "The fleet's own backup has failed, is overdue or is in doubt.", runbook: forgeyard explain FY-FLEET-010}
  - interval: 1m
    input_series:
      - {series: 'forgeyard_finding_active{job="f",instance="a",code="FY-CHECK-049"}', values: '0x5 1x60'}
    alert_rule_test:
      - {alertname: ForgeyardStoreSpaceLow, eval_time: 8m}
      - alertname: ForgeyardStoreSpaceLow
        eval_time: 30m
        exp_alerts:
          - exp_labels: {job: f, severity: warning}
            exp_annotations: {summary: "The artifact store is full, or nearly full.", runbook: forgeyard explain FY-CHECK-049}
  - interval: 1m
    input_series:
      - {series: 'forgeyard_finding_active{job="f",instance="a",code="FY-NOTIFY-010"}', values: '0x5 1x60'}
    alert_rule_test:
      - {alertname: ForgeyardOtherFinding, eval_time: 8m}
      - alertname: ForgeyardOtherFinding
        eval_time: 30m
        exp_alerts:
          - exp_labels: {job: f, severity: warning, code: FY-NOTIFY-010}
            exp_annotations: {summary: "Doctor has a finding that no other alert covers.", runbook: forgeyard explain FY-NOTIFY-010}
  - interval: 1m
    input_series:
      - {series: 'forgeyard_finding_active{job="f",instance="a",code="FY-CHECK-017"}', values: '0x5 1x60'}
    alert_rule_test:
      - {alertname: ForgeyardVoterDiskFault, eval_time: 8m}
      - alertname: ForgeyardVoterDiskFault
        eval_time: 30m
        exp_alerts:
          - exp_labels: {job: f, severity: critical}
            exp_annotations: {summary: "A daemon cannot store a vote, because its disk fails or hangs.", runbook: forgeyard explain FY-CHECK-017}
  - interval: 1m
    input_series:
      - {series: 'forgeyard_finding_active{job="f",instance="a",code="FY-CHECK-018"}', values: '0x5 1x60'}
    alert_rule_test:
      - {alertname: ForgeyardDaemonSick, eval_time: 8m}
      - alertname: ForgeyardDaemonSick
        eval_time: 30m
        exp_alerts:
          - exp_labels: {job: f, severity: warning}
            exp_annotations: {summary: "A daemon is much slower than the others.", runbook: forgeyard explain FY-CHECK-018}
