// Package gateway is the daemon's end of the agent protocol. [Sessions] delivers
// dispatches and writes agents' messages to PostgreSQL in batches; [Transfers] moves
// blobs and logs between agents and the artifact store. Start at [Sessions.Serve].
package gateway
