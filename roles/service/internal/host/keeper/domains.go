// An environment's domains. They are on disk with their keys, because a host must boot without the fleet.

package keeper

import (
	"context"
	"encoding/json"
	"errors"
	"fmt"
	"io"
	"io/fs"
	"net"
	"os"
	"slices"
	"strconv"
	"sync"
	"time"

	"github.com/forgeyard/forgeyard/roles/service/internal/host/proxy"
	"github.com/forgeyard/forgeyard/roles/service/internal/host/uplink"
	"github.com/forgeyard/forgeyard/roles/service/internal/wire"
	"github.com/forgeyard/forgeyard/roles/service/model"
	"github.com/forgeyard/forgeyard/transport/atomicfile"
	"github.com/forgeyard/forgeyard/transport/backoff"
)

const (
	domainsFile = "domains.json"
	maxDomains  = 8 << 20 // bytes of JSON
	// trafficEvery is how often the daemon is sent the counts of requests.
	trafficEvery = 5 * time.Second
)

// domains is what an environment's loop knows of its names.
type domains struct {
	served    wire.Domains
	loaded    bool
	fetching  bool
	asked     string // the digest for which failures and retryAt count
	failures  int
	retryAt   time.Time
	problem   string // of the last fetch
	portError string
}

// syncDomains brings the domains in line with the order, and opens their ports.
func (e *environment) syncDomains() {
	d := &e.domains
	if !d.loaded {
		d.loaded = true
		e.loadDomains()
	}
	switch o := e.order; {
	case o == nil || e.Holds && o.Domains == "": // a database that has lost the environment takes no name away
	case o.Domains == "" || e.Leaving:
		if d.problem = ""; d.served.Digest != "" {
			e.storeDomains(wire.Domains{})
		}
	case d.fetching:
	case o.Domains == d.served.Digest && d.problem == "":
	case o.Domains != d.asked:
		d.asked, d.failures = o.Domains, 0
		e.fetchDomains()
	case e.due(d.retryAt):
		e.fetchDomains()
	}
	d.portError = ""
	if err := e.openDoors(); err != nil && d.served.Digest != "" {
		d.portError = err.Error()
		e.wakeAt(time.Now().Add(time.Second))
	}
}

func (e *environment) loadDomains() {
	text, err := os.ReadFile(e.folder.path(domainsFile))
	if err == nil && json.Unmarshal(text, &e.domains.served) != nil { // the decoder's error could quote a key
		e.domains.served, err = wire.Domains{}, errors.New("the file is damaged")
	}
	if err == nil {
		e.Proxy.SetDomains(e.name, e.domains.served.List)
	} else if !errors.Is(err, fs.ErrNotExist) {
		e.log.Error("the stored domains cannot be read; waiting for an order", "err", err)
	}
}

// fetchDomains is no job, because it waits for as long as the link is away.
func (e *environment) fetchDomains() {
	d := &e.domains
	d.fetching = true
	e.work.Go(func() {
		fetched, err := e.readDomains()
		e.post(func() {
			d.fetching, d.problem, d.retryAt = false, "", time.Now().Add(backoff.Delay(d.failures, 100*time.Millisecond, 30*time.Second))
			if d.failures++; err != nil {
				d.problem = "its domains cannot be fetched: " + err.Error()
			} else {
				e.storeDomains(fetched)
			}
		})
	})
}

func (e *environment) readDomains() (fetched wire.Domains, err error) {
	d, err := e.link.Fetch(e.ctx, wire.FetchDomains(e.name))
	if err != nil {
		return fetched, err
	}
	defer d.Conn.Close()
	defer context.AfterFunc(e.ctx, func() { _ = d.Conn.Close() })()
	if d.Answer.Error != "" {
		return fetched, errors.New(d.Answer.Error)
	}
	_ = d.Conn.SetReadDeadline(time.Now().Add(uplink.Stall)) // if it is closed, Read says so
	if json.NewDecoder(io.LimitReader(d.Conn, maxDomains)).Decode(&fetched) != nil {
		return fetched, uplink.ErrLost
	}
	return fetched, nil
}

// storeDomains serves the domains even if the disk refuses them.
func (e *environment) storeDomains(next wire.Domains) {
	d := &e.domains
	for i, n := range next.List {
		// The last certificate serves until there is another, as after a change of tls or the loss of the fleet's key.
		j := slices.IndexFunc(d.served.List, func(old wire.Domain) bool { return old.Name == n.Name })
		if j >= 0 && n.PEM == "" && n.TLS != model.TLSNone {
			next.List[i].PEM = d.served.List[j].PEM
		}
	}
	d.served = next
	e.Proxy.SetDomains(e.name, next.List)
	var err error
	if file := e.folder.path(domainsFile); next.Digest == "" {
		err = os.RemoveAll(file)
	} else {
		text, _ := json.Marshal(next) // it was decoded from JSON
		err = errors.Join(e.folder.create(), atomicfile.Write(file, text, 0o600))
	}
	if err != nil {
		d.problem = "the host cannot store its domains: " + err.Error()
	}
}

// doors are the two ports that all domains of a host share.
type doors struct {
	mu   sync.Mutex
	open map[proxy.Door]Port
}

// openDoors keeps exactly those ports open that the domains need.
func (k *keeper) openDoors() (err error) {
	k.doors.mu.Lock()
	defer k.doors.mu.Unlock()
	needed := k.Proxy.Doors()
	for _, door := range []struct {
		proxy.Door
		port int
	}{{proxy.HTTPSDoor, k.Ports.HTTPS}, {proxy.HTTPDoor, k.Ports.HTTP}} {
		switch p := k.doors.open[door.Door]; {
		case p != nil && !needed[door.Door]:
			k.closeDoor(door.Door)
		case p == nil && needed[door.Door]:
			p, failed := k.Machine.Listen(string(door.Door), net.JoinHostPort(k.Bind, strconv.Itoa(door.port)), k.Proxy.Handler(door.Door))
			if failed != nil {
				err = fmt.Errorf("the port of its domains cannot be opened: %w; free it, or move it with the keeper's --%s-port", failed, door.Door)
			} else {
				k.doors.open[door.Door] = p
			}
		}
	}
	return err
}

func (k *keeper) closeDoor(door proxy.Door) {
	k.doors.open[door].Close()
	delete(k.doors.open, door)
}

// dropDomains takes the names out of service when the loop ends, and leaves them on disk.
func (e *environment) dropDomains() {
	if e.domains.served.Digest != "" {
		e.Proxy.SetDomains(e.name, nil)
		_ = e.openDoors() // the environments that need a door report its error
	}
}

// sendTraffic passes the counts of requests to the daemon. Without a link they add up.
func (k *keeper) sendTraffic(ctx context.Context, s *uplink.Session) {
	tick := time.NewTicker(trafficEvery)
	defer tick.Stop()
	for {
		select {
		case <-ctx.Done():
			return
		case <-tick.C:
		}
		all := map[string]wire.Traffic{}
		for _, u := range k.Proxy.TakeUsage() {
			all[u.Environment] = u.Traffic
		}
		if len(all) > 0 {
			k.link.Send(s, wire.FromHost{Traffic: all})
		}
	}
}
