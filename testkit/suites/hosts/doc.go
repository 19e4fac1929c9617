// Package hosts tests the manual's instructions on machines with real systemd, sshd and sudo. The
// tests need root and take minutes, so they have the build tag "hosts". Run them with `make hosttest`.
package hosts
