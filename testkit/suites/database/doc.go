// Package database tests a fleet of real processes against what happens to real PostgreSQL servers: failover, restore,
// a move, and PgBouncer.
package database
