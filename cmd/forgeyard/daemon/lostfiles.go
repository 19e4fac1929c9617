// This file produces doctor's findings about files that are missing from this daemon's machine.

package daemon

import (
	"errors"
	"io/fs"
	"os"
	"slices"
	"strings"

	"github.com/forgeyard/forgeyard/cluster/health"
)

const (
	codeLostRaftFile = "FY-CHECK-073"
	codeLostUnits    = "FY-CHECK-074"
)

func (c *consensus) lostFiles() (found []health.Finding) {
	if c.raft == nil {
		return nil
	}
	name := c.self.Name
	if file := c.raft.LostFile(); file != "" {
		fix := "stop no daemon, and replace this one: forgeyard explain " + codeLostRaftFile
		if len(c.backend.View().Members) == 1 {
			fix = "before this daemon stops, save its state: forgeyard cluster snapshot export raft.snapshot; then see: forgeyard explain " + codeLostRaftFile
		}
		found = append(found, health.Finding{
			Code: codeLostRaftFile, Severity: health.SeverityFailure, Subject: name, Summary: name + ": the daemon runs, but could not start again",
			Evidence: file + " was deleted or replaced", Fix: fix,
		})
	}
	if files := missingKeeperFiles(c.cfg.DataDir); len(files) > 0 {
		found = append(found, health.Finding{
			Code: codeLostUnits, Severity: health.SeverityWarning, Subject: name, Summary: name + ": files that stop its services in order are missing",
			Evidence: strings.Join(files, ", "), Fix: "with the program of the fleet's own release, run: forgeyard fleet apply",
		})
	}
	return found
}

// missingKeeperFiles checks for the systemd files that make the keeper stop in the right order, and lists those
// that are missing. It returns nil unless `forgeyard fleet` installed this daemon and the machine has a keeper.
func missingKeeperFiles(dataDir string) []string {
	root, standard := strings.CutSuffix(dataDir, "/var/lib/forgeyard")
	exists := func(path string) bool {
		_, err := os.Stat(root + path)
		return !errors.Is(err, fs.ErrNotExist)
	}
	const keeper = "/etc/systemd/system/forgeyard-keeper.service"
	if !standard || !exists("/opt/forgeyard/owner") || !exists(keeper) {
		return nil
	}
	return slices.DeleteFunc([]string{"/etc/systemd/system/forgeyard-runtime.target", keeper + ".d/10-stop.conf"}, exists)
}
