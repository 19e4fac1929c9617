// This file tests the routes of runs, agents, releases, builds and deployments.

package api

import (
	"bytes"
	"encoding/json"
	"io"
	"path/filepath"
	"strings"

	"github.com/stretchr/testify/require"

	clustermodel "github.com/forgeyard/forgeyard/cluster/model"
	"github.com/forgeyard/forgeyard/roles/artifact/model"
	"github.com/forgeyard/forgeyard/roles/client"
	"github.com/forgeyard/forgeyard/roles/deploy/deploytest"
	deploy "github.com/forgeyard/forgeyard/roles/deploy/model"
	release "github.com/forgeyard/forgeyard/roles/release/model"
	runner "github.com/forgeyard/forgeyard/roles/runner/model"
	source "github.com/forgeyard/forgeyard/roles/source/model"
	"github.com/forgeyard/forgeyard/testkit/internal/pushes"
)

func askRuns(w *world) {
	c, ctx := w.api, w.ctx
	job := runner.JobSpec{Name: "build", Argv: []string{"build"}, Outputs: []runner.Output{{Name: "app", Path: "app"}}}
	w.run = must(c.SubmitRun(ctx, "", runner.RunSpec{Name: "first", Jobs: []runner.JobSpec{job}}))(w).ID
	w.Await("the run succeeds", func() bool { return must(c.Run(ctx, w.run))(w).State == runner.RunSucceeded })
	var log, output bytes.Buffer
	require.NoError(w.t, c.CopyLog(ctx, &log, &client.Log{Run: w.run, Job: "build", Follow: true}))
	require.Contains(w.t, log.String(), "hello")
	w.ok(c.Outputs(ctx, w.run))
	require.NoError(w.t, c.ReadOutput(ctx, w.run, "build", "app", func(r io.Reader) error { _, err := output.ReadFrom(r); return err }))
	w.ok(c.UploadSource(ctx, model.DigestOf(output.Bytes()), bytes.NewReader(output.Bytes())))

	waiting := must(c.SubmitRun(ctx, "", runner.RunSpec{Name: "second", Jobs: []runner.JobSpec{{Name: "gpu", Run: "true", Labels: []string{"gpu"}}}}))(w)
	w.ok(c.WhyRun(ctx, waiting.ID))
	w.ok(c.Queues(ctx))
	w.ok(c.CancelRun(ctx, waiting.ID, runner.CancelRequest{Reason: "no GPU"}))
	w.ok(c.RerunRun(ctx, "", w.run, runner.RerunRequest{Jobs: []string{"build"}}))
	w.ok(c.Runs(ctx, client.RunFilter{Name: "f*", State: runner.RunSucceeded, Queue: runner.DefaultQueue, Page: client.Page{Limit: 1}}))
	w.refused(c.Run(ctx, "unknown"))

	var cursor string
	ofRun := client.RunEvents(w.run, func(e client.Event) error { cursor = e.ID; return nil })
	ofRun.Past = true
	require.NoError(w.t, c.Events(ctx, ofRun))
	later := client.FleetEvents("", func(e client.Event) error { _, err := e.Decode(); return err })
	later.Past, later.After = true, cursor
	require.NoError(w.t, c.Events(ctx, later))

	w.ok(c.Collect(ctx, model.CollectRequest{}))
	w.ok(c.LastCollection(ctx))

	w.ok(c.FleetBackup(ctx))
	w.ok(w.admin.LostReleases(ctx))
	w.ok(w.admin.SwitchFleetBackupOff(ctx))
	_, notSetUp := w.admin.RequestFleetBackup(ctx, clustermodel.FleetBackupRequest{})
	require.ErrorContains(w.t, notSetUp, "no backup of itself")
	_, local := w.admin.SetUpFleetBackup(ctx, clustermodel.FleetBackupSettings{Repository: "/backups"})
	require.ErrorContains(w.t, local, "would be lost")
	_, empty := w.admin.StoreFolder(ctx, clustermodel.FolderArchive{})
	require.ErrorContains(w.t, empty, "needs content")
}

func askAgents(w *world) {
	c, ctx, why := w.api, w.ctx, runner.AgentRequest{Reason: "a test"}
	id := must(c.Agents(ctx))(w).Agents[0].ID
	w.ok(c.Agent(ctx, id))
	w.ok(c.DrainAgent(ctx, id, why))
	w.ok(c.UndrainAgent(ctx, id, why))
	w.ok(c.QuarantineAgent(ctx, id, why))
	w.ok(c.ReleaseAgent(ctx, id, why))
	leaving := w.StartAgent("leaving", 1, executor)
	w.Await("the agent connects", func() bool { return len(must(c.Agents(ctx))(w).Agents) == 2 })
	leaving.Stop()
	w.Await("the agent is away", func() bool { return must(c.Agent(ctx, "leaving"))(w).State == runner.AgentAway })
	w.ok(c.RemoveAgent(ctx, "leaving", why))
	w.ok(c.SetAgentPool(ctx, id, runner.PoolRequest{}))
}

func askReleases(w *world) {
	c, ctx := w.api, w.ctx
	file := must(c.UploadReleaseFile(ctx, model.DigestOf([]byte("notes")), strings.NewReader("notes")))(w)
	for _, version := range []string{"1", "2", "3"} {
		w.ok(c.CreateRelease(ctx, release.CreateRequest{Project: "app", Version: version, Run: w.run, Files: []release.File{{Name: "notes", Size: file.Size, Digest: file.Digest}}}))
	}
	w.ok(c.Releases(ctx, "app", client.Page{Limit: 2}))
	w.ok(c.Release(ctx, "app", "1"))
	w.ok(c.PlanShipment(ctx, "app/production", "stable", strings.Repeat("a", 40)))
	w.ok(nil, c.DownloadCLI(ctx, "", io.Discard))
	w.ok(c.Notifications(ctx))
	w.refused(c.TestNotification(ctx, release.NotificationTest{}))
	w.ok(c.SetChannel(ctx, "app", "stable", release.ChannelRequest{Approvals: new(1)}))
	var p release.Promotion
	for _, version := range []string{"1", "2"} {
		p = must(c.Promote(ctx, "", "app", "stable", release.PromoteRequest{Version: version}))(w)
		w.ok(w.admin.ApprovePromotion(ctx, p.ID))
		w.Await("the promotion ends", func() bool { return must(c.Promotion(ctx, p.ID))(w).State.Final() })
	}
	w.refused(c.RetryPromotion(ctx, "", p.ID))
	w.refused(c.AbandonPromotion(ctx, p.ID))
	w.refused(c.RollBackChannelFrom(ctx, "", "app", "stable", "1"))
	w.ok(c.CancelPromotion(ctx, must(c.RollBackChannel(ctx, "", "app", "stable"))(w).ID))
	rejected := must(w.admin.RejectPromotion(ctx, must(c.RollBackChannel(ctx, "", "app", "stable"))(w).ID, release.RejectRequest{Reason: "not today"}))(w)
	require.Equal(w.t, []string{"Cancelled", "rejected: not today"}, []string{string(rejected.State), rejected.Reason})
	w.ok(w.admin.RejectPromotion(ctx, rejected.ID, release.RejectRequest{}))
	w.refused(w.admin.ApprovePromotion(ctx, rejected.ID))
	w.refused(w.admin.RejectPromotion(ctx, p.ID, release.RejectRequest{}))
	w.ok(c.Channels(ctx, "app"))
	w.ok(c.Channel(ctx, "app", "stable", client.Page{}))
	w.ok(c.PruneReleases(ctx, release.PruneRequest{Project: "app", Keep: new(1), DryRun: true}))
	w.ok(c.DeleteRelease(ctx, "app", "3", release.DeleteRequest{}))
}

func askBuilds(w *world) {
	const shop = "acme/shop"
	c, ctx := w.api, w.ctx
	repo := pushes.NewRepo(w.t, filepath.Join(w.dir, "git", shop+".git"))
	repo.Commit("refs/heads/main", "", pushes.Files{".forgeyard.yaml": "jobs: {test: {argv: [wait]}}"})
	w.ok(c.AddRepository(ctx, source.AddRequest{Forge: "work", Name: shop}))
	w.Await("the first poll", func() bool { return must(c.Repository(ctx, shop))(w).PolledAt != nil })
	w.ok(c.SetRepositoryRights(ctx, shop, source.RightsRequest{Labels: &[]string{"linux"}}))
	w.ok(c.NotifyRepository(ctx, shop))
	w.ok(c.Repositories(ctx))
	id := must(c.StartBuild(ctx, "", source.StartRequest{Repository: shop, Ref: "main"}))(w).ID
	w.Await("the build has a run", func() bool { return must(c.Build(ctx, id))(w).Run != "" })
	w.ok(c.WhyBuild(ctx, id))
	w.ok(c.BuildChanges(ctx, id, id))
	w.ok(c.WhyRef(ctx, shop, "main", ""))
	w.refused(c.ApproveBuild(ctx, id))
	w.ok(c.CancelBuild(ctx, id))
	w.Await("the build ends", func() bool { return must(c.Build(ctx, id))(w).State.Final() })
	w.ok(c.RerunBuild(ctx, "", id, runner.RerunRequest{}))
	w.ok(c.Builds(ctx, client.BuildFilter{Repository: shop, Ref: "main", Page: client.Page{Limit: 1}}))
	w.ok(c.RemoveRepository(ctx, shop))
}

func askDeployments(w *world) {
	c, ctx := w.api, w.ctx
	conclude := func(d deploy.TargetDocument, err error) string {
		require.NoError(w.t, err)
		w.Await("the deployment ends", func() bool { return must(c.Deployment(ctx, d.ID))(w).State.Final() })
		return d.ID
	}
	bundle := deploytest.Pack(map[string][]byte{"hook.push": deploytest.Answering(`{}`), "docs.catalog": []byte(`{"guide": "# Guide"}`)})
	w.ok(c.DeployStatus(ctx))
	w.ok(c.PlanDeployment(ctx, bundle))
	id := conclude(c.Deploy(ctx, "", bundle))
	w.ok(c.DeployStatus(ctx))
	w.ok(c.PublicStatus(ctx))
	w.ok(c.LiveManifest(ctx))
	w.ok(c.CallHook(ctx, "push", json.RawMessage(`{}`)))
	for _, page := range must(c.Documentation(ctx))(w).Pages {
		w.ok(c.DocumentationPage(ctx, page))
	}
	w.refused(c.PauseDeployment(ctx, id))
	w.refused(c.ResumeDeployment(ctx, id))
	conclude(c.AbortDeployment(ctx, must(c.Deploy(ctx, "", deploytest.Artifact("2")))(w).ID))
	conclude(c.RollBackDeployment(ctx, "", deploy.RollbackRequest{Empty: true}))
	conclude(w.admin.ForceRollback(ctx, "", deploy.RollbackRequest{}))
	w.ok(c.Deployments(ctx, client.Page{Limit: 3}))
	w.ok(c.UploadImage(ctx, strings.NewReader("an image")))
	w.ok(c.Migrations(ctx))
	w.ok(c.MigrateUp(ctx))
}
