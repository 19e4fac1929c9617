// Package hosts follows the manual on hosts with real systemd, sshd and sudo. It needs root and takes minutes, so its
// tests have the build tag hosts, and run with make hosttest.
package hosts
