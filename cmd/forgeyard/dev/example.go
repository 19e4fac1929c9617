// This file contains the example of `forgeyard dev --example`: a small web service is pushed, built, released and deployed.

package dev

import (
	"bytes"
	"context"
	"crypto/rand"
	"fmt"
	"io"
	"io/fs"
	"net/http"
	"os"
	"os/exec"
	"path/filepath"
	"slices"
	"strconv"
	"strings"
	"time"

	"github.com/forgeyard/forgeyard/cmd/forgeyard/examples"
	release "github.com/forgeyard/forgeyard/roles/release/model"
	runs "github.com/forgeyard/forgeyard/roles/runner/model"
	service "github.com/forgeyard/forgeyard/roles/service/model"
	"github.com/forgeyard/forgeyard/roles/source/model"
	"github.com/forgeyard/forgeyard/testkit/fleet"
)

const (
	exampleName    = "hello" // the name of the repository and of the project
	exampleChannel = exampleName + "/stable"
	exampleDomain  = exampleName + ".localhost"
)

type example struct {
	fleet    *fleet.Fleet
	out      io.Writer
	checkout checkout
	commit   string
	build    model.Build
	site     site
}

// runExample runs the example's steps in order, prints a line for each, and stops at the first failure.
func runExample(ctx context.Context, out io.Writer, f *fleet.Fleet) error {
	e := &example{fleet: f, out: out}
	for _, step := range []struct {
		subject, state string
		do             func(context.Context) (detail string, err error)
	}{
		{"repository", "added", e.add},
		{"environment", "set", e.setEnvironment},
		{"secret", "set", e.setSecret},
		{"git push", "done", e.push},
		{"build", "succeeded", e.awaitBuild},
		{"promotion", "published", e.awaitPromotion},
		{"rollout", "live", e.awaitRollout},
		{"domain", "ready", func(ctx context.Context) (string, error) { return awaitDomain(ctx, f, exampleDomain) }},
	} {
		began := time.Now()
		detail, err := step.do(ctx)
		if err != nil {
			return fmt.Errorf("%s: %w", step.subject, err)
		}
		fmt.Fprintf(out, "  + %-11s %-9s %4.1fs   %s\n", step.subject, step.state, time.Since(began).Seconds(), detail)
	}
	for _, url := range e.site.urls {
		text, err := visit(ctx, url)
		if err != nil {
			return err
		}
		fmt.Fprintf(out, "    %s   %s\n", url, text)
	}
	fmt.Fprintf(out, "Push a change and watch it arrive, in the 2nd shell:\n  cd %s\n  sed -i s/Hello/Hi/ "+
		"main.go && git commit -qam 'Say hi' && git push -q\n  forgeyard env status %s --watch\n  curl %s\n",
		e.checkout.dir, e.site.name, e.site.urls[0])
	return nil
}

func (e *example) add(ctx context.Context) (detail string, err error) {
	if e.checkout, err = newCheckout(ctx, e.fleet, exampleName); err != nil {
		return "", err
	}
	if err := forgeyard(ctx, e.fleet, nil, "release", "channel", "set", exampleChannel, "--publish", "downloads"); err != nil {
		return "", err
	}
	add := []string{"repo", "add", "local", exampleName, "--release", "main=" + exampleChannel}
	return "forgeyard " + strings.Join(add, " "), forgeyard(ctx, e.fleet, nil, add...)
}

func (e *example) setEnvironment(ctx context.Context) (detail string, err error) {
	e.site, err = newSite(ctx, e.fleet, exampleName+"/dev", 8080, "domains: ["+exampleDomain+"]\nfollow: "+exampleChannel+"\n")
	return "forgeyard env set " + e.site.file, err
}

func (e *example) setSecret(ctx context.Context) (string, error) {
	file := filepath.Join(e.fleet.Dir(), "admin.token")
	if err := os.WriteFile(file, []byte(rand.Text()+"\n"), 0o600); err != nil {
		return "", err
	}
	set := []string{"secret", "set", "ADMIN_TOKEN", "--env", e.site.name, "--from-file", file}
	return "forgeyard " + strings.Join(set, " "), forgeyard(ctx, e.fleet, nil, set...)
}

func (e *example) push(ctx context.Context) (string, error) {
	cache, err := exec.CommandContext(ctx, "go", "env", "GOCACHE").Output()
	if err != nil {
		return "", fmt.Errorf("the example is written in Go, and go env fails: %w", err)
	}
	// Generate go.mod here. It cannot be embedded with the other files, because it would make their folder a separate module.
	files := map[string][]byte{"go.mod": []byte("module hello\n\ngo 1.22\n")}
	entries, err := fs.ReadDir(examples.Hello, "hello")
	for _, entry := range entries {
		if err == nil {
			files[entry.Name()], err = fs.ReadFile(examples.Hello, "hello/"+entry.Name())
		}
	}
	if err != nil {
		return "", err
	}
	// Use the user's Go build cache, in which the standard library is already compiled.
	const file = ".forgeyard.yaml"
	files[file] = bytes.Replace(files[file], []byte("/tmp/hello-go-cache"), []byte(strconv.Quote(strings.TrimSpace(string(cache)))), 1)
	e.commit, err = e.checkout.push(ctx, "Say hello", files)
	return fmt.Sprintf("main at %s, from %s", model.ShortCommit(e.commit), e.checkout.dir), err
}

func (e *example) get(ctx context.Context, path string, answer any) error {
	return e.fleet.Nodes()[0].Call(ctx, http.MethodGet, path, nil, answer)
}

func (e *example) awaitBuild(ctx context.Context) (string, error) {
	told := map[string]bool{}
	err := until(ctx, func() (bool, error) {
		var list model.BuildList
		if err := e.get(ctx, "/v1/builds?repository="+exampleName, &list); err != nil || len(list.Builds) == 0 {
			return false, err
		}
		if e.build = list.Builds[0]; e.build.Run == "" {
			return e.build.State.Final(), nil
		}
		var run runs.Run
		err := e.get(ctx, "/v1/runs/"+e.build.Run, &run)
		for _, j := range run.Jobs {
			if j.State.Ended() && !told[j.Name] {
				told[j.Name] = true
				fmt.Fprintf(e.out, "    %-11s %-9s %4.1fs   %s\n", "job "+j.Name, j.State, took(j).Seconds(), lastOutputLine(j))
			}
		}
		return e.build.State.Final(), err
	})
	if err == nil && (e.build.State != model.Succeeded || len(e.build.Releases) == 0) {
		err = fmt.Errorf("the build did not succeed or made no release; its state is %s: %s; see: forgeyard build why %s",
			e.build.State, e.build.Reason, exampleName)
	}
	if err != nil {
		return "", err
	}
	return fmt.Sprintf("%s#%d made the release %s", exampleName, e.build.Number, e.build.Releases[0].Version), nil
}

func (e *example) awaitPromotion(ctx context.Context) (string, error) {
	var p release.Promotion
	err := until(ctx, func() (bool, error) {
		err := e.get(ctx, "/v1/promotions/"+e.build.Releases[0].Promotion, &p)
		return p.State.Final(), err
	})
	if err == nil && p.State != release.Published {
		err = fmt.Errorf("the promotion was not published; its state is %s: %s", p.State, p.Reason)
	}
	return fmt.Sprintf("%s -> %s in %s", exampleChannel, p.Version, filepath.Join(e.fleet.Downloads(), exampleName)), err
}

func (e *example) awaitRollout(ctx context.Context) (string, error) {
	var env service.Environment
	err := until(ctx, func() (bool, error) {
		env = service.Environment{}
		if err := e.get(ctx, "/v1/environments/"+e.site.name, &env); err != nil {
			return false, err
		}
		if r := env.Latest; r != nil && r.State.Final() {
			return false, fmt.Errorf("the rollout did not go live; its state is %s: %s; see: forgeyard env receipt %s", r.State, r.Reason, e.site.name)
		}
		return env.Live != nil && !slices.ContainsFunc(env.Hosts, func(h service.HostStatus) bool { return !h.Current }), nil
	})
	return fmt.Sprintf("%s follows %s, on %d hosts", e.site.name, exampleChannel, len(env.Hosts)), err
}

// took returns the duration of the job's last attempt.
func took(j runs.Job) time.Duration {
	if len(j.Leases) == 0 || j.Leases[len(j.Leases)-1].Duration == nil {
		return 0
	}
	return time.Duration(*j.Leases[len(j.Leases)-1].Duration)
}

// lastOutputLine is the last line of a failed job's output.
func lastOutputLine(j runs.Job) string {
	if j.State == runs.JobSucceeded || len(j.Leases) == 0 {
		return j.Reason
	}
	lines := strings.Split(strings.TrimSpace(j.Leases[len(j.Leases)-1].OutputTail), "\n")
	return lines[len(lines)-1]
}
