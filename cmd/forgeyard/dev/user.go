// This file runs forgeyard commands against a fleet, as a user would, for the example and the demo.

package dev

import (
	"bytes"
	"context"
	"encoding/json"
	"fmt"
	"os"
	"os/exec"
	"strings"

	"github.com/forgeyard/forgeyard/testkit/fleet"
)

// forgeyard runs this binary with args against the fleet, and decodes its JSON output into answer unless that is nil.
func forgeyard(ctx context.Context, f *fleet.Fleet, answer any, args ...string) error {
	exe, err := os.Executable()
	if err != nil {
		return err
	}
	cmd := exec.CommandContext(ctx, exe, args...)
	if answer != nil {
		cmd.Args = append(cmd.Args, "-o", "json")
	}
	for _, n := range f.Nodes() {
		cmd.Args = append(cmd.Args, "--endpoint", n.Endpoint())
	}
	for _, kv := range os.Environ() {
		if !strings.HasPrefix(kv, "FORGEYARD_") { // Drop the shell's FORGEYARD_ variables, which belong to another fleet.
			cmd.Env = append(cmd.Env, kv)
		}
	}
	var stderr bytes.Buffer
	cmd.Stderr = &stderr
	out, err := cmd.Output()
	if err != nil {
		return fmt.Errorf("forgeyard %s: %w\n%s%s", strings.Join(args, " "), err, out, bytes.TrimSpace(stderr.Bytes()))
	}
	if answer == nil {
		return nil
	}
	return json.Unmarshal(out, answer)
}
