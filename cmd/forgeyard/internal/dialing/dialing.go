// Package dialing opens the socket of an agent or a host, which only dials daemons.
package dialing

import (
	"log/slog"
	"net"
	"time"

	"github.com/forgeyard/forgeyard/transport"
	"github.com/forgeyard/forgeyard/transport/pki"
)

// protocolMin and protocolMax bound the protocol versions that this binary can use with daemons.
const protocolMin, protocolMax = 1, 1

// Open returns an endpoint that disconnects from a daemon that has been silent for the duration idle.
func Open(identity *pki.Identity, idle time.Duration, logger *slog.Logger) (*transport.Endpoint, error) {
	conn, err := net.ListenUDP("udp", nil)
	if err != nil {
		return nil, err
	}
	subject := identity.Subject()
	return transport.Listen(transport.Config{
		Conn: conn, Identity: identity, Limits: transport.Limits{Idle: idle, KeepAlive: idle / 3}, Logger: logger, Now: time.Now,
		Hello: func() transport.Hello {
			return transport.Hello{Cluster: subject.Cluster, ID: subject.ID, ProtocolMin: protocolMin, ProtocolMax: protocolMax}
		},
	})
}
