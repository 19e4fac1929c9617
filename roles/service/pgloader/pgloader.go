// Package pgloader gives programs outside of the service role its loader for PostgreSQL, so that a move of a database
// loads as a restore does.
package pgloader

import "github.com/forgeyard/forgeyard/roles/service/internal/dumps"

// Script returns the start of a shell script. It defines the function load_database, and says what that needs.
func Script() string { return dumps.Loader() }
