// This file pushes the repository and waits for its release to be published.

package main

import (
	"context"
	"fmt"
	"net/http"
	"os"
	"os/exec"
	"path/filepath"
	"strings"
	"time"

	release "github.com/forgeyard/forgeyard/roles/release/model"
	"github.com/forgeyard/forgeyard/roles/source/model"
	"github.com/forgeyard/forgeyard/transport/backoff"
)

// shareGoSettings returns a PATH for the agents. The go command on that PATH uses this user's caches, flags and module proxy.
// Without it, a job would download and compile everything, because it has an empty home directory and none of its agent's variables.
func shareGoSettings(ctx context.Context, dir string) (string, error) {
	tool, err := exec.LookPath("go")
	if err != nil {
		return "", err
	}
	settings, err := exec.CommandContext(ctx, tool, "env", "GOCACHE", "GOMODCACHE", "GOFLAGS", "GOPROXY", "GOSUMDB").Output()
	if err != nil {
		return "", fmt.Errorf("go env: %w", err)
	}
	if err := os.Mkdir(dir, 0o700); err != nil {
		return "", err
	}
	if err := os.WriteFile(filepath.Join(dir, "settings"), append(settings, tool+"\n"...), 0o600); err != nil {
		return "", err
	}
	const script = `#!/bin/sh
{ for name in GOCACHE GOMODCACHE GOFLAGS GOPROXY GOSUMDB; do read -r "$name"; export "$name"; done; read -r tool; } <"${0%/*}/settings"
exec "$tool" "$@"
`
	return "PATH=" + dir + string(os.PathListSeparator) + os.Getenv("PATH"), os.WriteFile(filepath.Join(dir, "go"), []byte(script), 0o700)
}

func git(ctx context.Context, args ...string) error {
	if out, err := exec.CommandContext(ctx, "git", args...).CombinedOutput(); err != nil {
		return fmt.Errorf("git %s: %w: %s", strings.Join(args, " "), err, out)
	}
	return nil
}

// release pushes HEAD, and returns the version of its release once that is published.
func (d dogfood) release(ctx context.Context) (version string, err error) {
	bare := filepath.Join(d.GitDir(), "forgeyard.git")
	if err := git(ctx, "init", "--quiet", "--bare", "--initial-branch=main", bare); err != nil {
		return "", err
	}
	err = d.cli(ctx, strings.Fields("release channel set forgeyard/stable --publish downloads"),
		strings.Fields("repo add local forgeyard --release main=forgeyard/stable"))
	if err != nil {
		return "", err
	}
	fmt.Printf("\n$ git push %s HEAD:refs/heads/main\n", bare)
	if err := git(ctx, "push", "--quiet", "--no-verify", bare, "HEAD:refs/heads/main"); err != nil {
		return "", err
	}
	var list model.BuildList
	err = d.await(ctx, "/v1/builds?repository=forgeyard", &list, func() bool { return len(list.Builds) > 0 && list.Builds[0].State.Final() })
	if err == nil {
		err = d.cli(ctx, strings.Fields("build list forgeyard"))
	}
	if err != nil {
		return "", err
	}
	build := list.Builds[0]
	if build.State != model.Succeeded || len(build.Releases) == 0 {
		return "", fmt.Errorf("the build is %s and has made no release: %s", build.State, build.Reason)
	}
	var promotion release.Promotion
	err = d.await(ctx, "/v1/promotions/"+build.Releases[0].Promotion, &promotion, func() bool { return promotion.State.Final() })
	if err == nil && promotion.State != release.Published {
		err = fmt.Errorf("the promotion is %s: %s", promotion.State, promotion.Reason)
	}
	return promotion.Version, err
}

// await polls an API document until the function done returns true. Its timeout exceeds those of the build's jobs.
func (d dogfood) await(ctx context.Context, path string, document any, done func() bool) error {
	ctx, cancel := context.WithTimeout(ctx, 25*time.Minute)
	defer cancel()
	for {
		if err := d.Nodes()[0].Call(ctx, http.MethodGet, path, nil, document); err != nil || done() {
			return err
		}
		if err := backoff.Sleep(ctx, 500*time.Millisecond); err != nil {
			return fmt.Errorf("wait for %s: %w", path, err)
		}
	}
}
