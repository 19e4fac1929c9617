// This file implements the demo's stage for builds, which kills the SourceCoordinator between a push and its run.

package dev

import (
	"context"
	"fmt"
)

const demoPushes = 4 // Git pushes in each attempt of this demo stage

func (d *demoRun) killAmidPushes(ctx context.Context, v victim, n int) (err error) {
	if n == 1 {
		if d.checkout, err = newCheckout(ctx, d.fleet, "app"); err != nil {
			return err
		}
		if err := forgeyard(ctx, d.fleet, nil, "repo", "add", "local", "app"); err != nil {
			return err
		}
	}
	// Wait until the fleet has seen each push, because two pushes between two polls would create only one build.
	push := func(ctx context.Context) error {
		for range demoPushes {
			commit, err := d.checkout.push(ctx, "a change", map[string][]byte{".forgeyard.yaml": []byte("jobs: {test: {run: echo $FORGEYARD_COMMIT}}\n")})
			if err != nil {
				return err
			}
			d.pushed++
			if err := d.holds(ctx, `SELECT EXISTS (SELECT FROM forge.builds WHERE commit = $1)`, commit); err != nil {
				return err
			}
		}
		return nil
	}
	second := d.pushed + 2
	var interrupted bool
	err = d.during(ctx, v, push, `SELECT EXISTS (SELECT FROM forge.builds WHERE number >= $1)`, second)
	if err == nil {
		d.killed(v, fmt.Sprintf("after it had seen push %d of %d", second, d.pushed))
		err = d.holds(ctx, `SELECT bool_and(finished_at IS NOT NULL) FROM forge.builds`)
	}
	if err == nil { // The build was still unfinished when the next coordinator took over.
		err = d.fleet.Query(ctx, `SELECT b.finished_at > f.raised_at AND b.created_at < f.raised_at
			FROM forge.builds b, coordination.fence f WHERE b.number = $1 AND f.role = 5`,
			[]any{second}, &interrupted)
	}
	if err == nil && !interrupted {
		return errMissed
	} else if err == nil {
		d.print("failover", "epoch %d began build %d, and its successor finished it", v.epoch, second)
	}
	return err
}

// holds waits until a query returns true.
func (d *demoRun) holds(ctx context.Context, sql string, args ...any) error {
	return until(ctx, func() (ok bool, err error) {
		err = d.fleet.Query(ctx, sql, args, &ok)
		return ok, err
	})
}

func (d *demoRun) checkBuilds(ctx context.Context) error {
	var builds, commits, succeeded, runs int
	err := d.fleet.Query(ctx, `SELECT count(*), count(DISTINCT commit), count(*) FILTER (WHERE state = 'succeeded'),
		(SELECT count(*) FROM forge.runs WHERE submitted_by = 'repository:app') FROM forge.builds`, nil, &builds, &commits, &succeeded, &runs)
	if err != nil {
		return err
	}
	d.print("builds", "%d pushes, %d builds, %d runs, %d succeeded", d.pushed, builds, runs, succeeded)
	if builds != d.pushed || commits != builds || succeeded != builds || runs != builds {
		return fmt.Errorf("not every push has exactly one successful build and one run")
	}
	return nil
}
