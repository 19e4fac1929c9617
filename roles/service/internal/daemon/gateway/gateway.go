// Package gateway is a daemon's side of its hosts' links. It decides nothing: it sends each host the orders that
// PostgreSQL holds, and stores what the host reports.
//
// This file manages the links.
package gateway

import (
	"context"
	"encoding/json"
	"errors"
	"fmt"
	"log/slog"
	"sync"
	"sync/atomic"
	"time"

	"github.com/oklog/ulid/v2"

	"github.com/forgeyard/forgeyard/actors"
	"github.com/forgeyard/forgeyard/cluster"
	"github.com/forgeyard/forgeyard/fsm"
	"github.com/forgeyard/forgeyard/roles/artifact"
	"github.com/forgeyard/forgeyard/roles/events"
	"github.com/forgeyard/forgeyard/roles/internal/loop"
	"github.com/forgeyard/forgeyard/roles/internal/pglog"
	"github.com/forgeyard/forgeyard/roles/internal/vault"
	"github.com/forgeyard/forgeyard/roles/service/internal/wire"
	"github.com/forgeyard/forgeyard/roles/service/model"
	"github.com/forgeyard/forgeyard/roles/store"
	"github.com/forgeyard/forgeyard/transport"
	"github.com/forgeyard/forgeyard/transport/tasks"
)

const (
	frameTimeout    = 10 * time.Second
	maxEnvironments = 1024 // the most environments about which one host may report
	maxCapabilities = 64
)

// Config is what a gateway uses.
type Config struct {
	Store  *store.Store
	Files  artifact.Kept // nil without an artifact store
	Vault  *vault.Vault  // if nil, hosts get no stored secrets
	View   func() cluster.View
	Bus    *events.Bus
	Node   fsm.NodeID
	Peers  *transport.Endpoint // reaches the other daemons; nil in standalone mode
	Logger *slog.Logger

	FleetLog pglog.Shared // may be nil
}

// Gateway holds the links of the hosts that are connected to this daemon.
type Gateway struct {
	Config
	Traffic   Traffic
	wake      *loop.Wake
	entry     atomic.Pointer[actors.Entry] // the entry of Gateway.Run in the actor tree; each host's link is listed as a worker below it
	transfers sync.Map                     // maps a host name and a transfer id to an awaitedTransfer
	logWaits  sync.Map                     // maps a logEnd to its *logWait

	mu    sync.Mutex
	links map[string]*link // by host
	ended []string         // ids of closed host connections that PostgreSQL still lists
}

// New makes a gateway. Run must be running for its links to work.
func New(cfg Config) *Gateway {
	g := &Gateway{Config: cfg, wake: loop.NewWake(), links: map[string]*link{}}
	g.entry.Store(&actors.Entry{})
	cfg.Bus.Subscribe(events.HostOrders, g.wake.Notify)
	if cfg.Peers != nil {
		cfg.Peers.Handle(transport.FamilyControl, methodLogs, g.serveLogs)
		cfg.Peers.HandleStream(transport.FamilyControl, g.servePeerTransfer)
	}
	return g
}

// link is one host's connection to the gateway. The gateway's mutex guards registered and the fields below it.
type link struct {
	id, host, build string
	expires         time.Time // when the host's certificate expires
	sending         *loop.Wake
	end             context.CancelFunc

	registered   bool
	keeperError  string
	keeperNews   bool
	introduced   bool // the keeper has sent its capabilities in its current session
	capabilities []string
	disks        []model.Disk
	usage        *model.Usage           // the latest CPU and memory usage; nil once it has been handed over for storing
	answered     bool                   // true once the host's keeper has replied, so `capabilities` is valid
	unsaved      map[string]wire.Report // the host's reports that are not yet in the database, by environment
	reported     map[string]bool        // the environments that the host has reported
	idle         map[string]bool        // the environments that the host may forget once they have no order
	stamps       map[string]wire.Stamp  // the version stamp of the last order queued for each environment
	queue        []wire.ToHost
	greeted      bool
	complete     bool
	asked        map[uint64]chan wire.Answer
	lastAsk      uint64
	readiness    linkReadiness
	directory    *wire.Directory // the last one that was queued in the keeper's current session
}

// outdated reports whether the host's keeper is too old to get orders. Its link stays connected all the same, so that
// its services keep running and can fetch their secrets. A keeper that is refused as revoked would stop them.
func (l *link) outdated() bool { return l.answered && wire.IsOutdated(l.capabilities) }

// send queues a frame. A newer order, directory or list of peers replaces one that is still queued, so the queue of a
// slow host does not grow.
func (l *link) send(frame wire.ToHost) {
	defer l.sending.Notify()
	for i, waiting := range l.queue {
		sameOrder := frame.Order != nil && waiting.Order != nil && waiting.Order.Environment == frame.Order.Environment
		bothDirectories := frame.Directory != nil && waiting.Directory != nil
		if sameOrder || bothDirectories || frame.Peers != nil && waiting.Peers != nil {
			l.queue[i] = frame
			return
		}
	}
	l.queue = append(l.queue, frame)
}

// Serve handles one stream of a host until it ends. A panic ends only that stream.
func (g *Gateway) Serve(ctx context.Context, from transport.Peer, s *transport.Stream) {
	defer s.Close()
	err := g.entry.Load().Handle(ctx, func(ctx context.Context) error { return g.dispatchStream(ctx, from, s) })
	g.Logger.Debug("a host's stream was closed", "host", from.Subject.ID, "err", err)
}

// dispatchStream reads a stream's first frame, which says whether the stream is a download, a transfer or the host's link.
func (g *Gateway) dispatchStream(ctx context.Context, from transport.Peer, s *transport.Stream) error {
	host := from.Subject.ID
	first, cancel := context.WithTimeout(ctx, frameTimeout)
	opening, err := read[wire.Opening](first, s)
	cancel()
	switch {
	case err != nil:
		return err
	case opening.Fetch != nil:
		return g.serveFetch(ctx, host, *opening.Fetch, s)
	case opening.Transfer != "":
		return g.serveTransfer(host, opening.Transfer, s)
	case opening.Link != nil:
		worker := g.entry.Load().Worker("host:" + host)
		defer worker.Remove()
		return worker.Run(ctx, func(ctx context.Context) error { return g.serveLink(ctx, from, *opening.Link, s) })
	}
	return nil
}

func read[T any](ctx context.Context, s *transport.Stream) (frame T, err error) {
	text, err := s.ReadFrame(ctx)
	if err == nil {
		err = json.Unmarshal(text, &frame)
	}
	return frame, err
}

func write[T any](ctx context.Context, s *transport.Stream, frame T) error {
	text, err := json.Marshal(frame)
	if err != nil {
		return err
	}
	ctx, cancel := context.WithTimeout(ctx, frameTimeout)
	defer cancel()
	return s.WriteFrame(ctx, text)
}

func (g *Gateway) serveLink(ctx context.Context, from transport.Peer, hello wire.Hello, s *transport.Stream) error {
	host := from.Subject.ID
	ctx, end := context.WithCancel(ctx)
	l := &link{
		id: ulid.Make().String(), host: host, build: store.Text(hello.Build, 128), expires: from.Expires, sending: loop.NewWake(), end: end,
		keeperError: "its keeper has not answered yet", capabilities: []string{}, idle: map[string]bool{},
		unsaved: map[string]wire.Report{}, reported: map[string]bool{}, stamps: map[string]wire.Stamp{}, asked: map[uint64]chan wire.Answer{},
	}
	g.update(func() {
		if old := g.links[host]; old != nil {
			old.end()
		}
		g.links[host] = l
	})
	var sender tasks.Children
	sender.Go(func() {
		defer end()
		g.sendQueue(ctx, l, s)
	})
	defer func() {
		end()
		defer sender.Wait()
		g.update(func() {
			g.ended = append(g.ended, l.id)
			if g.links[host] == l {
				delete(g.links, host)
			}
		})
	}()
	for {
		frame, err := read[wire.FromHost](ctx, s)
		canWait := frame.Answer != nil || frame.Traffic != nil || frame.Disks != nil || frame.Usage != nil
		if err == nil && canWait && frame.Report == nil { // only reports must be stored at once
			err = g.receiveInMemory(l, frame)
		} else if err == nil {
			g.update(func() { err = l.receive(frame) })
		}
		if err != nil {
			return err
		}
	}
}

func (g *Gateway) receiveInMemory(l *link, frame wire.FromHost) error {
	g.mu.Lock()
	defer g.mu.Unlock()
	g.Traffic.add(l, frame.Traffic)
	return l.receive(frame)
}

// update calls change with the mutex held, to modify the state of the hosts' connections. It then wakes Run, which stores that state in PostgreSQL.
func (g *Gateway) update(change func()) {
	g.mu.Lock()
	defer g.mu.Unlock()
	change()
	g.wake.Notify()
}

func (l *link) receive(frame wire.FromHost) error {
	if frame.Keeper != nil {
		l.capabilities, l.introduced, l.keeperNews = []string{}, true, true
		l.directory = nil
		for _, c := range frame.Keeper.Capabilities[:min(len(frame.Keeper.Capabilities), maxCapabilities)] {
			l.capabilities = append(l.capabilities, store.Text(string(c), 64))
		}
	}
	if frame.Disks != nil || frame.Keeper != nil { // The disk and keeper details are written to the database with the link's next liveness update.
		l.disks = storableDisks(frame.Disks)
	}
	if frame.Usage != nil {
		l.usage = storableUsage(*frame.Usage)
	}
	if frame.KeeperError != nil {
		l.keeperError, l.keeperNews = store.Text(*frame.KeeperError, maxText), true
		if l.keeperError == "" && !l.introduced {
			l.capabilities = []string{}
		}
		l.answered, l.introduced = l.answered || l.keeperError == "", l.introduced && l.keeperError == ""
	}
	l.readiness.receive(frame)
	if answer := frame.Answer; answer != nil && l.asked[answer.ID] != nil {
		l.asked[answer.ID] <- *answer // This send cannot block, because the channel has a buffer of one.
		delete(l.asked, answer.ID)
	}
	if frame.Report != nil {
		return l.receiveReport(*frame.Report)
	}
	return nil
}

func (l *link) receiveReport(r wire.Report) error {
	if !wire.ValidSite(r.Environment) {
		return errors.New("the host's report has no valid environment name")
	}
	_, ordered := l.stamps[r.Environment]
	delete(l.reported, r.Environment)
	delete(l.idle, r.Environment)
	switch {
	case !r.Idle():
		l.reported[r.Environment] = true
		if len(l.reported) > maxEnvironments {
			return fmt.Errorf("the host reports more than %d environments", maxEnvironments)
		}
	case !ordered && len(l.idle) >= maxEnvironments:
		// Drop a report that exceeds maxEnvironments without returning an error. A keeper may report every environment
		// that it has ever run.
		return nil
	default:
		l.idle[r.Environment] = true
	}
	l.unsaved[r.Environment] = storable(r)
	return nil
}

// These constants limit how much of a host's report is stored.
const (
	maxText      = 1000 // the maximum length of a text, in bytes
	maxLogLines  = 20
	maxRestarted = 64 // the maximum number of restarted processes in a report
)

// storable makes a host's report safe to store. Its strings can contain arbitrary output from a
// service, so storable truncates them and removes the bytes that PostgreSQL rejects.
func storable(r wire.Report) wire.Report {
	r.Log = r.Log[max(0, len(r.Log)-maxLogLines):]
	texts := []*string{
		&r.Decision, &r.Serving, &r.Revision, &r.Version, &r.Problem, &r.Rejected, &r.Rollout, (*string)(&r.Step),
		&r.Failure, &r.Files, &r.Warning, &r.Before, &r.Processes, &r.Image, &r.ServingImage,
	}
	texts = append(texts, &r.Domains, &r.DomainProblem, &r.WatchFailure, &r.CandidateWarning)
	r.Commands = storableCommands(r.Commands)
	texts = append(texts, storableData(&r)...)
	restarts := map[string]int{}
	for name, n := range r.ProcessRestarts {
		if len(restarts) < maxRestarted {
			restarts[store.Text(name, 80)] = n
		}
	}
	r.ProcessRestarts = restarts
	const maxWarnings = 64
	r.Warnings = r.Warnings[:min(len(r.Warnings), maxWarnings)]
	for i := range r.Warnings {
		texts = append(texts, (*string)(&r.Warnings[i].Code), &r.Warnings[i].Text)
	}
	for i := range r.Log {
		texts = append(texts, &r.Log[i])
	}
	for _, text := range texts {
		*text = store.Text(*text, maxText)
	}
	if v := r.FilledVolumes; v != nil && store.Text(*v, maxText) != *v { // A truncated list would call a volume empty.
		r.FilledVolumes = nil
	}
	r.NewerCertificates = store.Text(r.NewerCertificates, 32<<10) // 32 KiB is enough for a hundred domain names.
	// Cap the rollout sequence number that the host reports. The next live rollout gets a higher number, which must still fit in the database column.
	r.Number = min(r.Number, 1<<53)
	return r
}

func (g *Gateway) sendQueue(ctx context.Context, l *link, s *transport.Stream) {
	for {
		select {
		case <-ctx.Done():
			return
		case <-l.sending.C():
		}
		g.mu.Lock()
		frames := l.queue
		l.queue = nil
		g.mu.Unlock()
		for _, frame := range frames {
			if write(ctx, s, frame) != nil {
				return
			}
		}
	}
}
