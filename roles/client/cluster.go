// This file calls the routes that administer a cluster: members, maintenance, certificates and recovery.

package client

import (
	"cmp"
	"context"

	"github.com/forgeyard/forgeyard/cluster/access/token"
	cluster "github.com/forgeyard/forgeyard/cluster/model"
	"github.com/forgeyard/forgeyard/fsm"
)

// AddMember makes a join token.
func (c *Client) AddMember(ctx context.Context, in cluster.AddRequest) (cluster.Added, error) {
	return postOnce[cluster.Added](ctx, c, v1("cluster", "add"), in)
}

// PromoteMember makes a learner a voter.
func (c *Client) PromoteMember(ctx context.Context, in cluster.PromoteRequest) (cluster.Promoted, error) {
	return postOnce[cluster.Promoted](ctx, c, v1("cluster", "promote"), in)
}

// DrainMember moves leadership and roles off a member.
func (c *Client) DrainMember(ctx context.Context, in cluster.MemberRequest) (cluster.Change, error) {
	return postChange[cluster.Change](ctx, c, v1("cluster", "drain"), in.DryRun, in)
}

// UndrainMember cancels a member's drain, so that it may lead and own roles again.
func (c *Client) UndrainMember(ctx context.Context, in cluster.MemberRequest) (cluster.Change, error) {
	return postChange[cluster.Change](ctx, c, v1("cluster", "undrain"), in.DryRun, in)
}

// RemoveMember removes a member permanently.
func (c *Client) RemoveMember(ctx context.Context, in cluster.MemberRequest) (cluster.Change, error) {
	return postChange[cluster.Change](ctx, c, v1("cluster", "remove"), in.DryRun, in)
}

// TransferLeader moves leadership.
func (c *Client) TransferLeader(ctx context.Context, in cluster.MemberRequest) (cluster.Change, error) {
	return postChange[cluster.Change](ctx, c, v1("cluster", "transfer-leader"), in.DryRun, in)
}

// Trust tells one node to accept a leader that it does not know. The call works only over that node's administration socket.
func (c *Client) Trust(ctx context.Context, in cluster.TrustRequest) (cluster.Trusted, error) {
	return postOnce[cluster.Trusted](ctx, c, v1("cluster", "trust"), in)
}

// Maintenance returns the maintenance state.
func (c *Client) Maintenance(ctx context.Context) (cluster.Maintenance, error) {
	return get[cluster.Maintenance](ctx, c, v1("cluster", "maintenance"), nil)
}

// SetMaintenance sets the maintenance state.
func (c *Client) SetMaintenance(ctx context.Context, in cluster.MaintenanceRequest) (cluster.MaintenanceChange, error) {
	return postChange[cluster.MaintenanceChange](ctx, c, v1("cluster", "maintenance"), in.DryRun, in)
}

// Activate activates the newest feature version.
func (c *Client) Activate(ctx context.Context, in cluster.ActivateRequest) (cluster.Activation, error) {
	return postOnce[cluster.Activation](ctx, c, v1("cluster", "activate"), in)
}

// Certificates returns certificates and revocations.
func (c *Client) Certificates(ctx context.Context) (cluster.Certificates, error) {
	return get[cluster.Certificates](ctx, c, v1("cluster", "certificates"), nil)
}

// Revoke revokes certificates.
func (c *Client) Revoke(ctx context.Context, in cluster.RevokeRequest) (cluster.Revoked, error) {
	return postOnce[cluster.Revoked](ctx, c, v1("cluster", "revoke"), in)
}

// Rotate takes a step in rotating the cluster's certificate authority.
func (c *Client) Rotate(ctx context.Context, in cluster.RotateRequest) (cluster.Rotated, error) {
	return postOnce[cluster.Rotated](ctx, c, v1("cluster", "rotate"), in)
}

// GrantToken returns the claims of a new token, for the caller to sign. Only the administration socket serves this.
func (c *Client) GrantToken(ctx context.Context, in token.Request) (token.Grant, error) {
	return postOnce[token.Grant](ctx, c, v1("tokens", "grants"), in)
}

// ConsoleLink makes a sign-in link for the console.
func (c *Client) ConsoleLink(ctx context.Context, in cluster.ConsoleLinkRequest) (cluster.ConsoleLink, error) {
	return postOnce[cluster.ConsoleLink](ctx, c, v1("console", "links"), in)
}

// PlanDatabaseRecovery says what RecoverDatabase would do. A generation of 0 selects the next unused one.
func (c *Client) PlanDatabaseRecovery(ctx context.Context, generation fsm.Generation) (cluster.DatabaseRecovery, error) {
	return get[cluster.DatabaseRecovery](ctx, c, v1("cluster", "recover", "database"), query("generation", number(uint64(generation))))
}

// RecoverDatabase makes the cluster accept a restored or replaced database, under a new generation.
func (c *Client) RecoverDatabase(ctx context.Context, in cluster.DatabaseRecoveryRequest) (cluster.DatabaseRecovery, error) {
	return postOnce[cluster.DatabaseRecovery](ctx, c, v1("cluster", "recover", "database"), in)
}

// PlanStoreRecovery says what RecoverStore would do.
func (c *Client) PlanStoreRecovery(ctx context.Context) (cluster.StoreRecovery, error) {
	return get[cluster.StoreRecovery](ctx, c, v1("cluster", "recover", "store"), nil)
}

// RecoverStore marks the artifact store as belonging to this installation.
func (c *Client) RecoverStore(ctx context.Context, in cluster.StoreRecoveryRequest) (cluster.StoreRecovery, error) {
	return postOnce[cluster.StoreRecovery](ctx, c, v1("cluster", "recover", "store"), in)
}

// Snapshots lists a node's Raft snapshots.
func (c *Client) Snapshots(ctx context.Context) (cluster.SnapshotList, error) {
	return get[cluster.SnapshotList](ctx, c, v1("cluster", "snapshots"), nil)
}

// ExportSnapshot exports the coordination state. It tries each daemon in turn until one returns an
// export whose field Current is true. If none does, it returns the newest export that it received.
func (c *Client) ExportSnapshot(ctx context.Context) (cluster.SnapshotExport, error) {
	path := v1("cluster", "snapshots", "export")
	var best cluster.SnapshotExport
	err := c.postTo(ctx, path, "", true, noFields{}, &best)
	for _, other := range c.Others() {
		if best.Current || ctx.Err() != nil {
			break
		}
		try, cancel := context.WithTimeout(ctx, TryTimeout)
		e, failure := postOnce[cluster.SnapshotExport](try, other, path, noFields{})
		cancel()
		// A success here clears the first endpoint's error. That endpoint may be an observer, which has no state to export.
		if failure == nil && (err != nil || supersedes(e, best)) {
			best, err = e, nil
		}
	}
	return best, err
}

// supersedes reports whether the Raft snapshot export e should be preferred to old. Both must come
// from the same cluster, and e must be newer or have Current set.
func supersedes(e, old cluster.SnapshotExport) bool {
	newer := cmp.Or(cmp.Compare(e.Generation, old.Generation), cmp.Compare(e.Index, old.Index)) > 0
	return e.ClusterID == old.ClusterID && (e.Current || newer)
}
