// This file tests the routes that explain and administer the cluster.

package api

import (
	"time"

	"github.com/forgeyard/forgeyard/cluster"
	"github.com/forgeyard/forgeyard/cluster/access"
	"github.com/forgeyard/forgeyard/cluster/model"
	"github.com/forgeyard/forgeyard/fsm"
	"github.com/forgeyard/forgeyard/roles/client"
)

func askDiagnosis(w *world) {
	c, ctx, since := w.api, w.ctx, time.Now().Add(-time.Hour)
	w.ok(c.Live(ctx))
	w.Await("the daemon is ready", func() bool { _, err := c.Ready(ctx); return err == nil })
	w.ok(nil, c.Get(ctx, "/health", nil, new(client.Text)))
	w.ok(c.Metrics(ctx))
	w.ok(c.OpenAPI(ctx))
	w.ok(c.Version(ctx))
	w.ok(c.Actors(ctx, "", 5))
	w.ok(c.Goroutines(ctx))
	w.ok(c.History(ctx, client.HistoryFilter{Since: since, Limit: 100}))
	w.ok(c.Audit(ctx, client.AuditFilter{Since: since, Limit: 100}))
	askHealth(w)
}

// askHealth calls the health routes. It is called again while nodes are down, because the responses then have other fields and values.
func askHealth(w *world) {
	c, ctx := w.api, w.ctx
	w.ok(c.ClusterStatus(ctx))
	w.ok(c.Members(ctx))
	w.ok(c.Roles(ctx))
	w.ok(c.Versions(ctx))
	w.ok(c.Doctor(ctx))
	w.ok(c.WhyRole(ctx, "scheduler"))
	w.ok(c.WhatIf(ctx, []string{"node-b", "node-c"}))
	w.ok(c.DeployStatus(ctx))
	w.ok(c.Queues(ctx))
}

func askAdministration(w *world) {
	c, ctx := w.admin, w.ctx
	id := must(c.ClusterStatus(ctx))(w).ClusterID.String()
	w.ok(c.ConsoleLink(ctx, model.ConsoleLinkRequest{ReadOnly: true}))
	w.ok(c.CreateServiceToken(ctx, model.ServiceTokenRequest{Name: "ci", Permissions: []access.Permission{"env.deploy:shop/*"}, TTLSeconds: 3600}))
	w.ok(c.ServiceTokens(ctx))
	w.ok(c.RevokeServiceToken(ctx, "ci"))
	w.ok(c.RevokeSessions(ctx, model.SessionRevokeRequest{Name: "alice"}))
	w.refused(c.LoginPage(ctx))
	w.refused(c.Login(ctx, model.LoginRequest{Code: "x", Verifier: "x"}))
	w.refused(c.Logout(ctx, model.LogoutRequest{Token: "x"}))
	w.ok(c.AddMember(ctx, model.AddRequest{Node: cluster.NewNodeID(), Name: "node-d"}))
	w.ok(c.PromoteMember(ctx, model.PromoteRequest{Node: "node-b"}))
	w.ok(c.TransferLeader(ctx, model.MemberRequest{Node: "node-b", DryRun: true}))
	w.ok(c.RemoveMember(ctx, model.MemberRequest{Node: "node-c", DryRun: true}))
	w.ok(c.DrainMember(ctx, model.MemberRequest{Node: "node-c"}))
	w.ok(c.UndrainMember(ctx, model.MemberRequest{Node: "node-c"}))
	w.ok(c.Activate(ctx, model.ActivateRequest{}))
	authority := must(c.Certificates(ctx))(w).Nodes[0].Issuer
	w.ok(c.Revoke(ctx, model.RevokeRequest{Certificates: []fsm.Revocation{{ID: fsm.CertificateID{1}, Expires: fsm.UnixMilli(time.Now().Add(time.Hour).UnixMilli())}}, DryRun: true}))
	w.ok(c.Rotate(ctx, model.RotateRequest{Rotation: fsm.Rotation{From: fsm.CertificateID{1}, To: authority}, DryRun: true}))
	w.ok(c.ExportSnapshot(ctx))
	w.ok(c.Snapshots(ctx))
	w.ok(c.PlanDatabaseRecovery(ctx, 7))
	w.refused(c.RecoverDatabase(ctx, model.DatabaseRecoveryRequest{Confirm: id}))
	w.ok(c.PlanStoreRecovery(ctx))
	w.ok(c.RecoverStore(ctx, model.StoreRecoveryRequest{Confirm: id}))
	w.ok(c.SetMaintenance(ctx, model.MaintenanceRequest{State: fsm.NoScheduling, Reason: "a test", For: "1h"}))
	w.ok(c.Maintenance(ctx))
	for _, n := range w.Nodes[1:] {
		n.Kill()
		<-time.After(10 * time.Second)
		askHealth(w)
	}
}
