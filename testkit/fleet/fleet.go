// Package fleet runs a whole Forgeyard fleet as real processes on this machine: PostgreSQL, daemons, agents, and the
// relays that can partition them. It serves `forgeyard dev`, `forgeyard demo` and the process tests.
package fleet

import (
	"context"
	"errors"
	"fmt"
	"net/netip"
	"os"
	"path/filepath"
	"strings"
	"sync"
	"time"

	"github.com/forgeyard/forgeyard/fsm"
	"github.com/forgeyard/forgeyard/testkit/postgres"
	"github.com/forgeyard/forgeyard/transport/pki"
)

// Options say what fleet to start. Dir and Binary are required.
type Options struct {
	Dir    string   // holds all of the fleet's files; created with mode 0700
	Binary string   // the forgeyard executable
	Nodes  int      // daemons; default 3
	Agents int      // default 2
	Hosts  int      // machines for services, at 127.0.0.11 and up; default 0
	Slots  int      // jobs an agent runs at a time; default 4
	Ports  Ports    // zero: free ports
	Fsync  bool     // whether PostgreSQL runs with fsync; tests and `forgeyard dev` leave it off
	Trace  bool     // daemons write a trace
	Env    []string // additional environment variables for daemons and agents
	Timers string   // raft timers as config text; empty: shipped defaults
	CAS    string   // URL of the artifact store; empty: a directory of the fleet

	Retention string // the setting retention, as config text

	Downloads bool // give the daemons a directory publisher named downloads
	Modules   bool // allow the policy modules admission.* and hook.*, and configure a secret for the hook named "push"
	Rolling   bool // the fleet acts as the provider that restarts daemons during a rolling deployment
	Git       bool // give the daemons a forge named local, of kind Git, in the folder GitDir
	Secrets   bool // give the daemons a key for secrets, and add a trusted agent

	// HTTPPort and HTTPSPort are where hosts serve domains. If both are zero, hosts use 80 and 443.
	HTTPPort, HTTPSPort uint16
	ACME                string   // the setting acme, as config text
	Console             string   // the setting console, as config text
	KeeperFlags         []string // further flags of every keeper
	KeeperEnv           []string // further environment of every keeper

	Forges    []string // more entries of source.forges, as config text
	Receivers []string // entries of notify.receivers, as config text
	// OIDC is the text of the daemon setting api.oidc. If it is set, the API requires credentials, so this
	// package sends its own requests to each daemon's administration socket instead. See Node.Socket.
	OIDC string

	// Namespaces gives each daemon its own network namespace, if this process has the privileges for that.
	Namespaces bool
	// Unrelayed connects daemons, agents and hosts directly instead of through the UDP relay, so no partition can be injected.
	// It is for throughput benchmarks, where the relay would cost more than the daemons. It cannot be combined with Namespaces.
	Unrelayed bool
	// DaemonsAt, if set, is the address that agents and hosts dial instead of the daemons' own address. It applies only with Unrelayed.
	DaemonsAt netip.Addr
	// DataSpace limits each daemon's data directory to this many bytes, on an in-memory file system. It needs a
	// privileged process. Zero means no limit.
	DataSpace int64
	// LoseReplies enables Proxy.LoseReply on the PostgreSQL proxies, which costs some CPU.
	LoseReplies bool
	Progress    func(Step)
}

// Step is one line of progress while a fleet starts.
type Step struct {
	Subject string        // "postgres", "node-a", …
	State   string        // "ready", "leader", "voter", …
	Took    time.Duration // the time since the start of the fleet
	Detail  string        // address or path
}

// Fleet is a running fleet. Its methods are safe for concurrent use.
type Fleet struct {
	opts    Options
	started time.Time
	former  Identity // zero for a new fleet

	relay      *Relay
	router     *router // nil if traffic between daemons goes through the relay
	refuser    *refuser
	supervisor *supervisor // nil without Options.Rolling
	authority  *pki.Authority
	taken      map[netip.AddrPort]bool // addresses assigned to daemons, running or not

	adding sync.Mutex // one AddNode at a time

	mu      sync.Mutex
	cutting Cutting
	pg      *postgres.Server
	pgDir   string // directory of pg; empty for the original server
	nodes   []*Node
	agents  []*Agent
	hosts   []*Host
}

// Start brings up PostgreSQL, the daemons (the first bootstraps, the others
// join and are promoted) and the agents. On error everything already started
// is stopped.
func Start(ctx context.Context, opts Options) (*Fleet, error) {
	f := newFleet(opts)
	return f.start(ctx,
		f.startPostgres, f.issueCertificates, f.writeHookSecret, f.writeSecretKey, f.makeGitDir, f.startSupervisor,
		f.startFirstNode, f.startOtherNodes, f.startAgents, f.startHosts, f.waitRoles, f.startTrustedAgent,
	)
}

func newFleet(opts Options) *Fleet {
	return &Fleet{
		opts: withDefaults(opts), started: time.Now(), relay: NewRelay(), cutting: Drop,
		taken: map[netip.AddrPort]bool{},
	}
}

// start runs the steps, and returns f. After an error it stops whatever they have started.
func (f *Fleet) start(ctx context.Context, steps ...func(context.Context) error) (_ *Fleet, err error) {
	if err := makeFleetDir(f.opts.Dir); err != nil {
		return nil, err
	}
	defer func() {
		if err != nil {
			stop, cancel := context.WithTimeout(context.Background(), 10*time.Second)
			defer cancel()
			err = errors.Join(err, f.Stop(stop))
		}
	}()
	if err := f.openRouter(); err != nil {
		return nil, err
	}
	for _, step := range steps {
		if err := step(ctx); err != nil {
			return nil, err
		}
	}
	return f, nil
}

// makeFleetDir creates dir. PostgreSQL may run below it as another user, who gets permission only to traverse it.
func makeFleetDir(dir string) error {
	if err := os.MkdirAll(dir, 0o711); err != nil {
		return fmt.Errorf("fleet directory: %w", err)
	}
	if err := os.Chmod(dir, 0o711); err != nil {
		return fmt.Errorf("fleet directory: %w", err)
	}
	return nil
}

func withDefaults(o Options) Options {
	if o.Nodes == 0 {
		o.Nodes = 3
	}
	if o.Agents == 0 {
		o.Agents = 2
	}
	if o.Slots == 0 {
		o.Slots = 4
	}
	if o.Progress == nil {
		o.Progress = func(Step) {}
	}
	return o
}

func (f *Fleet) progress(subject, state, detail string) {
	f.opts.Progress(Step{Subject: subject, State: state, Took: time.Since(f.started), Detail: detail})
}

// issue writes a new certificate and the fleet's CA certificate into dir.
func (f *Fleet) issue(kind pki.Kind, id, dir, name string) error {
	authority, err := pki.LoadAuthority(f.path("pki")) // Load the CA from disk, because a test may have rotated it.
	if err != nil {
		return err
	}
	issued, err := authority.Issue(pki.Subject{Cluster: f.Cluster(), Kind: kind, ID: id}, pki.Validity{})
	if err != nil {
		return fmt.Errorf("certificate of %s: %w", name, err)
	}
	if _, _, err := issued.Write(dir, name); err != nil {
		return err
	}
	return errors.Join(issued.Record(f.path("pki")), os.WriteFile(filepath.Join(dir, "ca.crt"), authority.BundlePEM(), 0o600))
}

// Cluster is the fleet's cluster id.
func (f *Fleet) Cluster() fsm.ClusterID { return f.authority.Cluster() }

// Authority is the fleet's certificate authority.
func (f *Fleet) Authority() *pki.Authority { return f.authority }

func (f *Fleet) issueCertificates(context.Context) error {
	authority, err := pki.NewAuthority(f.path("pki"), pki.AuthorityOptions{Cluster: f.former.Cluster})
	if err != nil {
		return fmt.Errorf("certificate authority: %w", err)
	}
	f.authority = authority
	for i := range f.opts.Nodes {
		n, err := f.newNode(i)
		if err != nil {
			return err
		}
		f.nodes = append(f.nodes, n)
	}
	return nil
}

func (f *Fleet) path(elem ...string) string {
	return filepath.Join(append([]string{f.opts.Dir}, elem...)...)
}

// Dir is where everything of this fleet lives.
func (f *Fleet) Dir() string { return f.opts.Dir }

// Relay is the fleet's UDP relay.
func (f *Fleet) Relay() *Relay { return f.relay }

// Nodes returns the daemons in order of their names.
func (f *Fleet) Nodes() []*Node {
	f.mu.Lock()
	defer f.mu.Unlock()
	return append([]*Node(nil), f.nodes...)
}

// Agents returns the agents in order of their names.
func (f *Fleet) Agents() []*Agent {
	f.mu.Lock()
	defer f.mu.Unlock()
	return append([]*Agent(nil), f.agents...)
}

// Node finds a daemon by name.
func (f *Fleet) Node(name string) (*Node, error) {
	var known []string
	for _, n := range f.Nodes() {
		if n.Name == name {
			return n, nil
		}
		known = append(known, n.Name)
	}
	return nil, fmt.Errorf("no daemon %q in this fleet; there are %s", name, strings.Join(known, ", "))
}

// Stop ends agents and hosts, daemons, relays and PostgreSQL, in this order, and waits for each.
func (f *Fleet) Stop(ctx context.Context) error {
	errs := []error{f.supervisor.close()}
	var wg sync.WaitGroup
	var mu sync.Mutex
	stop := func(p *Process) {
		if p == nil {
			return
		}
		wg.Go(func() {
			if err := p.Stop(ctx); err != nil {
				mu.Lock()
				defer mu.Unlock()
				errs = append(errs, err)
			}
		})
	}
	for _, a := range f.Agents() {
		stop(a.process())
	}
	for _, h := range f.Hosts() {
		stop(h.Link.process())
		stop(h.Keeper.process())
	}
	wg.Wait()
	for _, n := range f.Nodes() {
		stop(n.process())
	}
	wg.Wait()
	errs = append(errs, f.relay.Close())
	for _, n := range f.Nodes() {
		errs = append(errs, n.close())
	}
	return errors.Join(append(errs, f.closeRouter(), f.StopPostgres(ctx))...)
}
