// The tour of `forgeyard dev --example`: pipeline, release, promotion, deployment, and a run started by a webhook.

package dev

import (
	"context"
	"crypto/hmac"
	"crypto/sha256"
	"encoding/json"
	"fmt"
	"io"
	"net/http"
	"os"
	"path/filepath"
	"strings"
	"time"

	"github.com/forgeyard/forgeyard/roles/deploy"
	"github.com/forgeyard/forgeyard/roles/release/model"
	"github.com/forgeyard/forgeyard/roles/runner"
	"github.com/forgeyard/forgeyard/testkit/fleet"
)

// What the tour releases and deploys.
const (
	tourProject = "forgeyard"
	tourVersion = "0.1.0"
	tourModules = "cmd/forgeyard/examples/modules"
	tourPush    = `{"ref":"refs/heads/main","after":"9fceb02d0ae598e95dc970b74767f19372d61af8","repository":{"full_name":"example/app"}}`
)

type tour struct {
	fleet *fleet.Fleet
	run   string // of the pipeline
}

// runTour takes the steps in order, with a line for each, and stops at the first that fails.
func runTour(ctx context.Context, out io.Writer, f *fleet.Fleet) (err error) {
	t := tour{fleet: f}
	if t.run, err = runPipeline(ctx, out, f); err != nil {
		return err
	}
	for _, step := range []struct {
		subject, state string
		do             func(context.Context) (detail string, err error)
	}{
		{"release", "created", t.release},
		{"promotion", "published", t.promote},
		{"modules", "built", t.buildModules},
		{"deployment", "live", t.deploy},
		{"webhook", "succeeded", t.push},
	} {
		began := time.Now()
		detail, err := step.do(ctx)
		if err != nil {
			return fmt.Errorf("%s: %w", step.subject, err)
		}
		fmt.Fprintf(out, "  + %-10s %-9s %5.1fs   %s\n", step.subject, step.state, time.Since(began).Seconds(), detail)
	}
	return nil
}

func (t tour) release(ctx context.Context) (string, error) {
	err := forgeyard(ctx, t.fleet, nil, "release", "create", tourProject, tourVersion, "--from-run", t.run)
	return tourProject + " " + tourVersion + ", the binary that the pipeline built", err
}

func (t tour) promote(ctx context.Context) (string, error) {
	if err := forgeyard(ctx, t.fleet, nil, "release", "channel", "set", tourProject+"/stable", "--publish", "downloads"); err != nil {
		return "", err
	}
	var p model.Promotion
	err := forgeyard(ctx, t.fleet, &p, "release", "promote", tourProject, tourVersion, "--to", "stable", "--wait")
	return fmt.Sprintf("%s/%s -> %s in %s", p.Project, p.Channel, p.Version, filepath.Join(t.fleet.Downloads(), tourProject)), err
}

func (t tour) artifact() string { return filepath.Join(t.fleet.Dir(), "modules.tar") }

func (t tour) buildModules(ctx context.Context) (string, error) {
	return tourModules, forgeyard(ctx, t.fleet, nil, "deploy", "build", tourModules, "--out", t.artifact())
}

func (t tour) deploy(ctx context.Context) (string, error) {
	var target deploy.Target
	if err := forgeyard(ctx, t.fleet, &target, "deploy", "apply", t.artifact()); err != nil {
		return "", err
	}
	return fmt.Sprintf("%s on %d daemons, without a restart", strings.Join(target.Modules, " and "), len(target.Receipt.ExpectedNodes)), nil
}

// push sends a push event, signed as GitHub signs it, and waits for the run that the hook module starts.
func (t tour) push(ctx context.Context) (string, error) {
	secret, err := os.ReadFile(t.fleet.HookSecretFile())
	if err != nil {
		return "", err
	}
	mac := hmac.New(sha256.New, secret)
	mac.Write([]byte(tourPush))
	req, err := http.NewRequestWithContext(ctx, http.MethodPost, t.fleet.Nodes()[0].Endpoint()+"/v1/hooks/push", strings.NewReader(tourPush))
	if err != nil {
		return "", err
	}
	req.Header.Set("Content-Type", "application/json")
	req.Header.Set("X-Hub-Signature-256", fmt.Sprintf("sha256=%x", mac.Sum(nil)))
	resp, err := http.DefaultClient.Do(req)
	if err != nil {
		return "", err
	}
	defer resp.Body.Close()
	body, err := io.ReadAll(resp.Body)
	if err != nil {
		return "", err
	}
	var result deploy.HookResult
	if json.Unmarshal(body, &result) != nil || result.Run == "" {
		return "", fmt.Errorf("the hook started no run: %s: %s", resp.Status, body)
	}
	run, err := t.fleet.WaitRun(ctx, result.Run)
	if err != nil {
		return "", err
	}
	if run.State != runner.RunSucceeded {
		return "", fmt.Errorf("run %s %s", run.ID, run.State)
	}
	return fmt.Sprintf("a signed push started run %s (%s)", run.ID, run.Name), nil
}
