// This file implements Lab, which compiles test binaries with and without a planted fault, and runs their tests.

package mutants

import (
	"bytes"
	"context"
	"errors"
	"fmt"
	"os"
	"os/exec"
	"path/filepath"
	"slices"
	"strings"
	"time"

	"github.com/forgeyard/forgeyard/migrations/mutant"
)

// testTimeout ends a test that hangs; a mutant that only makes a test hang has not been caught. Random histories take minutes.
const testTimeout = 15 * time.Minute

// Lab caches compiled test binaries, and their results without a planted fault. It is not safe for concurrent use.
type Lab struct {
	root     string            // the root folder of the module
	dir      string            // where the binaries are
	binaries map[string]string // by package
	clean    map[Test]Run
}

// NewLab returns a Lab for the Go module that contains the working directory. The Lab writes the binaries that it compiles to dir.
func NewLab(ctx context.Context, dir string) (*Lab, error) {
	out, err := exec.CommandContext(ctx, "go", "list", "-m", "-f", "{{.Dir}}").Output()
	if err != nil {
		return nil, fmt.Errorf("find the module: %w", err)
	}
	return &Lab{root: strings.TrimSpace(string(out)), dir: dir, binaries: map[string]string{}, clean: map[Test]Run{}}, nil
}

// Compile builds a package's test binary from the unmutated source, and returns its path. The binary is cached for later calls.
func (l *Lab) Compile(ctx context.Context, pkg string) (string, error) {
	if b, done := l.binaries[pkg]; done {
		return b, nil
	}
	b := filepath.Join(l.dir, strings.ReplaceAll(pkg, "/", "-")+".test")
	if err := l.goCommand(ctx, "test", "-c", "-vet=off", "-tags=e2e", "-o", b, "./"+pkg); err != nil {
		return "", err
	}
	l.binaries[pkg] = b
	return b, nil
}

func (l *Lab) goCommand(ctx context.Context, args ...string) error {
	cmd := exec.CommandContext(ctx, "go", args...)
	cmd.Dir = l.root
	if out, err := cmd.CombinedOutput(); err != nil {
		return fmt.Errorf("go %s: %w\n%s", strings.Join(args, " "), err, out)
	}
	return nil
}

// Try runs a case's test twice: on the original code, and with the planted fault. It returns nil if
// the first run passes and the second detects the fault.
func (l *Lab) Try(ctx context.Context, c Case) (t Trial, err error) {
	dir, err := os.MkdirTemp(l.dir, string(c.Mutant))
	if err != nil {
		return t, err
	}
	defer func() { err = errors.Join(err, os.RemoveAll(dir)) }()
	overlay, err := c.writeOverlay(l.root, dir)
	if err != nil {
		return t, err
	}
	if _, known := l.clean[c.Test]; !known {
		binary, err := l.Compile(ctx, c.Test.Package)
		if err != nil {
			return t, err
		}
		clean, err := l.run(ctx, binary, c, dir)
		if err != nil {
			return t, err
		}
		l.clean[c.Test] = clean
	}
	t.Clean = l.clean[c.Test]
	binary := filepath.Join(dir, "mutant.test")
	if err := l.goCommand(ctx, "test", "-c", "-vet=off", "-tags=e2e", "-overlay="+overlay, "-o", binary, "./"+c.Test.Package); err != nil {
		return t, err
	}
	if t.Planted, err = l.run(ctx, binary, c, dir, "-overlay="+overlay); err != nil {
		return t, err
	}
	return t, t.verdict()
}

// run runs the test of a Case. A failing test is not reported as an error. If the test starts real
// daemons, run first compiles forgeyard into dir with the given flags.
func (l *Lab) run(ctx context.Context, binary string, c Case, dir string, buildFlags ...string) (Run, error) {
	cmd := exec.CommandContext(ctx, binary, "-test.run="+c.Test.Run, "-test.v", "-test.count=1", "-test.timeout="+testTimeout.String())
	cmd.Dir = filepath.Join(l.root, c.Test.Package)
	cmd.Env = append(os.Environ(), "RAPID_SHRINKTIME=0s") // The fault is known, so its history needs no shrinking.
	if c.Mutant == mutant.OrderNotResumed {
		product := filepath.Join(dir, "forgeyard")
		if err := l.goCommand(ctx, slices.Concat([]string{"build", "-o", product}, buildFlags, []string{"./cmd/forgeyard"})...); err != nil {
			return Run{}, err
		}
		cmd.Env = append(cmd.Env, "FORGEYARD_BIN="+product)
	}
	var out bytes.Buffer
	cmd.Stdout, cmd.Stderr = &out, &out
	start := time.Now()
	err := cmd.Run()
	r := Run{Output: out.String(), Took: time.Since(start), Failed: err != nil}
	var exit *exec.ExitError
	if err != nil && !errors.As(err, &exit) {
		return r, fmt.Errorf("run %s: %w", binary, err)
	}
	return r, ctx.Err()
}
