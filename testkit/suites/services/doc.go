// Package services tests rollouts of a team's service: under every fault on simulated hosts in virtual time, and
// under some with real processes.
package services
