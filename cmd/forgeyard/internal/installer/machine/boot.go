// This file identifies the current boot of a machine.

package machine

import (
	"context"
	"fmt"
	"os"
	"strings"
)

// Boot describes the current boot of a machine.
type Boot struct {
	ID         string   // ID changes with every reboot.
	Stopping   bool     // Stopping reports that the machine is shutting down.
	Inhibitors []string // Inhibitors lists the programs that forbid a shutdown, such as apt while it installs packages.
	Local      bool     // Local reports that this program runs on the machine.
}

// Boot implements Machines.
func (s Shell) Boot(ctx context.Context, host string) (Boot, error) {
	out, err := s.Run(ctx, host, boot, nil)
	if err != nil {
		return Boot{}, err
	}
	var b Boot
	for line := range strings.Lines(string(out)) {
		switch fact, value, _ := strings.Cut(strings.TrimSpace(line), " "); fact {
		case "boot":
			b.ID = value
		case "stopping":
			b.Stopping = true
		case "inhibitor":
			b.Inhibitors = append(b.Inhibitors, value)
		}
	}
	if b.ID == "" {
		return b, fmt.Errorf("%s did not report its boot id", host)
	}
	// Compare boot IDs to tell whether host is the local machine. That works even if its address is not on a local interface.
	b.Local = b.ID == localBootID() || needsNoLogin(ctx, host)
	return b, nil
}

// localBootID returns the id that boot.sh prints on this machine, or "" if the machine has no /proc.
func localBootID() string {
	kernel, _ := os.ReadFile("/proc/sys/kernel/random/boot_id")
	stat, _ := os.ReadFile("/proc/1/stat")
	const startTime = 19 // the index of the start time in /proc/1/stat, counted from the field after the program's name
	fields := strings.Fields(string(stat[strings.LastIndexByte(string(stat), ')')+1:]))
	if len(fields) <= startTime {
		return ""
	}
	return strings.TrimSpace(string(kernel)) + "/" + fields[startTime]
}
