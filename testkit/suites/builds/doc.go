// Package builds tests builds from a push to a status and a release: against a real Gitea, and under faults
// against a mock of GitHub in virtual time.
package builds
