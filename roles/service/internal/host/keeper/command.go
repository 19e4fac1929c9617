// Running a command of a revision with its variables and secrets.

package keeper

import (
	"context"
	"errors"
	"fmt"
	"io"
	"io/fs"
	"maps"
	"path/filepath"
	"strings"
	"time"

	"github.com/forgeyard/forgeyard/roles/internal/secrets"
	runs "github.com/forgeyard/forgeyard/roles/runner/model"
	"github.com/forgeyard/forgeyard/roles/service/internal/host/output"
	"github.com/forgeyard/forgeyard/roles/service/internal/wire"
	"github.com/forgeyard/forgeyard/roles/service/model"
)

func (k *keeper) readSecretFile(environment, name string) (string, error) {
	if !runs.ValidSecretName(name) {
		return "", fmt.Errorf("%q is not a valid name for a secret", name)
	}
	file := filepath.Join(k.Secrets, environment, name)
	value, err := secrets.Read(file)
	switch {
	case errors.Is(err, fs.ErrNotExist):
		return "", noSecretFile{fmt.Errorf("%s store it with forgeyard secret set %s --env %s, or write it to %s", wire.NoSecret(name), name, environment, file)}
	case err != nil:
		return "", fmt.Errorf("the secret %s cannot be used: %w", name, err)
	}
	return value, nil
}

// runCommand completes c and runs it. Its output goes, masked, to the environment's log and to last.
func (e *environment) runCommand(ctx context.Context, rev model.Revision, c Command, last *output.Tail) error {
	values, err := e.readSecrets(rev)
	if err != nil {
		return err
	}
	env := map[string]string{}
	for _, part := range []map[string]string{rev.Env, values, c.Env, {
		"FORGEYARD_ENVIRONMENT": e.name, "FORGEYARD_VERSION": rev.Version, "FORGEYARD_REVISION": rev.ID,
		"FORGEYARD_HOST": e.Host, "FORGEYARD_DATA": e.folder.data(),
	}} {
		maps.Copy(env, part)
	}
	lines := e.output.Writer(source(rev, c.Name), last)
	if c.Purpose != Check { // checks repeat, and would fill the log
		for _, warning := range secrets.Warnings(values) {
			_, _ = fmt.Fprintf(lines, "== warning: %s\n", warning)
		}
	}
	var masked io.Writer = lines
	if c.copy != nil {
		masked = io.MultiWriter(lines, c.copy)
	}
	masker := secrets.NewMasker(masked, values)
	defer lines.Flush()
	defer masker.Flush()
	c.Env, c.Dir, c.Data, c.Output, c.Grace = env, e.folder.revision(rev.ID), e.folder.data(), masker, time.Duration(rev.Service.Drain)
	c.Writable, c.SignalMain = rev.Service.Writable, rev.Service.Signal == model.SignalMain
	c.Image = e.folder.imageOf(rev)
	if a := c.Attached; a != nil { // its output is its caller's own, and stays out of the environment's log
		out, errs := secrets.NewMasker(c.copy, values), secrets.NewMasker(c.copy, values)
		defer out.Flush()
		defer errs.Flush()
		a.Output, a.Errors = io.MultiWriter(a.Output, out), io.MultiWriter(a.Errors, errs)
	}
	return e.Machine.Run(ctx, c)
}

// source begins a line of output: the version, and the name of the process or the task if it has one.
func source(rev model.Revision, name string) string {
	return strings.TrimSpace(rev.Version + " " + name)
}

// runOnce runs a command that is expected to end.
func (e *environment) runOnce(ctx context.Context, rev model.Revision, purpose Purpose, argv []string, timeout time.Duration, last *output.Tail) error {
	ctx, cancel := context.WithTimeoutCause(ctx, timeout, fmt.Errorf("it did not end within %s", timeout))
	defer cancel()
	err := e.runCommand(ctx, rev, Command{Purpose: purpose, Argv: argv, Until: time.Now().Add(timeout + time.Duration(rev.Service.Drain)), Started: func() {}}, last)
	if ctx.Err() != nil {
		err = context.Cause(ctx)
	}
	if err != nil {
		return fmt.Errorf("%s: %w", purpose, err)
	}
	return nil
}
