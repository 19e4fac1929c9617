// Package dbtest tests a fleet of real processes against what happens to real PostgreSQL servers: failover, restore,
// a move, and PgBouncer.
package dbtest
