// This file computes how each machine differs from the fleet's folder.

package plan

import (
	"cmp"
	"fmt"
	"maps"
	"slices"
	"strings"

	"github.com/forgeyard/forgeyard/cmd/forgeyard/internal/setup"
)

// Action is what the installer plans to do with a file on a machine.
type Action string

// These are the values of Action.
const (
	Add      Action = "add"
	Update   Action = "update"
	Delete   Action = "delete"
	Keep     Action = "keep"     // The file was edited on the machine, and has not changed in the fleet's folder.
	Conflict Action = "conflict" // The file was changed both on the machine and in the fleet's folder.
)

// Change describes a file that differs between a machine and the fleet's folder.
type Change struct {
	Path   string   `json:"path"`
	Action Action   `json:"action"`
	Lines  []string `json:"lines,omitempty"` // Lines is the diff of a configuration or unit, with the prefixes "- " and "+ ".
}

// HostPlan is what `forgeyard fleet apply` would do on one host.
type HostPlan struct {
	Host    string       `json:"host"`
	New     bool         `json:"new"`             // true if Forgeyard is not installed on the machine yet
	Image   string       `json:"image,omitempty"` // the SHA-256 of the host's Forgeyard binary
	Changes []Change     `json:"changes"`
	Start   []setup.Unit `json:"start"`
	Restart []setup.Unit `json:"restart"`
	Renew   []Renewal    `json:"renew,omitempty"`
	Notes   []string     `json:"notes"`
	Problem string       `json:"problem,omitempty"` // why apply would refuse

	machine           Machine
	renewalUnfinished bool // the folder has a renewed certificate that an interrupted command did not install
}

// writes reports whether `fleet apply` must copy files to the machine.
func (h HostPlan) writes() bool {
	return len(h.Start) > 0 || slices.ContainsFunc(h.Changes, func(c Change) bool { return c.Action != Keep })
}

// Current reports whether the host is up to date, so that `forgeyard fleet apply` has nothing to do there.
func (h HostPlan) Current() bool {
	return !h.writes() && len(h.Restart)+len(h.Renew) == 0 && h.Problem == ""
}

// compare returns the differences between the machines and the fleet's folder, as a plan without steps. If overwrite is true, the folder's files replace
// files that were edited on a machine.
func compare(f Facts, overwrite bool) Plan {
	p := Plan{Hosts: []HostPlan{}, Problems: []string{}, Notes: f.Notes, Remarks: slices.Clone(f.Notes), Image: liveImage(f.Daemons)}
	p.LeftOut = f.LeftOut
	for _, m := range f.LeftOut {
		p.Notes = append(slices.Clip(p.Notes), strings.TrimPrefix(m.Warning, "warning: "))
	}
	if f.Admin.Due {
		p.Renew = []Renewal{{f.Admin.File, f.Admin.Expires, f.Admin}}
	}
	for _, host := range f.Dropped {
		p.Problems = append(p.Problems, fmt.Sprintf("%s has lost a role in fleet.yaml; put it back, or run: forgeyard fleet remove %[1]s", host))
	}
	if len(f.Machines) > 0 && !slices.ContainsFunc(f.Machines, Machine.Reached) && f.HasBackup {
		p.Problems = append(p.Problems, RecoveryAdvice)
	}
	for _, m := range f.Machines {
		h := f.compareMachine(m, overwrite)
		if h.Problem != "" {
			p.Problems = append(p.Problems, h.Host+": "+h.Problem)
		}
		if h.Image != "" && p.Image != "" && h.Image != p.Image {
			h.Notes = append(h.Notes, "it has another binary than most daemons; see: forgeyard fleet upgrade")
		}
		p.Hosts = append(p.Hosts, h)
	}
	if len(p.Problems) > 0 {
		p.Refusal = ErrBlocked.Because("no machine was changed: %s", strings.Join(p.Problems, "; "))
	}
	return p
}

// liveImage returns the digest of the binary that most daemons have, or "" if none is installed.
func liveImage(daemons []Machine) (live string) {
	count := map[string]int{}
	for _, m := range daemons {
		if image := m.State.Image; image != "" {
			if count[image]++; count[image] > count[live] {
				live = image
			}
		}
	}
	return live
}

// Obstacle returns why no command can work on the machine, and advice on how to resolve that. Both are "" if nothing is in the way.
func (m Machine) Obstacle() (cause, advice string) {
	switch {
	case !m.Reached():
		return "cannot be inspected: " + m.Unreachable + "; it needs ssh, as root or with sudo without a password",
			"Name the other machines to continue without it; if it has a new address, see: forgeyard fleet move --help"
	case m.State.Owner != "" && !m.IsOurs():
		return "this machine is installed already, as " + m.State.Owner + "; give a machine one name in one fleet",
			fmt.Sprintf("If it has a new address, run: forgeyard fleet move OLD=%s. "+
				"To drop this name and leave the machine unchanged: forgeyard fleet remove %[1]s", m.Host)
	}
	return "", ""
}

func (f Facts) foreignKeysProblem() string {
	return "it has keys for secrets that did not come from this folder, which may be an old copy; copy its " + setup.SecretKeysPath + " to " + f.KeysFile
}

// keepKeys returns an error if applying the fleet folder would replace a machine's keys for stored
// secrets. The flag --overwrite does not disable this check.
func (f Facts) keepKeys() error {
	for _, m := range f.Machines {
		if m.ForeignKeys {
			return ErrBlocked.Because("no machine was changed: %s: %s", m.Host, f.foreignKeysProblem())
		}
	}
	return nil
}

func (f Facts) compareMachine(m Machine, overwrite bool) HostPlan {
	h := HostPlan{
		Host: m.Host, New: m.IsEmpty(), Image: m.State.Image, machine: m,
		Changes: []Change{}, Start: []setup.Unit{}, Restart: []setup.Unit{}, Notes: append([]string{}, m.Notes...),
	}
	if cause, advice := m.Obstacle(); cause != "" {
		h.Problem = cause + ". " + advice
		return h
	}
	if m.lacksItsAddress() {
		h.Problem = m.addressProblem()
		return h
	}
	if m.ForeignKeys && !overwrite {
		h.Problem = f.foreignKeysProblem()
		return h
	}
	changed := h.planFiles(overwrite)
	h.Problem = cmp.Or(h.Problem, h.firewallProblem())
	for _, r := range m.Roles {
		h.planUnits(r.Units(), changed)
	}
	if f.HasBackup {
		h.Notes = append(h.Notes, m.BackupNotes()...)
	}
	h.planRenewals()
	return h
}

// planFiles adds the machine's file changes to the plan, and returns the systemd units whose files change.
func (h *HostPlan) planFiles(overwrite bool) map[setup.Unit]bool {
	m, changed := h.machine, map[setup.Unit]bool{}
	for _, file := range m.Files {
		change := Change{Path: file.Path, Action: m.actionFor(file.Path, overwrite)}
		if change.Action == "" {
			continue
		}
		if change.Action == Conflict {
			h.Problem = file.Path + " was edited on the machine, and the folder has another change for it; " +
				"put the edit into the folder, or drop it with --overwrite"
		}
		if have, shown := m.State.Texts[file.Path]; shown {
			change.Lines = differingLines(have, string(file.Content))
		}
		h.Changes = append(h.Changes, change)
		changed[file.Unit] = changed[file.Unit] || change.Action != Keep
	}
	for _, path := range slices.Sorted(maps.Keys(m.State.Recorded)) {
		if m.Wanted(path) == "" {
			h.Changes = append(h.Changes, Change{Path: path, Action: Delete})
			// Restart a daemon after deleting one of its configuration files. If the file turns out to be needed,
			// the first daemon fails to restart while the other daemons still have the file.
			changed[setup.DaemonUnit] = changed[setup.DaemonUnit] || strings.HasPrefix(path, "/etc/forgeyard/")
		}
	}
	return changed
}

// BackupNotes says what a daemon's machine lacks in order to take the fleet's backup.
func (m Machine) BackupNotes() (notes []string) {
	const unable = "it cannot take the fleet's backup: "
	switch {
	case !m.Has(setup.Daemon):
		return nil
	case m.CannotBackUp != "": // Prefer the reason that the daemon reports, because the daemon also checks the versions of the backup tools.
		return []string{unable + m.CannotBackUp}
	}
	for _, program := range m.State.Lacks {
		notes = append(notes, unable+"install "+program)
	}
	return notes
}

// actionFor returns what happens to a file, or "" if it is already current on the host. install.sh decides in the same
// way.
func (m Machine) actionFor(path string, overwrite bool) Action {
	want, released := m.Wanted(path), m.Released[path]
	installed, recorded := m.State.Recorded[path]
	if !recorded {
		installed = released
	}
	switch have := m.State.Files[path]; {
	case have == want:
		return ""
	case have == "":
		return Add
	case have == installed || have == released || overwrite:
		return Update
	case want == installed:
		return Keep
	}
	return Conflict
}

const keeperWaits = "the keeper's change takes effect at its next start; that restarts the services, " +
	"so it is left to you: forgeyard fleet upgrade BINARY --restart-keepers"

const keeperReaddressed = "the keeper takes its new private address without a restart"

// addressVariable begins the line of the keeper's unit that has the host's private address.
const addressVariable = "Environment=FORGEYARD_PRIVATE_ADDRESS="

// keeperChange returns the planned change of the keeper's systemd unit, which has no lines if there is none.
func (h *HostPlan) keeperChange() Change {
	if i := slices.IndexFunc(h.Changes, func(c Change) bool { return strings.HasSuffix(c.Path, "/"+string(setup.KeeperUnit)) }); i >= 0 {
		return h.Changes[i]
	}
	return Change{}
}

// onlyReaddresses reports whether the host's private address is all that changes in the keeper's systemd
// unit. Such a change needs no restart, because install.sh can pass the address to the running keeper.
func (h *HostPlan) onlyReaddresses() bool {
	if h.machine.State.Units[setup.KeeperUnit].Outdated {
		return false
	}
	getsAddress := false
	for _, line := range h.keeperChange().Lines {
		dropsLocalAddress := strings.HasPrefix(line, "- ") && strings.HasSuffix(line, " dev lo scope host")
		switch {
		case strings.HasPrefix(line, "+ "+addressVariable):
			getsAddress = true
		case strings.HasPrefix(line, "- "+addressVariable), strings.HasPrefix(line, "+ #"), dropsLocalAddress:
		default:
			return false
		}
	}
	return getsAddress
}

func (h *HostPlan) planUnits(units []setup.Unit, changed map[setup.Unit]bool) {
	for _, unit := range units {
		switch outdated := changed[unit] || h.machine.State.Units[unit].Outdated; {
		case !h.machine.State.Runs(unit):
			h.Start = append(h.Start, unit)
		case outdated && unit == setup.KeeperUnit && h.onlyReaddresses():
			h.Notes = append(h.Notes, keeperReaddressed)
		case outdated && unit == setup.KeeperUnit:
			h.Notes = append(h.Notes, keeperWaits)
		case outdated:
			h.Restart = append(h.Restart, unit)
		}
	}
}

// differingLines lists the lines that only one of the two texts has.
func differingLines(have, want string) (lines []string) {
	old, next := strings.Split(have, "\n"), strings.Split(want, "\n")
	for _, side := range []struct {
		mark       string
		own, other []string
	}{{"- ", old, next}, {"+ ", next, old}} {
		for _, line := range side.own {
			if !slices.Contains(side.other, line) {
				lines = append(lines, side.mark+strings.TrimSpace(line))
			}
		}
	}
	return lines
}
