// Package recovery destroys voters, data directories, the database and the artifact store of real fleets, and
// recovers them with the commands of docs/recovery.md.
package recovery
