apiVersion: forgeyard.dev/v1
kind: ClusterStatus
observed_by: "01000000000000000000000002"
observed_by_name: node-b
observed_as: follower
observed_at: "2026-11-29T10:02:11Z"
freshness_ms: 210
read: quorum
headline: DEGRADED
reasons:
  - 'voter node-c is unreachable: no contact for 42 s'
notes: null
hint: bring node-c back
findings: null
quorum:
  health: Degraded
  voters_healthy: 2
  voters_configured: 3
  needed: 2
  can_lose: 0
  ha: true
leader:
  node: "01000000000000000000000001"
  name: node-a
  since_ms: 3725000
  leader_epoch:
    term: 7
    epoch: 41
cluster_id: "01000000000000000000000001"
cluster_name: forge
generation: 1
term: 7
applied_index: 88123
epoch: 42
postgresql:
  writable:
    - node-a
    - node-b
  missing: null
roles:
  active: 1
  runnable: 2
maintenance:
  state: Normal
  epoch: 0
members:
  - node: "01000000000000000000000001"
    name: node-a
    incarnation: "00000000000000000000000000"
    self: false
    leader: true
    role: Voter
    state: Active
    health: healthy
    lag_entries: 0
    last_contact_ms: 40
    pg_writable: true
    endpoint: 10.0.0.11:7443
    agent_endpoint: 10.0.0.11:7444
    protocol:
      min: 1
      max: 2
    build: 0.3.1
  - node: "01000000000000000000000002"
    name: node-b
    incarnation: "00000000000000000000000000"
    self: true
    leader: false
    role: Voter
    state: Active
    health: healthy
    lag_entries: 0
    last_contact_ms: 40
    pg_writable: true
    endpoint: 10.0.0.12:7443
    agent_endpoint: 10.0.0.12:7444
    protocol:
      min: 1
      max: 2
    build: 0.3.1
  - node: "01000000000000000000000003"
    name: node-c
    incarnation: "00000000000000000000000000"
    self: false
    leader: false
    role: Voter
    state: Active
    health: unreachable
    reason: no contact for 42 s
    lag_entries: -1
    last_contact_ms: 42000
    pg_writable: null
    endpoint: 10.0.0.13:7443
    agent_endpoint: 10.0.0.13:7444
    protocol:
      min: 1
      max: 2
    build: 0.3.1
role_rows:
  - role: ReleaseCoordinator
    owner: "00000000000000000000000000"
    owner_name: ""
    incarnation: "00000000000000000000000000"
    epoch: 17
    owned: no
    fenced: no
    active: no
    why: 'node-b gave it up: the fence could not be raised'
    last_release:
      role: ReleaseCoordinator
      epoch: 17
      node: "01000000000000000000000002"
      incarnation: "00000000000000000000000000"
      code: FY-ROLE-011
      reason: the fence could not be raised
    backoff:
      - node: "01000000000000000000000002"
        name: node-b
        failures: 2
        left_ms: 3100
    unregistered: false
  - role: SchedulerLeader
    owner: "01000000000000000000000001"
    owner_name: node-a
    incarnation: "01000000000000000000000009"
    epoch: 42
    owned: yes
    fenced: yes
    active: yes
    why: the leader runs it
    last_release: null
    backoff: null
    unregistered: false
  - role: DeploymentCoordinator
    owner: "00000000000000000000000000"
    owner_name: ""
    incarnation: "00000000000000000000000000"
    epoch: 0
    owned: no
    fenced: no
    active: no
    why: no reachable node registers this role
    last_release: null
    backoff: null
    unregistered: true
