// Package grow takes a fleet from one server to three machines, replaces one of them, and adopts a Patroni that
// was installed by hand. Its operations are made of those of the packages apply, patroni and spread.
package grow

import (
	"context"
	"errors"
	"net/netip"
	"slices"

	"github.com/forgeyard/forgeyard/cmd/forgeyard/internal/installer"
	"github.com/forgeyard/forgeyard/cmd/forgeyard/internal/installer/apply"
	"github.com/forgeyard/forgeyard/cmd/forgeyard/internal/installer/patroni"
	"github.com/forgeyard/forgeyard/cmd/forgeyard/internal/installer/spread"
	"github.com/forgeyard/forgeyard/cmd/forgeyard/internal/installer/survey"
	"github.com/forgeyard/forgeyard/cmd/forgeyard/internal/operation"
	"github.com/forgeyard/forgeyard/cmd/forgeyard/internal/setup"
)

// Command changes the machines of one fleet.
type Command struct {
	Fleet installer.Fleet
	Data  Data
	Apply apply.Options
}

// Options are the operator's choices for a growth.
type Options struct {
	Machines  []string
	Private   netip.Prefix   // Private is the machines' private network. Without Database, Patroni runs in it.
	Database  setup.Database // Database names a managed server instead.
	Store     string
	Balancers []string
	Console   string
}

// Outcome describes a fleet that has grown.
type Outcome struct {
	Machines   []string      `json:"machines"`
	HasPatroni bool          `json:"patroni"`
	Store      string        `json:"store"`
	Balancers  []string      `json:"balancers,omitempty"`
	Spread     spread.Result `json:"environments"`
	Notes      []string      `json:"notes,omitempty"`
}

// grower runs the steps of one growth.
type grower struct {
	Command
	plan     Plan
	progress setup.Growth
	outcome  Outcome
}

// Plan returns what Grow would do.
func (c Command) Plan(ctx context.Context, o Options) (Plan, error) {
	return (&grower{Command: c}).operation(o).Decide(ctx)
}

// Grow adds machines once confirm has accepted the plan, or continues an earlier attempt.
func (c Command) Grow(ctx context.Context, o Options, confirm func(context.Context, Plan) error) (Outcome, error) {
	g := &grower{Command: c}
	g.Fleet = c.Fleet.Locked()
	growth := g.operation(o)
	growth.Lock, growth.Confirm = c.Fleet.Lock, confirm
	err := growth.Run(ctx)
	return g.outcome, err
}

func (g *grower) operation(o Options) operation.Operation[facts, Plan] {
	return operation.Operation[facts, Plan]{
		Observe: func(ctx context.Context) (facts, error) { return g.observe(ctx, o) },
		Plan:    decide,
		Steps:   g.steps,
		Note:    g.Fleet.Note,
	}
}

func (g *grower) steps(p Plan) []operation.Step {
	g.plan, g.progress = p, p.facts.Progress
	var steps operation.Steps
	if !g.progress.Copied {
		steps.AddIf(p.moves(), "record-growth", "", g.recordGrowth)
		steps = append(steps, installSteps(g.Fleet, p.facts.Surveyed, p.needs)...)
		steps.AddIf(p.Patroni != nil && !p.facts.HasPatroni, "found-patroni", "", g.foundPatroni)
		steps.AddIf(p.facts.HasPatroni, "extend-patroni", "", func(ctx context.Context) error {
			return g.setMembers(ctx, p.needs.Network, p.Patroni)
		})
		steps.AddIf(p.Database != "", "rehearse-database", "", g.rehearse)
		steps.AddIf(p.Store != "", "fill-bucket", "", g.fillBucket)
		steps.AddIf(p.moves(), "copy-data", "", g.copyData)
	}
	steps.AddIf(p.moves(), "take-over", "", g.takeOver)
	// The server's daemon comes back first, so that a failure of a new machine does not keep it down.
	steps.AddIf(len(p.facts.Daemons) == 1, "start-server", "", func(ctx context.Context) error {
		return g.machines().Apply(ctx, g.Fleet.Folder.Hosts)
	})
	steps.Add("add-machines", "", g.addMachines)
	steps.Add("update-proxies", "", g.UpdatePatroni)
	steps.Add("give-addresses", "", g.addressHosts)
	steps.Add("spread", "", g.spread)
	steps.Add("back-up", "", g.backUp)
	return steps
}

// installSteps returns a step for each machine that lacks a package.
func installSteps(fleet installer.Fleet, machines []survey.Machine, needs survey.Needs) (steps operation.Steps) {
	for _, m := range machines {
		if m.Lacks(needs) != nil {
			install := func(ctx context.Context) error { return survey.Install(ctx, fleet, m, needs) }
			steps.Add("install-packages", m.Host, install)
		}
	}
	return steps
}

func (c Command) machines() apply.Command {
	return apply.Command{Fleet: c.Fleet, Database: c.Data, Options: c.Apply}
}

func (c *Command) reopen() (err error) {
	c.Fleet.Folder, err = setup.Open(c.Fleet.Folder.Dir)
	return err
}

func (g *grower) observe(ctx context.Context, o Options) (f facts, err error) {
	folder := g.Fleet.Folder
	f = facts{Options: o, Daemons: folder.Hosts, Listed: folder.Machines()}
	f.IsLocal, f.PresentStore = folder.UsesLocalPostgres(), setup.StoreURL(folder)
	if f.Progress, err = folder.Growth(); err != nil || f.Progress.Copied {
		f.Machines = f.Progress.Machines
		return f, err
	}
	if f.Patroni, f.HasPatroni = folder.Patroni(); !f.HasPatroni {
		f.Patroni, _ = folder.Draft().Patroni()
	}
	if f.Patroni.Name != "" || f.HasPatroni {
		if f.Authority, err = survey.AuthorityOf(f.Patroni); err != nil {
			return f, err
		}
	}
	if err := f.checkChoices(); err != nil {
		return f, err
	}
	if err := g.checkFolder(ctx, folder.Hosts); err != nil {
		return f, err
	}
	if f.IsLocal && !g.Fleet.IsThisMachine(ctx, folder.Hosts[0]) {
		return f, errGrow.Because("the fleet's database answers only on %s", folder.Hosts[0]).
			Hinted("run the command there")
	}
	if f.Placement, err = g.Data.Place(ctx, o.Database, folder); err != nil {
		return f, err
	}
	if store := f.newStore(); store != "" {
		f.NoBucket = g.checkBucket(ctx, store)
	}
	f.Surveyed = survey.Look(ctx, g.Fleet, f.all())
	needs, _ := f.needs() // decide reports the machines that lack an address.
	f.Replies = survey.Knock(ctx, g.Fleet, f.Surveyed, needs)
	return f, ctx.Err()
}

// checkFolder returns the error with which the folder would be refused when it is applied, as an outdated copy is.
func (c Command) checkFolder(ctx context.Context, hosts []string) error {
	p, err := c.machines().Plan(ctx, hosts)
	if err != nil {
		return err
	}
	return p.Refusal
}

func (g *grower) recordGrowth(context.Context) error {
	g.progress.Machines, g.progress.Store = g.plan.New, g.plan.Store
	return g.Fleet.Folder.SaveGrowth(g.progress)
}

func (g *grower) foundPatroni(ctx context.Context) error {
	p, begun := g.Fleet.Folder.Draft().Patroni()
	if !begun {
		p = setup.NewPatroni(g.Fleet.Folder.Draft().Dir, patroniName, g.plan.needs.Network)
	}
	if err := p.SetMachines(g.plan.Patroni); err != nil {
		return err
	}
	g.Fleet.Note("starting etcd and Patroni")
	// The other hosts get HAProxy after the switch, so that giving up before it leaves them alone.
	members := g.Fleet
	members.Folder.DeployHosts = nil
	return patroni.Cluster{Fleet: members, Patroni: p}.Found(ctx)
}

// setMembers changes the machines of the fleet's own Patroni, and names them in the daemons' URLs.
func (c *Command) setMembers(ctx context.Context, network netip.Prefix, machines map[string]netip.Addr) error {
	p, _ := c.Fleet.Folder.Patroni()
	p.Network = network
	if err := c.machines().RecordEdit(ctx); err != nil {
		return err
	}
	if err := p.SetMachines(machines); err != nil {
		return err
	}
	if err := (patroni.Cluster{Fleet: c.Fleet, Patroni: p}).SetMembers(ctx); err != nil {
		return err
	}
	if err := p.PointDaemons(); err != nil {
		return err
	}
	return c.reopen()
}

// UpdatePatroni gives the machines the folder's files and settings for Patroni, if the fleet has one.
func (c *Command) UpdatePatroni(ctx context.Context) error {
	p, exists := c.Fleet.Folder.Patroni()
	if !exists {
		return nil
	}
	unlock, err := c.Fleet.Lock(ctx)
	if err != nil {
		return err
	}
	defer unlock()
	return patroni.Cluster{Fleet: c.Fleet, Patroni: p, BeforeUpdate: c.machines().RecordEdit}.Update(ctx)
}

func (g *grower) addMachines(ctx context.Context) error {
	o, folder := g.plan.facts.Options, g.Fleet.Folder
	if err := errors.Join(folder.AddBalancers(o.Balancers), folder.NameConsole(o.Console)); err != nil {
		return err
	}
	if err := g.reopen(); err != nil {
		return err
	}
	if _, err := g.machines().ApplyAll(ctx, setup.Fleet{Hosts: o.Machines, DeployHosts: o.Machines}); err != nil {
		return err
	}
	return g.reopen()
}

func (g *grower) addressHosts(ctx context.Context) error {
	addresses := g.plan.needs.Addresses
	if p, exists := g.Fleet.Folder.Patroni(); exists { // A repeated command may have surveyed no machine.
		addresses = p.Machines
	}
	if err := g.giveAddresses(ctx, addresses); err != nil {
		return err
	}
	if slices.ContainsFunc(g.Fleet.Folder.DeployHosts, g.Fleet.Folder.LacksPrivateAddress) {
		g.outcome.Notes = append(g.outcome.Notes, "some hosts have no private address, so the others cannot reach "+
			"their Redis, or pass on the visitors of a site that runs only there; repeat the command with --postgres "+
			"and --private, or list them under private_addresses in fleet.yaml")
	}
	return nil
}

func (g *grower) spread(ctx context.Context) (err error) {
	folder := g.Fleet.Folder
	g.outcome.Machines, g.outcome.Store, g.outcome.Balancers = folder.Hosts, setup.StoreURL(folder), folder.Balancers()
	_, g.outcome.HasPatroni = folder.Patroni()
	g.outcome.Spread, err = spread.Hosts(ctx, g.Fleet, g.plan.facts.Machines)
	return err
}

func (g *grower) backUp(ctx context.Context) error {
	if !g.Fleet.Folder.Backup().HasRecoveryFile() {
		g.outcome.Notes = append(g.outcome.Notes, "the fleet has no backup; see: forgeyard fleet backup --help")
		return nil
	}
	return g.takeBackup(ctx)
}

// takeBackup puts the changed folder into a snapshot, so that the recovery file knows the present machines.
func (c *Command) takeBackup(ctx context.Context) error {
	backups := installer.Backups{Fleet: c.Fleet, Overwrite: c.Fleet.UseThisFolder}
	state, err := backups.State(ctx)
	if err == nil && state.Repository != "" {
		_, err = backups.Take(ctx)
	}
	return err
}
