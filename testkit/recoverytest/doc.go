// Package recoverytest destroys voters, data directories, the database and the content store of real fleets, and
// recovers them with the commands of docs/recovery.md.
package recoverytest
