// This file defines how each stage of the demo interrupts its coordinator, and what must hold afterwards.

package dev

import (
	"context"
	"errors"
	"fmt"
	"net/http"
	"os"
	"path/filepath"
	"strconv"
	"strings"
	"time"

	"github.com/forgeyard/forgeyard/roles/deploy/deploytest"
	deploymodel "github.com/forgeyard/forgeyard/roles/deploy/model"
	"github.com/forgeyard/forgeyard/roles/release/model"
	"github.com/forgeyard/forgeyard/testkit/fleet"
)

const (
	demoJobs  = 200 // jobs in each attempt
	demoBatch = 10  // jobs of one run
	demoPoll  = 50 * time.Millisecond
)

// until polls the function done until it returns true or an error.
func until(ctx context.Context, done func() (bool, error)) error {
	for {
		if ok, err := done(); ok || err != nil {
			return err
		}
		select {
		case <-ctx.Done():
			return ctx.Err()
		case <-time.After(demoPoll):
		}
	}
}

// during sends a request, and concurrently kills the victim daemon at the given moment. It returns an error as soon as the request or the kill fails.
func (d *demoRun) during(ctx context.Context, v victim, request func(context.Context) error, moment string, args ...any) error {
	ctx, cancel := context.WithCancel(ctx)
	defer cancel()
	results := make(chan error, 2)
	go func() { results <- d.fleet.KillWhen(ctx, v.Node, moment, args...) }()
	go func() { results <- request(ctx) }()
	if err := <-results; err != nil {
		cancel()
		<-results
		return err
	}
	return <-results
}

func (d *demoRun) killAmidJobs(ctx context.Context, v victim, n int) error {
	for i := range demoJobs / demoBatch {
		if _, err := d.fleet.Submit(ctx, i, fleet.ShellRun(fmt.Sprintf("demo-%d-%02d", n, i+1), demoBatch, "sleep 0.1; echo done")); err != nil {
			return err
		}
	}
	d.print("submitted", "%d jobs", demoJobs)
	earlier := (n - 1) * demoJobs
	if err := d.fleet.WaitFinished(ctx, earlier+demoJobs/2); err != nil {
		return err
	}
	if err := v.Kill(); err != nil {
		return err
	}
	killed := time.Now()
	var before, leasedAfter int
	if err := d.fleet.Query(ctx, `SELECT count(*) - $1 FROM forge.jobs WHERE finished_at IS NOT NULL`, []any{earlier}, &before); err != nil {
		return err
	}
	d.killed(v, fmt.Sprintf("after %d of %d jobs", before, demoJobs))
	if err := d.fleet.WaitTerminal(ctx); err != nil {
		return err
	}
	if err := d.fleet.Query(ctx, `SELECT count(*) FROM forge.leases WHERE epoch > $1`, []any{int64(v.epoch)}, &leasedAfter); err != nil {
		return err
	}
	if leasedAfter == 0 {
		return errMissed
	}
	took, epoch, err := d.fleet.FirstLeaseAbove(ctx, v.epoch, killed)
	if err != nil {
		return err
	}
	if took < 0 { // The role had already moved to another daemon before the kill.
		return errMissed
	}
	d.print("failover", "%.2fs from the kill to the first lease; epoch %d -> %d", took.Seconds(), v.epoch, epoch)
	return nil
}

func (d *demoRun) checkJobs(ctx context.Context) error {
	v, err := d.fleet.Check(ctx)
	if err != nil {
		return err
	}
	d.print("jobs", "%d submitted, %d succeeded, %d starts in the agents' journals, %d duplicates, %d overlaps",
		v.Submitted, v.Succeeded, v.Starts, v.Duplicates, v.Overlaps)
	problems := v.Problems()
	if v.Starts != v.Submitted || v.Succeeded != v.Submitted {
		problems = append(problems, "not every job started once and succeeded")
	}
	if len(problems) > 0 {
		return errors.New(strings.Join(problems, "; "))
	}
	return nil
}

func (d *demoRun) killAmidPromotion(ctx context.Context, v victim, n int) error {
	version := fmt.Sprintf("1.%d.0", n)
	if err := forgeyard(ctx, d.fleet, nil, "release", "create", "demo", version, "--file", d.exe); err != nil {
		return err
	}
	if n == 1 { // Publish an initial release, so that the channel already has a visible version when the next promotion is interrupted.
		for _, args := range [][]string{
			{"release", "channel", "set", "demo/stable", "--publish", "downloads"},
			{"release", "create", "demo", "1.0.0", "--file", d.exe},
			{"release", "promote", "demo", "1.0.0", "--to", "stable", "--wait"},
		} {
			if err := forgeyard(ctx, d.fleet, nil, args...); err != nil {
				return err
			}
		}
	}
	var p model.Promotion
	err := d.during(ctx, v, func(ctx context.Context) error {
		return forgeyard(ctx, d.fleet, &p, "release", "promote", "demo", version, "--to", "stable", "--idempotency-key", version)
	}, `SELECT EXISTS (SELECT FROM forge.promotions WHERE version = $1 AND seq IS NOT NULL)`, version)
	if err != nil {
		return err
	}
	d.killed(v, "after it began to publish "+version)
	read := func() error {
		return d.fleet.Query(ctx, `SELECT state, epoch FROM forge.promotions WHERE id = $1`, []any{p.ID}, &p.State, &p.Epoch)
	}
	if err := read(); err != nil {
		return err
	}
	interrupted := p.State == model.Promoting && p.Epoch == uint64(v.epoch)
	if err := until(ctx, func() (bool, error) { err := read(); return p.State != model.Promoting, err }); err != nil {
		return err
	}
	switch {
	case p.State != model.Published:
		return fmt.Errorf("promotion %s was not published; its state is %s", p.ID, p.State)
	case !interrupted || p.Epoch == uint64(v.epoch):
		return errMissed
	}
	d.print("failover", "%s is %s; epoch %d began it, epoch %d finished it", version, p.State, v.epoch, p.Epoch)
	return nil
}

func (d *demoRun) checkChannel(ctx context.Context) error {
	published, err := d.fleet.CheckChannels(ctx)
	if err != nil {
		return err
	}
	if published < 2 {
		return fmt.Errorf("only %d promotions are published", published)
	}
	d.print("channel", "demo/stable has one chain of %d promotions; the publisher's pointer and files agree", published)
	return nil
}

// modules writes a bundle with two tiny policy modules, and returns its path and revision. It needs no Go toolchain.
func (d *demoRun) modules(version string) (file, revision string, err error) {
	data := deploytest.Artifact(version)
	file = filepath.Join(d.fleet.Dir(), "modules-"+version+".tar")
	return file, deploytest.Revision(data), os.WriteFile(file, data, 0o600)
}

// deploy deploys a version of the policy modules without killing any daemon.
func (d *demoRun) deploy(ctx context.Context, version string) error {
	file, _, err := d.modules(version)
	if err != nil {
		return err
	}
	if _, err := d.converged(ctx); err != nil {
		return err
	}
	return forgeyard(ctx, d.fleet, nil, "deploy", "apply", file)
}

func (d *demoRun) killAmidDeployment(ctx context.Context, v victim, n int) error {
	if n == 1 { // Deploy a first version, so that a rollback has modules to restore.
		if err := d.deploy(ctx, "0"); err != nil {
			return err
		}
	}
	file, revision, err := d.modules(strconv.Itoa(n))
	if err != nil {
		return err
	}
	prior, err := d.converged(ctx)
	if err != nil {
		return err
	}
	var t deploymodel.Target
	// The query waits until the deployment is past its canary phase. It also matches a deployment that finished without any coordinator starting it.
	err = d.during(ctx, v, func(ctx context.Context) error {
		return forgeyard(ctx, d.fleet, &t, "deploy", "apply", file, "--no-wait", "--idempotency-key", revision)
	}, `SELECT EXISTS (SELECT FROM forge.deploy_targets t LEFT JOIN forge.deployments d ON d.target_id = t.id
		WHERE t.revision = $1 AND (d.phase NOT IN ('prepare', 'canary') OR t.state NOT IN ('built', 'deploying')))`, revision)
	if err != nil {
		return err
	}
	d.killed(v, "after its canary had the new modules")
	survivor := d.fleet.Nodes()[0]
	if survivor == v.Node {
		survivor = d.fleet.Nodes()[1]
	}
	err = until(ctx, func() (bool, error) {
		err := survivor.Call(ctx, http.MethodGet, "/v1/deployments/"+t.ID, nil, &t)
		return t.State.Final(), err
	})
	switch {
	case err != nil:
		return err
	case t.Receipt == nil:
		return fmt.Errorf("deployment %s has no receipt; its state is %s: %s", t.ID, t.State, t.Cause)
	case t.Deployment.Epoch != v.epoch || t.Receipt.Epoch == v.epoch:
		return errMissed
	}
	d.print("failover", "the receipt says %s (%s); epoch %d began it, epoch %d ended it", t.State, t.Receipt.FailureCode, v.epoch, t.Receipt.Epoch)
	if err := v.Resume(ctx); err != nil {
		return err
	}
	live, err := d.converged(ctx)
	if err == nil && live != prior {
		err = fmt.Errorf("the fleet runs %s after a rollback to %s", live, prior)
	}
	if err == nil {
		d.print("rolled back", "all daemons run %.19s again", live)
	}
	return err
}

func (d *demoRun) redeploy(ctx context.Context) error {
	if err := d.deploy(ctx, "final"); err != nil {
		return err
	}
	d.print("deployed", "the next revision is live")
	return nil
}

// converged waits until every daemon is ready, and returns the revision of the last deployment that
// went live. It fails if a ready daemon runs any other revision.
func (d *demoRun) converged(ctx context.Context) (revision string, err error) {
	err = d.fleet.Query(ctx, `SELECT coalesce((SELECT artifact_sha256 FROM forge.deploy_receipts
		WHERE outcome = 'live' ORDER BY completed_at DESC LIMIT 1), '')`, nil, &revision)
	if err != nil {
		return "", err
	}
	for _, n := range d.fleet.Nodes() {
		if err := until(ctx, func() (bool, error) { return n.Call(ctx, http.MethodGet, "/readyz", nil, nil) == nil, nil }); err != nil {
			return "", fmt.Errorf("%s is not ready: %w", n.Name, err)
		}
		if revision == "" {
			continue
		}
		var answer deploymodel.HookResult
		if err := n.Call(ctx, http.MethodPost, deploytest.VersionHook, struct{}{}, &answer); err != nil {
			return "", err
		}
		if runs := deploytest.Revision(deploytest.Artifact(answer.Message)); runs != revision {
			return "", fmt.Errorf("%s runs %s, but the receipt names %s", n.Name, runs, revision)
		}
	}
	return revision, d.fleet.WaitHealthy(ctx)
}

func (d *demoRun) checkRevision(ctx context.Context) error {
	revision, err := d.converged(ctx)
	if err == nil {
		d.print("revision", "the modules of all %d daemons answer as %.19s, which the receipt names", len(d.fleet.Nodes()), revision)
	}
	return err
}
