// Package unattended tests that a fleet of real processes reports its own failures, and cleans a full store.
package unattended
