// Planning: what each host has, and how that differs from the folder.

package installer

import (
	"context"
	"encoding/base64"
	"errors"
	"fmt"
	"maps"
	"os"
	"path/filepath"
	"slices"
	"strings"

	"golang.org/x/sync/errgroup"

	"github.com/forgeyard/forgeyard/cmd/forgeyard/internal/setup"
)

// Action is what happens to a file.
type Action string

// The actions.
const (
	Add      Action = "add"
	Update   Action = "update"
	Delete   Action = "delete"
	Keep     Action = "keep"     // it was edited on the machine, and the folder has no change for it
	Conflict Action = "conflict" // it was edited on the machine, and in the folder too
)

// Change is a file that differs.
type Change struct {
	Path   string   `json:"path"`
	Action Action   `json:"action"`
	Lines  []string `json:"lines,omitempty"` // of a configuration or unit: "- " before those that go, "+ " before those that come
}

// HostPlan is what apply would do on one host.
type HostPlan struct {
	Host    string       `json:"host"`
	New     bool         `json:"new"`             // nothing is installed
	Image   string       `json:"image,omitempty"` // SHA-256 of its binary
	Changes []Change     `json:"changes"`
	Start   []setup.Unit `json:"start"`
	Restart []setup.Unit `json:"restart"`
	Renew   []Renewal    `json:"renew,omitempty"`
	Notes   []string     `json:"notes"`
	Problem string       `json:"problem,omitempty"` // why apply would refuse

	state             state
	renewalUnfinished bool // the folder has a certificate that an interrupted command has not installed
}

// reached reports whether the machine could be inspected.
func (h HostPlan) reached() bool { return h.state.facts != nil }

// writes reports whether apply must copy files to the host.
func (h HostPlan) writes() bool {
	return len(h.Start) > 0 || slices.ContainsFunc(h.Changes, func(c Change) bool { return c.Action != Keep })
}

// Current reports whether apply has nothing to do on the host.
func (h HostPlan) Current() bool {
	return !h.writes() && len(h.Restart)+len(h.Renew) == 0 && h.Problem == ""
}

// Plan is what apply would do.
type Plan struct {
	Hosts    []HostPlan `json:"hosts"`
	Problems []string   `json:"problems"`        // of the fleet, and of every host
	Renew    []Renewal  `json:"renew,omitempty"` // the folder's admin certificate, if it is due
	Notes    []string   `json:"notes,omitempty"`
}

// state is what inspect.sh has printed.
type state struct {
	image           string
	owner           string // see setup.Fleet.Owner; "" if no install.sh of this release has run
	member          bool   // its daemon has joined, and has its data
	files, recorded setup.Digests
	texts           map[string]string
	facts           map[string]bool // whole lines, such as "running UNIT"
}

func (s state) is(fact string, unit setup.Unit) bool { return s.facts[fact+" "+string(unit)] }

func parseState(out []byte) state {
	s := state{files: setup.Digests{}, recorded: setup.Digests{}, texts: map[string]string{}, facts: map[string]bool{}}
	for line := range strings.Lines(string(out)) {
		switch w := append(strings.Fields(line), "", "", ""); w[0] {
		case "image":
			s.image = w[1]
		case "owner":
			s.owner = strings.TrimSpace(strings.TrimPrefix(line, "owner"))
		case "member":
			s.member = true
		case "file":
			s.files[w[2]] = w[1]
		case "recorded":
			s.recorded[w[2]] = w[1]
		case "text":
			text, _ := base64.StdEncoding.DecodeString(strings.TrimSuffix(w[1], "-")) // it only explains a change
			s.texts[w[2]] = string(text)
		default:
			s.facts[strings.TrimSpace(line)] = true
		}
	}
	return s
}

// Select checks the hosts that a user has named; none means all.
func (in Installer) Select(hosts []string) ([]string, error) {
	for _, host := range hosts {
		if !slices.Contains(in.Machines(), host) {
			return nil, errBlocked.Because("fleet.yaml has no machine %q; it has %s", host, strings.Join(in.Machines(), ", ")).
				Hinted("add one with: forgeyard fleet add")
		}
	}
	return slices.DeleteFunc(in.Machines(), func(host string) bool { return len(hosts) > 0 && !slices.Contains(hosts, host) }), nil
}

// parallelLogins is below the number of simultaneous logins that the sshd of a jump host allows by default.
const parallelLogins = 8

// Plan compares the hosts with the folder. With overwrite, the folder's files replace files that were edited on a host.
func (in Installer) Plan(ctx context.Context, hosts []string, overwrite bool) (Plan, error) {
	p := Plan{Hosts: make([]HostPlan, len(hosts)), Problems: []string{}, Notes: append(in.Certificates().AuthorityNotes(), in.AddressNotes()...)}
	if admin, err := in.Certificates().Admin(); err == nil && admin.Due { // the first call of the fleet reports an unreadable file
		p.Renew = []Renewal{{admin.File, admin.Expires, admin}}
	}
	var looks errgroup.Group
	looks.SetLimit(parallelLogins)
	for i, host := range hosts {
		looks.Go(func() (err error) {
			p.Hosts[i], err = in.planHost(ctx, host, overwrite)
			return err
		})
	}
	if err := errors.Join(looks.Wait(), ctx.Err()); err != nil {
		return p, err
	}
	for _, host := range in.Dropped() {
		p.Problems = append(p.Problems, fmt.Sprintf("%s has lost a role in fleet.yaml; put it back, or run: forgeyard fleet remove %[1]s", host))
	}
	if len(hosts) > 0 && !slices.ContainsFunc(p.Hosts, HostPlan.reached) && in.Backup().HasRecoveryFile() {
		p.Problems = append(p.Problems, recoveryAdvice)
	}
	live := in.liveImage(p)
	for i, h := range p.Hosts {
		if h.Problem != "" {
			p.Problems = append(p.Problems, h.Host+": "+h.Problem)
		}
		if h.Image != "" && live != "" && h.Image != live {
			p.Hosts[i].Notes = append(h.Notes, "it has another binary than most daemons; see: forgeyard fleet upgrade")
		}
	}
	return p, nil
}

// liveImage is the image that most of the daemons in the plan have; "" if none is installed.
func (in Installer) liveImage(p Plan) (live string) {
	count := map[string]int{}
	for _, h := range p.Hosts {
		if in.Has(h.Host, setup.Daemon) && h.Image != "" {
			if count[h.Image]++; count[h.Image] > count[live] {
				live = h.Image
			}
		}
	}
	return live
}

func (in Installer) planHost(ctx context.Context, host string, overwrite bool) (HostPlan, error) {
	h := HostPlan{Host: host, Changes: []Change{}, Start: []setup.Unit{}, Restart: []setup.Unit{}, Notes: in.notesOn(host)}
	manifest, err := in.HostFiles().Manifest(host)
	if err != nil {
		return h, err
	}
	var paths []string
	for _, file := range manifest {
		paths = append(paths, file.Path)
	}
	out, err := run(ctx, host, "inspect", nil, paths...)
	if err != nil {
		h.Problem = "cannot be inspected: " + strings.Join(strings.Fields(err.Error()),
			" ") + "; it needs ssh, as root or with sudo without a password. Name the other machines to go on without it"
		return h, nil
	}
	h.state = parseState(out)
	h.Image, h.New = h.state.image, h.state.image == ""
	if h.state.owner != "" && h.state.owner != in.HostFiles().Owner(host) {
		h.Problem = "this machine is installed already, as " + h.state.owner +
			"; give a machine one name in one fleet. This leaves it as it is: forgeyard fleet remove " + host
		return h, nil
	}
	if problem := in.foreignKeys(h); problem != "" && !overwrite {
		h.Problem = problem
		return h, nil
	}
	changed := map[setup.Unit]bool{}
	for _, file := range manifest {
		want, err := os.ReadFile(filepath.Join(in.HostDir(host), file.Source))
		if err != nil {
			return h, err
		}
		action := h.state.actionFor(file.Path, setup.Digest(want), in.HostFiles().Released(host)[file.Path], overwrite)
		if action == "" {
			continue
		}
		if action == Conflict {
			h.Problem = file.Path + " was edited on the machine, and the folder has another change for it; " +
				"put the edit into the folder, or drop it with --overwrite"
		}
		change := Change{Path: file.Path, Action: action}
		if have, shown := h.state.texts[file.Path]; shown {
			change.Lines = differingLines(have, string(want))
		}
		h.Changes, changed[file.Unit] = append(h.Changes, change), changed[file.Unit] || action != Keep
	}
	for _, path := range slices.Sorted(maps.Keys(h.state.recorded)) {
		if !slices.Contains(paths, path) {
			h.Changes = append(h.Changes, Change{Path: path, Action: Delete})
			// If the settings still need the file, the first restart fails, while the other daemons still have their copies.
			changed[setup.DaemonUnit] = changed[setup.DaemonUnit] || strings.HasPrefix(path, "/etc/forgeyard/")
		}
	}
	for _, r := range setup.Roles() {
		if in.Has(host, r) {
			h.planUnits(r.Units(), changed)
		}
	}
	h.Notes = append(h.Notes, in.backupNotes(ctx, h)...)
	err = in.planRenewals(&h)
	return h, err
}

// owns reports whether this folder has installed a machine under this name. Earlier releases did not record that on the
// machine.
func (in Installer) owns(host string, s state) bool {
	if s.owner == "" {
		return len(in.HostFiles().Released(host)) > 0
	}
	return s.owner == in.HostFiles().Owner(host)
}

// actionFor returns "" for a file that is already current on the host. install.sh decides in the same way.
func (s state) actionFor(path, want, released string, overwrite bool) Action {
	installed, recorded := s.recorded[path]
	if !recorded {
		installed = released
	}
	switch have := s.files[path]; {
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

func (h *HostPlan) planUnits(units []setup.Unit, changed map[setup.Unit]bool) {
	for _, unit := range units {
		switch outdated := changed[unit] || h.state.is("outdated", unit); {
		case !h.state.is("running", unit):
			h.Start = append(h.Start, unit)
		case outdated && unit == setup.KeeperUnit:
			h.Notes = append(h.Notes, "the keeper gets its change at its next start; that restarts the services, "+
				"so it is left to you: forgeyard fleet upgrade BINARY --restart-keepers")
		case outdated:
			h.Restart = append(h.Restart, unit)
		}
	}
}

func (in Installer) notesOn(host string) []string {
	notes := append([]string{}, in.HostFiles().DockerNotes(host)...)
	for _, path := range in.HostFiles().Overrides(host) {
		notes = append(notes, path+" was edited, so it no longer follows the fleet's description; delete it to have it generated")
	}
	return notes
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

func (p Plan) refusal() error {
	if len(p.Problems) == 0 {
		return nil
	}
	return errBlocked.Because("no machine was changed: %s", strings.Join(p.Problems, "; "))
}
