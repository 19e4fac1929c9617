// This file defines the allowed range of the setting postgres.connections.

package config

// MinConnections and MaxConnections bound the setting postgres.connections. MaxConnections is also its default.
const (
	MinConnections = 12
	MaxConnections = 25
)
