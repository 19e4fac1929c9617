// The rows of the table, and their goals.

package main

import "fmt"

type row struct {
	title  string
	metric metric
	suffix string
	goal   goal
}

// goal has at most one bound; with none the row only informs.
type goal struct {
	least, most float64
	none        bool // the figure must be 0
}

func (g goal) text(suffix string) string {
	switch {
	case g.none:
		return "0"
	case g.least > 0:
		return fmt.Sprintf("≥ %g%s", g.least, suffix)
	case g.most > 0:
		return fmt.Sprintf("≤ %g%s", g.most, suffix)
	}
	return ""
}

func (g goal) verdict(v float64) string {
	switch {
	case g == goal{}:
		return ""
	case v < g.least, g.most > 0 && v > g.most, g.none && v != 0:
		return "missed"
	}
	return "met"
}

// ratios names the dividend and the divisor of each figure that compares two benchmarks.
var ratios = map[metric][2]metric{
	{"ShortJobs", "x-nomad"}:    {{"ShortJobs", "jobs/s"}, {"Nomad/ShortJobs", "jobs/s"}},
	{"FirstCommand", "x-nomad"}: {{"Nomad/FirstCommand", "p50-ms"}, {"FirstCommand", "p50-ms"}},
	{"IdleDaemon", "x-nomad"}:   {{"IdleDaemon", "leader-cpu-%"}, {"Nomad/IdleDaemon", "leader-cpu-%"}},
}

var rows = []row{
	{"lease + complete", metric{"LeaseAndComplete/bare", "jobs/s"}, " jobs/s", goal{}},
	{"  River", metric{"LeaseAndComplete/bare", "river-jobs/s"}, " jobs/s", goal{}},
	{"  ratio", metric{"LeaseAndComplete/bare", "x-river"}, "x", goal{least: 1.2}},
	{"through two whole agents over QUIC", metric{"LeaseAndComplete/quic", "jobs/s"}, " jobs/s", goal{}},
	{"  River", metric{"LeaseAndComplete/quic", "river-jobs/s"}, " jobs/s", goal{}},
	{"  ratio", metric{"LeaseAndComplete/quic", "x-river"}, "x", goal{least: 0.3}},
	{"short shell jobs with stored logs", metric{"ShortJobs", "jobs/s"}, " jobs/s", goal{}},
	{"  xargs -P4", metric{"ShortJobs", "xargs-jobs/s"}, " jobs/s", goal{}},
	{"  ratio", metric{"ShortJobs", "x-xargs"}, "x", goal{least: 0.25}},
	{"  Nomad", metric{"Nomad/ShortJobs", "jobs/s"}, " jobs/s", goal{}},
	{"  ratio", metric{"ShortJobs", "x-nomad"}, "x", goal{}},
	{"submission to the job's first command, p50", metric{"FirstCommand", "p50-ms"}, " ms", goal{}},
	{"  Nomad", metric{"Nomad/FirstCommand", "p50-ms"}, " ms", goal{}},
	{"  times as fast", metric{"FirstCommand", "x-nomad"}, "x", goal{least: 25}},
	{"go build of this module as a job, cold", metric{"GoBuildCache", "cold-ms"}, " ms", goal{}},
	{"  with cache:", metric{"GoBuildCache", "cached-ms"}, " ms", goal{}},
	{"  warm, by hand", metric{"GoBuildCache", "by-hand-ms"}, " ms", goal{}},
	{"  ratio", metric{"GoBuildCache", "x-by-hand"}, "x", goal{most: 1.2}},
	{"a job with image:", metric{"Image", "job-ms"}, " ms", goal{}},
	{"  podman run, by hand", metric{"Image", "podman-ms"}, " ms", goal{}},
	{"  ratio", metric{"Image", "x-podman"}, "x", goal{most: 1.2}},
	{"submit a run of 1,000 jobs", metric{"Submit", "jobs/s"}, " jobs/s", goal{}},
	{"  River's InsertMany", metric{"Submit", "river-jobs/s"}, " jobs/s", goal{}},
	{"  ratio", metric{"Submit", "x-river"}, "x", goal{least: 1}},
	{"fenced / unfenced INSERT, mean", metric{"FencedWrite", "ratio-geomean"}, "x", goal{least: 0.95}},
	{"  worst cell", metric{"FencedWrite", "ratio-min"}, "x", goal{least: 0.85}},
	{"fenced / unfenced lease batch, mean", metric{"FencedLease", "ratio-geomean"}, "x", goal{}},
	{"  worst cell", metric{"FencedLease", "ratio-min"}, "x", goal{}},
	{"submit to started, p50", metric{"SubmitToStarted", "started-p50-ms"}, " ms", goal{most: 10}},
	{"  p99", metric{"SubmitToStarted", "started-p99-ms"}, " ms", goal{most: 40}},
	{"run exec -- true, against run list", metric{"RunExec", "x-list"}, "x", goal{most: 2}},
	{"200 MB to a host 50 ms away, against curl", metric{"RoughTransfers", "host-x-curl"}, "x", goal{most: 1.5}},
	{"  with 0.1 % loss", metric{"RoughTransfers", "lossy-host-x-curl"}, "x", goal{most: 1.5}},
	{"200 MB from an agent 50 ms away, against curl", metric{"RoughTransfers", "agent-x-curl"}, "x", goal{most: 1.5}},
	{"  with 0.1 % loss", metric{"RoughTransfers", "lossy-agent-x-curl"}, "x", goal{most: 1.5}},
	{"idle leader, share of a core", metric{"IdleDaemon", "leader-cpu-%"}, " %", goal{}},
	{"  memory", metric{"IdleDaemon", "leader-MiB"}, " MiB", goal{most: 60}},
	{"  Nomad's, share of a core", metric{"Nomad/IdleDaemon", "leader-cpu-%"}, " %", goal{}},
	{"  Nomad's, memory", metric{"Nomad/IdleDaemon", "leader-MiB"}, " MiB", goal{}},
	{"  ratio of the shares", metric{"IdleDaemon", "x-nomad"}, "x", goal{most: 0.5}},
	{"idle follower, share of a core", metric{"IdleDaemon", "follower-cpu-%"}, " %", goal{most: 1}},
	{"  memory", metric{"IdleDaemon", "follower-MiB"}, " MiB", goal{most: 60}},
	{"idle leader with a receiver, share of a core", metric{"IdleDaemonReporting", "leader-cpu-%"}, " %", goal{}},
	{"pages of an idle minute, aged / new fleet", metric{"AgedReads/300", "idle-x-new"}, "x", goal{most: 2}},
	{"  of env status", metric{"AgedReads/300", "status-x-new"}, "x", goal{most: 2}},
	{"  of a rollback", metric{"AgedReads/300", "rollback-x-new"}, "x", goal{most: 2}},
	{"  of cluster history", metric{"AgedReads/300", "history-x-new"}, "x", goal{most: 2}},
	{"time to prune ten times the history", metric{"AgedCleaning/300", "prune-x-30"}, "x", goal{most: 12}},
	{"  to collect its files", metric{"AgedCleaning/300", "collect-x-30"}, "x", goal{most: 12}},
	{"  the daemon's memory", metric{"AgedCleaning/300", "daemon-MiB"}, " MiB", goal{most: 256}},
	{"kill -9 to first lease, p50", metric{"FailoverEarly", "p50-ms"}, " ms", goal{most: 100}},
	{"  max", metric{"FailoverEarly", "max-ms"}, " ms", goal{most: 200}},
	{"  all roles active, p50", metric{"FailoverEarly", "all-roles-p50-ms"}, " ms", goal{most: 100}},
	{"  all roles active, max", metric{"FailoverEarly", "all-roles-max-ms"}, " ms", goal{most: 200}},
	{"silent death to first lease, p50", metric{"FailoverKill", "p50-ms"}, " ms", goal{}},
	{"  after the scheduler is active, p50", metric{"FailoverKill", "after-active-p50-ms"}, " ms", goal{most: 100}},
	{"  Nomad, to a job's start", metric{"Nomad/FailoverKill", "p50-ms"}, " ms", goal{}},
	{"silent death with quick timers, p50", metric{"FailoverKillQuick", "p50-ms"}, " ms", goal{most: 400}},
	{"  idle leader, share of a core", metric{"IdleDaemonQuick", "leader-cpu-%"}, " %", goal{}},
	{"cost of a job, 1,000,000 / 10,000 stored", metric{"History", "x-cost"}, "x", goal{most: 1.2}},
	{"restart with the example modules, CPU", metric{"Modules/Restart", "cpu-ms"}, " ms", goal{most: 500}},
	{"the example hook on 1 MB, p50", metric{"Modules/Hook", "p50-ms"}, " ms", goal{most: 300}},
	{"admission of a submission, mean", metric{"Modules/Admission", "mean-ms"}, " ms", goal{most: 1}},
	{"elections while modules compile under load", metric{"Modules/Compile", "elections"}, "", goal{none: true}},
	{"git push to the first job, p50", metric{"PushToJob/small", "started-p50-ms"}, " ms", goal{most: 250}},
	{"  with this module's repository", metric{"PushToJob/module", "started-p50-ms"}, " ms", goal{}},
	{"last job to the status at Gitea, p50", metric{"PushToJob/small", "status-p50-ms"}, " ms", goal{most: 100}},
	{"  with this module's repository", metric{"PushToJob/module", "status-p50-ms"}, " ms", goal{}},
	{"git push to the job of a large repository", metric{"LargeRepository", "job-ms"}, " ms", goal{}},
	{"  a clone of depth 1", metric{"LargeRepository", "clone-ms"}, " ms", goal{}},
	{"  ratio", metric{"LargeRepository", "x-clone"}, "x", goal{most: 0.333}},
	{"  fetch and checkout by hand", metric{"LargeRepository", "checkout-ms"}, " ms", goal{}},
	{"  tar -x of the tree", metric{"LargeRepository", "tar-ms"}, " ms", goal{}},
	{"  stored for a build, of the packed tree", metric{"LargeRepository", "stored-%"}, " %", goal{most: 1}},
	{"git push to four jobs of a large repository", metric{"LargeFourJobs", "jobs-ms"}, " ms", goal{}},
	{"  four clones of depth 1 at once", metric{"LargeFourJobs", "clones-ms"}, " ms", goal{}},
	{"  ratio", metric{"LargeFourJobs", "x-clones"}, "x", goal{most: 0.25}},
	{"  the last command's end to green", metric{"LargeFourJobs", "green-ms"}, " ms", goal{most: 1000}},
	{"git push to the job among 10,000 refs", metric{"ManyRefs", "many-ms"}, " ms", goal{}},
	{"  git ls-remote of them", metric{"ManyRefs", "listing-ms"}, " ms", goal{}},
	{"  in a small repository", metric{"ManyRefs", "small-ms"}, " ms", goal{}},
	{"  ratio", metric{"ManyRefs", "x-small"}, "x", goal{most: 1.5}},
	{"git push to the job beside 200 running builds", metric{"BesideBuilds", "beside-ms"}, " ms", goal{}},
	{"  alone", metric{"BesideBuilds", "alone-ms"}, " ms", goal{}},
	{"  ratio", metric{"BesideBuilds", "x-alone"}, "x", goal{most: 1.5}},
	{"daemon with 500 idle repositories", metric{"IdleRepositories", "cpu-%"}, " %", goal{most: 5}},
	{"requests through a host's proxy", metric{"ProxyBesideCaddy", "req/s"}, " req/s", goal{}},
	{"  Caddy", metric{"ProxyBesideCaddy", "caddy-req/s"}, " req/s", goal{}},
	{"  ratio", metric{"ProxyBesideCaddy", "x-caddy"}, "x", goal{least: 1}},
	{"HTTPS requests through a host's proxy", metric{"HTTPSBesideCaddy", "req/s"}, " req/s", goal{}},
	{"  Caddy", metric{"HTTPSBesideCaddy", "caddy-req/s"}, " req/s", goal{}},
	{"  ratio", metric{"HTTPSBesideCaddy", "req-x-caddy"}, "x", goal{least: 1}},
	{"  nginx", metric{"HTTPSBesideCaddy", "nginx-req/s"}, " req/s", goal{}},
	{"  ratio", metric{"HTTPSBesideCaddy", "req-x-nginx"}, "x", goal{least: 0.55}},
	{"new TLS handshakes", metric{"HTTPSBesideCaddy", "handshakes/s"}, "/s", goal{}},
	{"  Caddy", metric{"HTTPSBesideCaddy", "caddy-handshakes/s"}, "/s", goal{}},
	{"  ratio", metric{"HTTPSBesideCaddy", "handshakes-x-caddy"}, "x", goal{least: 1}},
	{"env set to a certificate on 3 hosts, beyond the authority", metric{"Certificate", "certificate-p50-ms"}, " ms", goal{most: 2000}},
	{"env deploy to live on three hosts, p50", metric{"Rollout", "live-p50-ms"}, " ms", goal{most: 500}},
	{"  first to last host switched", metric{"Rollout", "spread-p50-ms"}, " ms", goal{most: 50}},
	{"  abort to all hosts back", metric{"Rollout", "abort-p50-ms"}, " ms", goal{most: 200}},
	{"  300 simulated hosts", metric{"ManyHosts", "p50-ms"}, " ms", goal{most: 5000}},
	{"env deploy to live beside 1,000 environments", metric{"BesideEnvironments", "beside-ms"}, " ms", goal{}},
	{"  alone", metric{"BesideEnvironments", "alone-ms"}, " ms", goal{}},
	{"  ratio", metric{"BesideEnvironments", "x-alone"}, "x", goal{most: 1.5}},
	{"a job's lease during 200 pushes and 50 rollouts", metric{"LeaseInBurst", "burst-ms"}, " ms", goal{}},
	{"  of that, the wait for a core", metric{"LeaseInBurst", "core-ms"}, " ms", goal{}},
	{"  in an idle fleet", metric{"LeaseInBurst", "idle-ms"}, " ms", goal{}},
	{"  ratio, beyond the wait for a core", metric{"LeaseInBurst", "x-idle"}, "x", goal{most: 2}},
	{"unpack of 50,000 files", metric{"Unpack", "unpack-ms"}, " ms", goal{}},
	{"  tar -x and sync", metric{"Unpack", "tar-ms"}, " ms", goal{}},
	{"  ratio", metric{"Unpack", "x-tar"}, "x", goal{most: 2}},
	{"a 200 MiB image with a new small layer: stored", metric{"ImageLayer", "stored-%"}, " %", goal{most: 5}},
	{"  sent to a host", metric{"ImageLayer", "sent-%"}, " %", goal{most: 5}},
	{"  podman run to its first answer, by hand", metric{"ImageLayer", "podman-ms"}, " ms", goal{}},
	{"  env deploy to live, beyond that", metric{"ImageLayer", "beyond-ms"}, " ms", goal{most: 1000}},
	{"git push to live for a 231 MB image, Podman", metric{"ImagePush/podman", "live-ms"}, " ms", goal{}},
	{"  against build, push, pull and run by hand", metric{"ImagePush/podman", "x-by-hand"}, "x", goal{most: 1.3}},
	{"  stored", metric{"ImagePush/podman", "stored-MB"}, " MB", goal{most: 1}},
	{"  with a base of 2 GB", metric{"LargeImagePush/podman", "live-ms"}, " ms", goal{}},
	{"git push to live for a 231 MB image, rootless Podman", metric{"ImagePush/rootless", "live-ms"}, " ms", goal{}},
	{"  against build, push, pull and run by hand", metric{"ImagePush/rootless", "x-by-hand"}, "x", goal{most: 1.3}},
	{"  stored", metric{"ImagePush/rootless", "stored-MB"}, " MB", goal{most: 1}},
	{"  with a base of 2 GB", metric{"LargeImagePush/rootless", "live-ms"}, " ms", goal{}},
	{"git push to live for a 231 MB image, Docker", metric{"ImagePush/docker", "live-ms"}, " ms", goal{}},
	{"  against build, push, pull and run by hand", metric{"ImagePush/docker", "x-by-hand"}, "x", goal{most: 1.3}},
	{"  stored", metric{"ImagePush/docker", "stored-MB"}, " MB", goal{most: 1}},
	{"  with a base of 2 GB", metric{"LargeImagePush/docker", "live-ms"}, " ms", goal{}},
	{"ship of a 231 MB image with a new layer, from Podman", metric{"Ship/podman", "local-ms"}, " ms", goal{}},
	{"  against push, pull and run by hand", metric{"Ship/podman", "local-x-by-hand"}, "x", goal{most: 1.5}},
	{"ship of a 231 MB image with a new layer, from Docker", metric{"Ship/docker", "local-ms"}, " ms", goal{}},
	{"  against push, pull and run by hand", metric{"Ship/docker", "local-x-by-hand"}, "x", goal{most: 1.5}},
	{"ship of a 231 MB image with a new layer, from an OCI layout", metric{"Ship/podman", "layout-ms"}, " ms", goal{}},
	{"  against push, pull and run by hand", metric{"Ship/podman", "layout-x-by-hand"}, "x", goal{most: 1.5}},
	{"ship of a 231 MB image with a new layer, from podman save", metric{"Ship/podman", "save-ms"}, " ms", goal{}},
	{"  against push, pull and run by hand", metric{"Ship/podman", "save-x-by-hand"}, "x", goal{}},
	{"ship of a 231 MB image with a new layer, from docker save", metric{"Ship/docker", "save-ms"}, " ms", goal{}},
	{"  against push, pull and run by hand", metric{"Ship/docker", "save-x-by-hand"}, "x", goal{}},
	{"ship of a 2 GB image with a new layer, from Podman", metric{"ShipLarge/podman", "local-ms"}, " ms", goal{}},
	{"  against push, pull and run by hand", metric{"ShipLarge/podman", "local-x-by-hand"}, "x", goal{most: 1.5}},
	{"ship of a 2 GB image with a new layer, from Docker", metric{"ShipLarge/docker", "local-ms"}, " ms", goal{}},
	{"  against push, pull and run by hand", metric{"ShipLarge/docker", "local-x-by-hand"}, "x", goal{most: 1.5}},
	{"ship of a 2 GB image with a new layer, from an OCI layout", metric{"ShipLarge/podman", "layout-ms"}, " ms", goal{}},
	{"  against push, pull and run by hand", metric{"ShipLarge/podman", "layout-x-by-hand"}, "x", goal{most: 1.5}},
	{"first ship over a slow line against podman push, time", metric{"ShipFirst/podman", "x-time"}, "x", goal{most: 1.3}},
	{"  bytes", metric{"ShipFirst/podman", "x-bytes"}, "x", goal{most: 1.2}},
	{"first ship over a slow line against docker push, time", metric{"ShipFirst/docker", "x-time"}, "x", goal{most: 1.3}},
	{"  bytes", metric{"ShipFirst/docker", "x-bytes"}, "x", goal{most: 1.2}},
	{"env exec: output", metric{"ExecThroughput", "direct-out-MB/s"}, " MB/s", goal{least: 100}},
	{"  input", metric{"ExecThroughput", "direct-in-MB/s"}, " MB/s", goal{least: 100}},
	{"  output through two daemons", metric{"ExecThroughput", "relayed-out-MB/s"}, " MB/s", goal{least: 100}},
	{"  input through two daemons", metric{"ExecThroughput", "relayed-in-MB/s"}, " MB/s", goal{least: 100}},
	{"  the keeper's peak memory", metric{"ExecThroughput", "keeper-MiB"}, " MiB", goal{}},
	{"env backup of 2 GB, of which 1 % has changed", metric{"Backup/podman", "backup-s"}, " s", goal{}},
	{"  restic backup and forget, by hand", metric{"Backup/podman", "backup-by-hand-s"}, " s", goal{}},
	{"  ratio", metric{"Backup/podman", "backup-x-by-hand"}, "x", goal{most: 1.2}},
	{"  restic backup alone", metric{"Backup/podman", "restic-backup-s"}, " s", goal{}},
	{"env restore of 2 GB", metric{"Backup/podman", "restore-s"}, " s", goal{}},
	{"  restic restore and sync, by hand", metric{"Backup/podman", "restore-by-hand-s"}, " s", goal{}},
	{"  ratio", metric{"Backup/podman", "restore-x-by-hand"}, "x", goal{most: 1.1}},
	{"  restic restore alone", metric{"Backup/podman", "restic-restore-s"}, " s", goal{}},
	{"downtime of env move with 2 GB", metric{"Backup/podman", "downtime-s"}, " s", goal{}},
	{"  the same steps by hand", metric{"Backup/podman", "downtime-by-hand-s"}, " s", goal{}},
	{"  ratio", metric{"Backup/podman", "downtime-x-by-hand"}, "x", goal{most: 1.1}},
	{"the keeper's peak memory after all of these", metric{"Backup/podman", "keeper-MiB"}, " MiB", goal{}},
	{"  after a backup and a restore of an empty volume", metric{"Backup/podman", "keeper-empty-MiB"}, " MiB", goal{}},
	{"the fleet's first backup of 150 MB and 2 GB", metric{"FleetBackup", "first-s"}, " s", goal{}},
	{"  by hand", metric{"FleetBackup", "first-by-hand-s"}, " s", goal{}},
	{"  ratio", metric{"FleetBackup", "first-x-by-hand"}, "x", goal{most: 1.3}},
	{"the fleet's backup after 1 % more", metric{"FleetBackup", "backup-s"}, " s", goal{}},
	{"  by hand", metric{"FleetBackup", "backup-by-hand-s"}, " s", goal{}},
	{"  ratio", metric{"FleetBackup", "backup-x-by-hand"}, "x", goal{most: 1.3}},
	{"fleet restore until the data is back", metric{"FleetBackup", "restore-s"}, " s", goal{}},
	{"  by hand", metric{"FleetBackup", "restore-by-hand-s"}, " s", goal{}},
	{"  ratio", metric{"FleetBackup", "restore-x-by-hand"}, "x", goal{most: 1.3}},
	{"  until the fleet runs", metric{"FleetBackup", "whole-restore-s"}, " s", goal{}},
	{"the daemon's peak memory in that first backup", metric{"FleetBackup", "daemon-MiB"}, " MiB", goal{}},
	{"  in one of an empty fleet", metric{"FleetBackup", "daemon-empty-MiB"}, " MiB", goal{}},
	{"git push to live, beyond its commands, p50", metric{"PushToLive", "p50-ms"}, " ms", goal{most: 2000}},
	{"console: a 64 MiB log to its first screen, p50", metric{"Work", "log-p50-ms"}, " ms", goal{most: 300}},
	{"  a search in it", metric{"Work", "search-p50-ms"}, " ms", goal{most: 1000}},
	{"  a run of 2,000 jobs", metric{"Work", "run-p50-ms"}, " ms", goal{most: 200}},
	{"Raft proposal on the leader, p50", metric{"ProposalLatency", "p50-ms"}, " ms", goal{}},
	{"  p99", metric{"ProposalLatency", "p99-ms"}, " ms", goal{}},
	{"follower lag under steady proposals, p50", metric{"FollowerLag", "p50-ms"}, " ms", goal{}},
	{"  p99", metric{"FollowerLag", "p99-ms"}, " ms", goal{}},
	{"daemon with 1,000 agents", metric{"ManyAgents", "MiB"}, " MiB", goal{most: 250}},
}
