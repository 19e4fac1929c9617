// Package plan holds the facts about machines that all fleet commands share, and plans the steps that change those machines.
// Its functions are pure, so a command is refused before it changes anything.
package plan

import (
	"cmp"
	"errors"
	"fmt"
	"slices"
	"strings"

	"github.com/forgeyard/forgeyard/cluster"
	"github.com/forgeyard/forgeyard/cmd/forgeyard/internal/installer/machine"
	"github.com/forgeyard/forgeyard/cmd/forgeyard/internal/operation"
	"github.com/forgeyard/forgeyard/cmd/forgeyard/internal/setup"
)

// ErrBlocked is the error with which a plan refuses a change.
var ErrBlocked = &cluster.Error{
	Kind: cluster.MembershipConflict, Code: "FY-FLEET-002", Message: "the fleet cannot be changed now",
	Hint: "repeat the command when that is fixed; it continues where it stopped",
}

// RecoveryAdvice is the hint that is shown to an operator whose fleet may be lost.
const RecoveryAdvice = "if the fleet is lost, bring it back with: forgeyard fleet restore RECOVERY-FILE; " +
	"if its database has survived, see: forgeyard cluster recover quorum --help"

// NodeKeyPath is the path of a daemon's private key on its machine.
const NodeKeyPath = "/var/lib/forgeyard/identity/node.key"

// Facts holds the observed state of the fleet's folder and machines.
type Facts struct {
	Machines []Machine // Machines lists the machines that the command concerns, in the order of fleet.yaml.
	Daemons  []Machine // all daemons, including those that the CLI command does not act on
	LeftOut  []LeftOut // LeftOut lists the machines that are off. They are not among Machines.

	Dropped   []string // Dropped lists the machines that were deleted from a list in fleet.yaml, but not removed from the fleet; see setup.Fleet.Dropped.
	Admin     setup.Certificate
	KeysFile  string // KeysFile is the path of the file in the fleet folder that holds the encryption keys for stored secrets.
	HasBackup bool
	Notes     []string

	Versions      setup.Versions
	UseThisFolder bool // the operator has chosen to discard the changes that were made from other copies of the folder

	// Admissions says how each daemon may join the cluster. It is read from the database only if some
	// daemon has no Raft data yet. If that read fails, NoAdmissions holds the error.
	Admissions   map[string]setup.Admission
	NoAdmissions error
}

// LeftOut describes an unreachable machine that a command skips.
type LeftOut struct {
	Host    string
	Warning string
}

// LeaveOut returns the warning for skipping an unreachable machine. It tells the operator to run the given command once the machine is back.
func (m Machine) LeaveOut(command string) LeftOut {
	return LeftOut{Host: m.Host, Warning: fmt.Sprintf("warning: %s is left out (%s); when it answers, run: %s %[1]s", m.Host, m.Unreachable, command)}
}

// Machine holds the desired and the observed state of one machine.
type Machine struct {
	Host         string
	Roles        []setup.Role // what fleet.yaml says the machine runs, such as a daemon or an agent
	Issued       []setup.Role // Issued lists the machine's components, such as its daemon or agent, that have a certificate in the fleet folder.
	Owner        string
	Files        []File
	Released     setup.Digests
	Certificates []setup.Certificate
	Notes        []string

	State        machine.State
	Unreachable  string // the error that prevented reading State, if any
	ForeignKeys  bool   // ForeignKeys is true if the machine's encryption keys for stored secrets did not come from this fleet folder.
	Standing     Standing
	CannotBackUp string // CannotBackUp is the daemon's own report of why it cannot take a backup.
	// OtherBackup is true if the machine's daemon backs up another copy of the fleet folder, and that copy has changes that the local folder lacks.
	OtherBackup bool
}

// File is a file that the fleet's folder provides for a machine.
type File struct {
	setup.File
	Content []byte
}

// Standing determines the order in which daemons are restarted. Unresponsive daemons come first, because stopping a
// healthy one while they are down could break the quorum. The leader comes last, so that leadership moves only once.
type Standing int

// These are the values of Standing.
const (
	Silent Standing = iota
	Follower
	Leader
)

// Has reports whether fleet.yaml gives the machine a role.
func (m Machine) Has(r setup.Role) bool { return slices.Contains(m.Roles, r) }

// NeedsTicket reports whether the machine's daemon needs a ticket for its first start in order to join
// the cluster. It does if the machine is reachable and should run a daemon, but has no Raft data yet.
func (m Machine) NeedsTicket() bool { return m.Has(setup.Daemon) && m.Reached() && !m.State.Member }

// Reached reports whether the machine could be inspected.
func (m Machine) Reached() bool { return m.Unreachable == "" }

// IsEmpty reports whether the machine answers, and has nothing installed.
func (m Machine) IsEmpty() bool { return m.Reached() && m.State.Image == "" }

// IsOurs reports whether the machine was installed from this fleet folder, under its current host name.
func (m Machine) IsOurs() bool {
	if m.State.Owner == "" {
		return m.Reached() && len(m.Released) > 0
	}
	return m.State.Owner == m.Owner
}

// Wanted returns the digest that a file on the machine should have, according to the fleet's folder.
func (m Machine) Wanted(path string) string {
	if i := slices.IndexFunc(m.Files, func(f File) bool { return f.Path == path }); i >= 0 {
		return setup.Digest(m.Files[i].Content)
	}
	return ""
}

// Kind is the kind of a plan's step. Every step is idempotent.
type Kind string

// These steps change the fleet's folder.
const (
	NewVersion        Kind = "new-version"
	RenewCertificates Kind = "renew-certificates"
	WriteTickets      Kind = "write-tickets"
	FetchImage        Kind = "fetch-image" // download the binary that Host runs, for installing new machines
	KeepImage         Kind = "keep-image"  // save the upgrade's binary, for installing new machines
	AddKey            Kind = "add-key"
	PreferKey         Kind = "prefer-key"
	Forget            Kind = "forget"
	Edited            Kind = "edited" // Edited stands for a change that no machine's manifest shows.
)

// These are the kinds of step that act on one machine.
const (
	RecordVersion       Kind = "record-version"
	Install             Kind = "install"
	InstallCertificates Kind = "install-certificates"
	InstallKeys         Kind = "install-keys"
	Restart             Kind = "restart"      // Restart restarts a process, once the fleet can do without it.
	SwitchImage         Kind = "switch-image" // SwitchImage restarts with the new binary, and rolls back on failure.
	StageImage          Kind = "stage-image"
	SwitchDaemon        Kind = "switch-daemon" // SwitchDaemon restarts with the staged binary, and does not wait.
	ReplaceKeeper       Kind = "replace-keeper"
	RestartKeeper       Kind = "restart-keeper"
	LinkCommand         Kind = "link-command"
	Uninstall           Kind = "uninstall"
	SwitchOff           Kind = "switch-off" // SwitchOff stops the daemon, and keeps it from starting.
	SwitchOn            Kind = "switch-on"
)

// These kinds of plan step are carried out through the daemons' API.
const (
	Await          Kind = "await"
	CheckReady     Kind = "check-ready"
	CompleteVoters Kind = "complete-voters"
	Trust          Kind = "trust"
	Distrust       Kind = "distrust"
	Drain          Kind = "drain"
	Leave          Kind = "leave"
	Expel          Kind = "expel" // removes a lost daemon from the cluster, as Leave does for a reachable one
	Revoke         Kind = "revoke"
	Unlist         Kind = "unlist"
	EncryptSecrets Kind = "encrypt-secrets"
)

// Step is one action in the plan that a `forgeyard fleet` command carries out.
type Step struct {
	Kind         Kind
	Host         string
	Role         setup.Role
	OnFailure    operation.OnFailure
	Certificates []setup.Certificate // Certificates is set only for RenewCertificates.
	Round        int                 // Round is set only for NewVersion.
}

func (s Step) String() string { return strings.TrimSpace(fmt.Sprint(s.Kind, " ", s.Host, " ", s.Role)) }

// MarshalText returns the step in words.
func (s Step) MarshalText() ([]byte, error) { return []byte(s.String()), nil }

// Plan is what a command would do. Its JSON is the output of forgeyard fleet plan.
type Plan struct {
	Hosts    []HostPlan `json:"hosts"`
	Problems []string   `json:"problems"`        // Problems lists the problems of the fleet and of every host.
	Renew    []Renewal  `json:"renew,omitempty"` // the admin certificate in the fleet's folder, if it is due for renewal
	Notes    []string   `json:"notes,omitempty"`

	Steps   []Step    `json:"steps,omitempty"`
	Refusal error     `json:"-"` // if it is set, no step may run
	Remarks []string  `json:"-"` // Remarks are shown to the operator before the first step.
	LeftOut []LeftOut `json:"-"`
	Options []string  `json:"-"` // Options are passed to install.sh by the Install steps.
	Image   string    `json:"-"` // the digest of the binary that most daemons have

	Irreversible string `json:"-"` // If Irreversible is set, the operator must confirm this warning.
}

// Host returns the plan of a machine.
func (p Plan) Host(host string) HostPlan {
	if i := slices.IndexFunc(p.Hosts, func(h HostPlan) bool { return h.Host == host }); i >= 0 {
		return p.Hosts[i]
	}
	return HostPlan{Host: host}
}

// add appends a step. It refuses the plan if the step would stop a daemon that cannot start again.
func (p *Plan) add(kind Kind, host string, r setup.Role) {
	if r == setup.Daemon && (kind == Restart || kind == SwitchImage || kind == SwitchDaemon) {
		p.refuse(p.Host(host).machine.CheckRestart())
	}
	p.Steps = append(p.Steps, Step{Kind: kind, Host: host, Role: r})
}

// refuse records err as the reason why the plan must not run, unless it already has one. It does nothing for nil.
func (p *Plan) refuse(err error) {
	if err == nil || p.Refusal != nil {
		return
	}
	p.Refusal = err
	problem := err.Error()
	if refusal, ok := errors.AsType[*cluster.Error](err); ok {
		problem = strings.TrimPrefix(problem, refusal.Code+": ") + "; " + refusal.Hint
	}
	p.Problems = append(p.Problems, problem)
}

// inOrder returns the plans for the machines with role r, in the order in which to update them.
func (p Plan) inOrder(r setup.Role) []HostPlan {
	hosts := slices.DeleteFunc(slices.Clone(p.Hosts), func(h HostPlan) bool { return !h.machine.Has(r) })
	if r == setup.Daemon {
		slices.SortStableFunc(hosts, func(a, b HostPlan) int { return cmp.Compare(a.machine.Standing, b.machine.Standing) })
	}
	return hosts
}

// CheckRestart returns an error if the machine's daemon is running although its Raft log file was
// deleted. Once stopped, such a daemon could not start again.
func (m Machine) CheckRestart() error {
	if m.State.LostLog && m.State.Runs(setup.DaemonUnit) {
		return ErrBlocked.Because("the daemon on %s could not start again, because its raft.db was deleted; no machine was changed", m.Host).
			Hinted("leave it running, and see: forgeyard explain FY-CHECK-073")
	}
	return nil
}
