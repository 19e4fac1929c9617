// Package agents tests what agents give a job, from the CLI on real processes: caches, containers of a
// real Podman, TMPDIR and secrets.
package agents
