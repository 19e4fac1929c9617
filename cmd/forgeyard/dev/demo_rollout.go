// This file implements the demo's stage for services, which kills the DeploymentCoordinator during a rollout while requests reach every host.

package dev

import (
	"context"
	"errors"
	"fmt"
	"net/http"
	"os"
	"os/signal"
	"path/filepath"
	"sync"
	"syscall"
	"time"

	"github.com/spf13/cobra"

	"github.com/forgeyard/forgeyard/roles/service/model"
)

// demoServiceCommand is the service that the demo deploys. It answers with its version.
func demoServiceCommand() *cobra.Command {
	return &cobra.Command{
		Use: "service", Short: "Be the service that the demo deploys", Hidden: true, Args: cobra.NoArgs,
		RunE: func(*cobra.Command, []string) error {
			signal.Reset(os.Interrupt, syscall.SIGTERM) // The CLI catches these signals, but the keeper stops a service with SIGTERM.
			return http.ListenAndServe("127.0.0.1:"+os.Getenv("PORT"), http.HandlerFunc(func(w http.ResponseWriter, _ *http.Request) {
				fmt.Fprint(w, os.Getenv("FORGEYARD_VERSION"))
			}))
		},
	}
}

// deployService releases a version of the service and waits until every host serves it.
func (d *demoRun) deployService(ctx context.Context, version string) error {
	file := filepath.Join(d.fleet.Dir(), model.DefaultServiceFile)
	if err := os.WriteFile(file, fmt.Appendf(nil, "run: [%q, demo, service]\nhealth: {steady: 300ms}\n", d.exe), 0o644); err != nil {
		return err
	}
	if err := forgeyard(ctx, d.fleet, nil, "release", "create", "web", version, "--file", file); err != nil {
		return err
	}
	d.rollout = model.Rollout{}
	return forgeyard(ctx, d.fleet, &d.rollout, "env", "deploy", d.site.name, version, "--wait")
}

func (d *demoRun) killAmidRollout(ctx context.Context, v victim, n int) (err error) {
	if n == 1 {
		if err := labelHosts(ctx, d.fleet); err != nil {
			return err
		}
		if d.site, err = newSite(ctx, d.fleet, "web/demo", 0, ""); err != nil {
			return err
		}
		if err := d.deployService(ctx, "1.0.0"); err != nil {
			return err
		}
	}
	version, stop := fmt.Sprintf("1.%d.0", n), d.visitAll(ctx)
	err = d.during(ctx, v, func(ctx context.Context) error { return d.deployService(ctx, version) },
		`SELECT EXISTS (SELECT FROM forge.rollouts WHERE version = $1 AND progress->>'phase' IN ('apply', 'verify', 'commit'))`, version)
	requests, failure := stop()
	if err = errors.Join(err, failure); err != nil {
		return err
	}
	if d.rollout.Receipt.Epoch == uint64(v.epoch) {
		return errMissed
	}
	d.killed(v, "while the hosts started "+version)
	d.print("failover", "epoch %d began the rollout and epoch %d finished it; all %d requests meanwhile were answered",
		v.epoch, d.rollout.Receipt.Epoch, requests)
	return nil
}

// visitAll keeps sending requests to every host until the returned function is called, or a request fails.
func (d *demoRun) visitAll(ctx context.Context) (stop func() (requests int, failure error)) {
	var visiting sync.WaitGroup
	requests, failure, done := 0, error(nil), make(chan struct{})
	visiting.Go(func() {
		for ; failure == nil; requests++ {
			select {
			case <-done:
				return
			case <-time.After(5 * time.Millisecond):
				_, failure = visit(ctx, d.site.urls[requests%len(d.site.urls)])
			}
		}
	})
	return func() (int, error) {
		close(done)
		visiting.Wait()
		return requests, failure
	}
}

func (d *demoRun) checkHosts(ctx context.Context) error {
	for _, url := range d.site.urls {
		if version, err := visit(ctx, url); err != nil || version != d.rollout.Receipt.Version {
			return errors.Join(err, fmt.Errorf("%s serves %q, but the rollout's receipt records version %s", url, version, d.rollout.Receipt.Version))
		}
	}
	var rollouts, receipts int
	if err := d.fleet.Query(ctx, `SELECT count(*), (SELECT count(*) FROM forge.rollout_receipts) FROM forge.rollouts`, nil, &rollouts, &receipts); err != nil {
		return err
	}
	d.print("service", "%d rollouts, %d receipts; all %d hosts serve %s, as the last one says", rollouts, receipts, len(d.site.urls), d.rollout.Receipt.Version)
	if rollouts != receipts {
		return errors.New("not every rollout has exactly one receipt")
	}
	return nil
}
