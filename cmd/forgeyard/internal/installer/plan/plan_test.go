// These tests check the steps and the refusals that are planned for each command.

package plan

import (
	"errors"
	"maps"
	"strings"
	"testing"

	"github.com/stretchr/testify/require"

	"github.com/forgeyard/forgeyard/cmd/forgeyard/internal/installer/machine"
	"github.com/forgeyard/forgeyard/cmd/forgeyard/internal/setup"
	"github.com/forgeyard/forgeyard/fsm"
)

const settings = "/etc/forgeyard/forgeyard.ron"

// installed returns a machine that is up to date.
func installed(host string, standing Standing, roles ...setup.Role) Machine {
	m := Machine{Host: host, Owner: host, Roles: roles, Issued: roles, Standing: standing, State: machine.State{
		Image: "old", Owner: host, Member: true, Files: setup.Digests{}, Texts: map[string]string{settings: "a"}, Units: map[setup.Unit]machine.Process{},
	}}
	for _, file := range []setup.File{{Path: settings, Unit: roles[0].Units()[0]}, {Path: NodeKeyPath}, {Path: "/x/x.crt"}, {Path: "/x/ca.crt"}} {
		m.Files = append(m.Files, File{file, []byte("a")})
		m.State.Files[file.Path] = setup.Digest([]byte("a"))
	}
	m.State.Recorded = maps.Clone(m.State.Files)
	m.Certificates = []setup.Certificate{{Path: "/x/x.crt"}}
	for _, r := range roles {
		for _, unit := range r.Units() {
			m.State.Units[unit] = machine.Process{}
		}
	}
	return m
}

// fleet is the test fleet: the leader a with an agent, the daemon b, and the deploy host h.
type fleet struct {
	Facts
	a, b, h *Machine
}

func newFleet() *fleet {
	all := []Machine{installed("a", Leader, setup.Daemon, setup.TrustedAgent), installed("b", Follower, setup.Daemon), installed("h", Silent, setup.DeployHost)}
	return &fleet{Facts{Machines: all, Daemons: all[:2], HasBackup: true}, &all[0], &all[1], &all[2]}
}

func (m *Machine) wipe()           { m.State = machine.State{} }
func (m *Machine) changeInFolder() { m.Files[0].Content = []byte("b") }
func (m *Machine) cutOff()         { m.wipe(); m.Unreachable = "no route" }

const newAddress = "Environment=FORGEYARD_PRIVATE_ADDRESS=10.0.0.1"

func (m *Machine) changeKeeperUnit(text string) {
	const path = "/etc/systemd/system/" + string(setup.KeeperUnit)
	m.Files = append(m.Files, File{setup.File{Path: path, Unit: setup.KeeperUnit}, []byte(text)})
	m.State.Texts[path] = "Environment=FORGEYARD_PRIVATE_ADDRESS=198.18.0.1\nExecStartPre=ip address replace 198.18.0.1/32 dev lo scope host"
}

func TestPlanListsTheStepsAndProblemsOfEachFleetState(t *testing.T) {
	apply := func(f Facts) Plan { return Apply(f, false) }
	overwrite := func(f Facts) Plan { return Apply(f, true) }
	move := func(f Facts) Plan { return Move(f, []string{"h"}, false) }
	belowFloor := UpgradeRequest{Digest: "new", Supports: 14, Active: 12}
	upgrade := func(r UpgradeRequest) func(Facts) Plan { return func(f Facts) Plan { return Upgrade(f, r) } }
	remove := func(r Removal) func(Facts) Plan {
		return func(f Facts) Plan {
			r.Machine, f.Daemons, f.Machines = f.Machines[0], f.Daemons[1:], nil
			return Remove(f, r)
		}
	}
	unchanged := func(*fleet) {}
	for name, c := range map[string]struct {
		command func(Facts) Plan
		change  func(*fleet)
		want    string // a regular expression for the plan's problems, steps and remarks
	}{
		"nothing to do": {apply, unchanged, "^trust a, check-ready b daemons, check-ready a daemons, complete-voters b, trust a$"},
		"new settings": {apply, func(f *fleet) { f.a.changeInFolder(); f.b.changeInFolder() },
			"^new-version, record-version a, record-version b, record-version h, trust a, install b, restart b daemons, install a, restart a daemons"},
		"a deleted file": {apply, func(f *fleet) { f.b.State.Recorded["/etc/forgeyard/chat.url"] = "x" }, "install b, restart b"},
		"a new cluster": {apply, func(f *fleet) {
			f.a.wipe()
			f.b.wipe()
			f.Admissions = map[string]setup.Admission{"a": setup.Joins, "b": setup.Founds}
		},
			"write-tickets, install b, await b daemons, install a, await a daemons"},
		"a new host":            {apply, func(f *fleet) { f.h.wipe() }, "fetch-image a, .*install h, await h"},
		"a wiped member":        {apply, func(f *fleet) { f.b.wipe() }, "^b was a member.*fleet restore"},
		"no database":           {apply, func(f *fleet) { f.b.wipe(); f.NoAdmissions = errors.New("refused") }, "^refused$"},
		"an edit":               {apply, func(f *fleet) { f.b.State.Files[settings] = "x" }, "^trust a.*b: keeping"},
		"a conflict":            {apply, func(f *fleet) { f.b.State.Files[settings] = "x"; f.b.changeInFolder() }, "--overwrite$"},
		"an overwritten edit":   {overwrite, func(f *fleet) { f.b.State.Files[settings] = "x" }, "install b"},
		"unknown keys":          {overwrite, func(f *fleet) { f.b.ForeignKeys = true }, "^no machine was changed: b: it has keys"},
		"another name":          {apply, func(f *fleet) { f.h.State.Owner = "old"; f.Dropped = []string{"old"} }, "lost a role.*fleet move OLD=h"},
		"nothing answers":       {apply, func(f *fleet) { f.a.cutOff(); f.b.cutOff(); f.h.cutOff() }, "^if the fleet is lost"},
		"no restic":             {apply, func(f *fleet) { f.b.State.Lacks = []string{"restic"} }, "install restic$"},
		"a keeper's change":     {apply, func(f *fleet) { f.h.changeInFolder() }, "install h, check-ready.*--restart-keepers$"},
		"a private address":     {apply, func(f *fleet) { f.h.changeKeeperUnit(newAddress) }, "install h, .*without a restart$"},
		"an address and a flag": {apply, func(f *fleet) { f.h.changeKeeperUnit(newAddress + "\nExecStart=x") }, "--restart-keepers$"},
		"due certificates": {apply, func(f *fleet) { f.Admin.Due = true; f.h.Certificates[0].Due = true },
			"renew-certificates, renew-certificates h, install-certificates h, trust a"},
		"a colleague's change":         {apply, func(f *fleet) { f.h.State.Version.ID = "x" }, "^this folder lacks a change that h.*--use-this-folder$"},
		"a change by the last release": {apply, func(f *fleet) { f.b.OtherBackup = true }, "^the fleet's backup holds another copy of the fleet's folder"},
		"an override":                  {apply, func(f *fleet) { f.h.State.Version.ID = "x"; f.UseThisFolder = true }, "^new-version, record-version a"},
		"a move":                       {move, func(f *fleet) { f.h.changeInFolder() }, "restart-keeper h$"},
		"a move beside a dead machine": {func(f Facts) Plan {
			p := move(f)
			p.Remarks = append(p.Remarks, p.LeftOut[0].Warning)
			return p
		}, func(f *fleet) { f.h.changeInFolder(); f.b.cutOff() }, "restart-keeper h, warning: b is left out"},
		"a move to a silent address":  {move, func(f *fleet) { f.h.cutOff() }, "^h: cannot be inspected"},
		"a move of all daemons":       {func(f Facts) Plan { return Move(f, []string{"a", "b"}, false) }, unchanged, "cluster recover quorum"},
		"a move of a private address": {move, func(f *fleet) { f.h.changeKeeperUnit(newAddress) }, "restart-keeper h$"},
		"an upgrade": {upgrade(UpgradeRequest{Digest: "new"}), unchanged,
			"^switch-image b daemons, switch-image a daemons, restart a trusted_agents, switch-image h deploy_hosts, keep-image, replace-keeper h$"},
		"a repeated upgrade": {upgrade(UpgradeRequest{Digest: "old"}), func(f *fleet) { f.b.State.Units[setup.DaemonUnit] = machine.Process{OtherImage: true} },
			"^restart b daemons, keep-image"},
		"a retired authority": {upgrade(UpgradeRequest{Digest: "old"}), func(f *fleet) { f.h.Certificates[0].Due = true; f.h.State.Files["/x/ca.crt"] = "x" },
			"^keep-image.*are not renewed"},
		"a downgrade":                 {upgrade(UpgradeRequest{Supports: 13, Active: 14}), unchanged, "version 14"},
		"a downgrade below the floor": {upgrade(UpgradeRequest{Supports: 12, Active: 12}), unchanged, "version 13"},
		"a downgrade before the activation": {upgrade(UpgradeRequest{Supports: 13, Active: 13}), unchanged,
			"^switch-image b"},
		"an upgrade from the floor": {upgrade(UpgradeRequest{Supports: 14, Active: 13}), unchanged,
			"^switch-image b.*until you activate feature version 14"},
		"an upgrade from below the floor": {upgrade(belowFloor), unchanged,
			"^stage-image b, stage-image a, switch-daemon b daemons, switch-daemon a daemons, await b daemons, " +
				"await a daemons, restart a trusted_agents, switch-image h deploy_hosts, .*no way back"},
		"its repetition": {upgrade(belowFloor), func(f *fleet) { f.b.State.Image = "new" },
			"^stage-image a, switch-daemon a daemons, await b daemons, await a daemons"},
		"one daemon below the floor": {upgrade(belowFloor), func(f *fleet) { f.Machines = f.Machines[:1] },
			"all daemons must be upgraded first, and together"},
		"stopped daemons below the floor": {upgrade(UpgradeRequest{Supports: 14}), unchanged, "^stage-image b"},
		"an upgrade of an empty machine":  {upgrade(UpgradeRequest{}), func(f *fleet) { f.h.wipe() }, "nothing was installed on h"},
		"an older program":                {overwrite, func(f *fleet) { f.b.State.Feature = fsm.LatestFeature() + 1; f.Machines = f.Machines[2:] }, "^b runs Forgeyard 0.*newer program"},
		"a program of the same release":   {apply, func(f *fleet) { f.b.State.Feature = fsm.LatestFeature() }, "^trust a"},
		"the way back with an older program": {upgrade(UpgradeRequest{Supports: 13, Active: 13}),
			func(f *fleet) { f.b.State.Feature = fsm.LatestFeature() + 1 },
			"^switch-image b.*warning: b goes back"},
		"a copied command": {upgrade(UpgradeRequest{Digest: "old"}), func(f *fleet) { f.h.State.CommandIsCopy = true }, "^link-command h"},
		"a machine that has missed a rotation": {apply, func(f *fleet) {
			f.h.Certificates[0].Due, f.h.Certificates[0].Retired, f.h.Files[3].Content = true, true, []byte("new")
		}, "renew-certificates h, install-certificates h"},
		"a restart without a Raft log":  {apply, func(f *fleet) { f.b.State.LostLog = true; f.b.changeInFolder() }, "^the daemon on b could not start again"},
		"an upgrade without a Raft log": {upgrade(UpgradeRequest{}), func(f *fleet) { f.b.State.LostLog = true }, "^the daemon on b could not start again"},
		"a renewal":                     {func(f Facts) Plan { return Renew(f, true) }, func(f *fleet) { f.h.wipe() }, "install-certificates b, renew-certificates h$"},
		"a rotation": {RotateKey, func(f *fleet) { f.Machines = f.Daemons },
			"add-key, install-keys a, install-keys b, prefer-key, install-keys a, install-keys b, encrypt-secrets$"},
		"a removal":             {remove(Removal{}), unchanged, "^new-version, record-version .*, leave a daemons, drain a trusted_agents, uninstall a, revoke.*forget a$"},
		"a lost machine":        {remove(Removal{Lost: true}), unchanged, "expel a daemons, revoke a daemons"},
		"a machine that serves": {remove(Removal{Serves: []string{"shop"}}), unchanged, "^a still serves"},
		"a silent machine":      {remove(Removal{}), func(f *fleet) { f.a.cutOff() }, "--lost$"},
		"the last daemon":       {remove(Removal{}), func(f *fleet) { f.Daemons = f.Daemons[:1] }, "^a is the last daemon"},
		"the whole fleet":       {func(f Facts) Plan { p, _ := RemoveAll(f); return p }, func(f *fleet) { f.b.State.Owner = "x" }, "^uninstall h, uninstall a, b: nothing"},
	} {
		f := newFleet()
		c.change(f)
		p := Versioned(f.Facts, c.command(f.Facts))
		said := p.Problems
		for _, step := range p.Steps {
			said = append(said, step.String())
		}
		if p.Irreversible != "" {
			said = append(said, strings.Split(p.Irreversible, "\n")...)
		}
		require.Regexp(t, c.want, strings.Join(append(said, p.Remarks...), ", "), name)
		require.Equal(t, p.Refusal != nil, len(p.Steps) == 0, name)
	}
}
