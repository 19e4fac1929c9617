// This file declares the storage interfaces that package roles/store implements with PostgreSQL.

package cluster

import (
	"context"
	"time"

	"github.com/forgeyard/forgeyard/fsm"
)

// TokenStore stores join tokens in PostgreSQL. It stores only a token's SHA-256 hash, never the token itself.
type TokenStore interface {
	// CreateToken stores the hash of a token that lets one node join until ttl has elapsed.
	CreateToken(ctx context.Context, hash [32]byte, cluster fsm.ClusterID, node fsm.NodeID, ttl time.Duration, by string) error
	// RedeemToken marks a token as used by a certificate. Redeeming it again with the same certificate succeeds. It
	// returns a JoinRejected error if the token is unknown, expired, used by another certificate, or meant for another
	// node.
	RedeemToken(ctx context.Context, hash [32]byte, cluster fsm.ClusterID, node fsm.NodeID, certificate [32]byte) error
}

// AuditRecord describes one administrative action, whether it was accepted or refused.
type AuditRecord struct {
	Actor, Action, Target, Outcome, Detail string
	Node                                   fsm.NodeID
	Epoch                                  fsm.Epoch
}

// Audit writes audit records to PostgreSQL. Each text field is truncated to 1024 bytes.
type Audit interface {
	Record(ctx context.Context, r AuditRecord) error
}
