// Package install runs the commands of docs/install.md with the real binary and a real PostgreSQL.
package install
