// This file derives the inputs for the host's readiness from the state of each environment. It also
// delays opening a service's public ports while the service is starting.

package keeper

import (
	"cmp"
	"context"
	"errors"
	"io/fs"
	"os"
	"path/filepath"
	"strings"
	"time"

	"github.com/forgeyard/forgeyard/roles/service/internal/host/domains"
	"github.com/forgeyard/forgeyard/roles/service/internal/host/uplink"
	"github.com/forgeyard/forgeyard/roles/service/internal/wire"
	"github.com/forgeyard/forgeyard/roles/service/model"
)

const (
	// A service that becomes unhealthy twice within crashWindow is treated as crash-looping. It then
	// counts as broken on this host until it has stayed healthy for crashProbation. Otherwise each restart
	// would reset the load balancer's count of failed checks, and the host would never be removed.
	crashWindow, crashProbation = 5 * time.Minute, 30 * time.Second
)

// healthHistory recognises a process that crashes in a loop.
type healthHistory struct {
	instance     string
	healthySince time.Time // zero while the process is not healthy
	lostAt       time.Time // when it last lost its health
	crashing     bool
}

// observe records whether the service instance that currently gets requests is healthy. For a healthy
// instance, it returns the time from which the instance counts as stable. Otherwise the result is meaningless.
func (h *healthHistory) observe(instance string, healthy bool, now time.Time) (reliableAt time.Time) {
	if h.instance != instance {
		*h = healthHistory{instance: instance}
	}
	switch wasHealthy := !h.healthySince.IsZero(); {
	case healthy && !wasHealthy:
		h.healthySince = now
	case !healthy && wasHealthy:
		h.crashing = !h.lostAt.IsZero() && now.Sub(h.lostAt) < crashWindow
		h.healthySince, h.lostAt = time.Time{}, now
	}
	if h.crashing {
		return h.healthySince.Add(crashProbation)
	}
	return h.healthySince
}

// expect marks the given environments as starting, before they load their saved state. Otherwise the
// first environment to finish loading could open the shared ports and report the host as ready too early.
func (h *host) expect(environments []string) {
	if h.inherited != nil {
		return
	}
	for _, name := range environments {
		h.listeners.Expect(name)
		h.readiness.SetCopy(name, wire.CopyStarting)
	}
}

// leaveBalancer waits until the load balancer has removed the host, as the first step of a planned stop. The environments serve and report as usual meanwhile.
func (h *host) leaveBalancer(ctx context.Context) {
	if h.readiness.Leave(ctx, h.balancerWait()) {
		h.listeners.Close() // Close the shared ports now. Otherwise the domains of the environments that stop first would answer 404.
	}
}

// balancerWait returns how long a planned stop is configured to wait for the load balancer, or zero. The setting is read at the stop, so a change needs no
// restart.
func (h *host) balancerWait() (wait time.Duration) {
	file := filepath.Join(h.Dir, model.BalancerWaitFile)
	text, err := os.ReadFile(file)
	if err == nil {
		wait, err = model.ParseBalancerWait(strings.TrimSpace(strings.TrimPrefix(string(text), "\ufeff")))
	}
	if err != nil && !errors.Is(err, fs.ErrNotExist) {
		h.Logger.Error("the file with the load balancer wait time cannot be used, so the host uses the default time; correct or delete the file",
			"file", file, "err", err)
	}
	return wait
}

// sendReadiness sends this host's readiness to the daemon, which passes it to the other hosts. It sends every change until ctx is done.
func (h *host) sendReadiness(ctx context.Context, session *uplink.Session) {
	for {
		published, changed := h.readiness.Published()
		h.link.Send(session, wire.FromHost{Readiness: &published})
		select {
		case <-ctx.Done():
			return
		case <-changed:
		}
	}
}

// expectsVisitors reports whether the environment is meant to answer requests on this host.
func (e *environment) expectsVisitors() bool {
	return answers(cmp.Or(e.decision.wanted(), e.decision.Base))
}

// followStartup keeps the public ports closed while the service starts, and opens them afterwards.
// A rollout's candidate opens its port at once, so that the rollout fails if the port is in use.
func (e *environment) followStartup(in intent) {
	e.boot.advancePorts(e.expectsVisitors(), e.isHealthy(e.serving.plan(in).target()))
	e.serving.delaysPorts = e.boot.delaysPorts() && in.applying == nil
}

func (e *environment) isHealthy(i *wire.Instance) bool {
	if i == nil {
		return false
	}
	u := e.processes.Unit(i.ID)
	return u != nil && u.Status().Healthy
}

// answersVisitors reports whether requests reach a healthy process, or static files. The health of workers does not matter.
func (e *environment) answersVisitors() bool {
	u := e.serving.unit
	return u != nil && answers(&u.Instance) && u.Status().Healthy && !e.intent().closed && !e.rules.Blocked()
}

func (e *environment) serviceState() domains.Service {
	switch {
	case e.answersVisitors():
		return domains.ServiceAnswers
	case e.boot.delaysPorts():
		return domains.ServiceAwaited
	}
	return domains.ServiceDown
}

// copyState returns the state of this host's copy of the environment, which helps decide whether a
// load balancer should use the host. It returns "" if the environment does not affect that decision.
func (e *environment) copyState() wire.CopyState {
	hasDomains := e.domains.Has() || e.order != nil && e.order.Domains != ""
	routed, _ := e.dependencies.routesTo(e.name)
	u, answering := e.serving.unit, e.answersVisitors()
	if u != nil {
		reliableAt := e.health.observe(u.ID, answering, time.Now())
		answering = answering && e.loop.Due(reliableAt)
	}
	switch {
	case !hasDomains && !routed, !e.expectsVisitors():
		return ""
	case e.boot.delaysHost():
		return wire.CopyStarting
	case !answering, hasDomains && !e.domains.Reachable():
		return wire.CopyBroken
	case e.isOutdated(u.ID):
		return wire.CopyOutdated
	}
	return wire.CopyServing
}

// isOutdated reports whether an instance is neither live nor a rollout's candidate. It always returns false if the database
// was restored to a time before the rollout that this host runs. In that case the database is outdated, not the host.
func (e *environment) isOutdated(instance string) bool {
	o := e.order
	if o == nil || e.Holds || o.Live.Instance == nil {
		return false
	}
	return instance != o.Live.Instance.ID && (o.Rollout == nil || instance != o.Rollout.Candidate.ID)
}
