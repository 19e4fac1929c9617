// This file creates a repository on the dev fleet's local forge, and a checkout from which the example and the demo push to it.

package dev

import (
	"bytes"
	"context"
	"fmt"
	"os"
	"os/exec"
	"path/filepath"
	"strings"

	"github.com/forgeyard/forgeyard/testkit/fleet"
)

type checkout struct{ dir string }

// newCheckout creates the bare repository NAME.git on the forge named "local", and an empty checkout of it.
func newCheckout(ctx context.Context, f *fleet.Fleet, name string) (checkout, error) {
	c, bare := checkout{filepath.Join(f.Dir(), name)}, filepath.Join(f.GitDir(), name+".git")
	if err := os.MkdirAll(c.dir, 0o700); err != nil {
		return c, err
	}
	// Set the author and other Git settings in the checkout itself, so that pushing works with any user configuration.
	return c, c.gits(ctx,
		[]string{"init", "--quiet", "--bare", "--initial-branch=main", bare}, []string{"init", "--quiet", "--initial-branch=main"},
		[]string{"remote", "add", "origin", bare}, []string{"config", "user.name", "forgeyard dev"}, []string{"config", "user.email", "dev@localhost"},
		[]string{"config", "commit.gpgSign", "false"}, []string{"config", "core.hooksPath", os.DevNull})
}

// push commits the files, pushes main and returns the commit.
func (c checkout) push(ctx context.Context, message string, files map[string][]byte) (string, error) {
	for name, content := range files {
		if err := os.WriteFile(filepath.Join(c.dir, name), content, 0o644); err != nil {
			return "", err
		}
	}
	err := c.gits(ctx, []string{"add", "--all", "--force"}, []string{"commit", "--quiet", "--allow-empty", "--message", message},
		[]string{"push", "--quiet", "--set-upstream", "origin", "main"})
	if err != nil {
		return "", err
	}
	return c.git(ctx, "rev-parse", "HEAD")
}

func (c checkout) gits(ctx context.Context, commands ...[]string) error {
	for _, args := range commands {
		if _, err := c.git(ctx, args...); err != nil {
			return err
		}
	}
	return nil
}

func (c checkout) git(ctx context.Context, args ...string) (string, error) {
	cmd := exec.CommandContext(ctx, "git", args...)
	var stderr bytes.Buffer
	cmd.Dir, cmd.Stderr = c.dir, &stderr
	out, err := cmd.Output()
	if err != nil {
		return "", fmt.Errorf("git %s: %w: %s", args[0], err, bytes.TrimSpace(stderr.Bytes()))
	}
	return strings.TrimSpace(string(out)), nil
}
