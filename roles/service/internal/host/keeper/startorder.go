// This file delays an environment's first start until its dependencies (`uses`) on the same host are healthy. The delay applies
// after a boot, and when new labels assign an environment and its dependency to a host together. Rollouts are never delayed.

package keeper

// orderFirstStart delays an environment's first start to wait for its dependencies, the environments
// under `uses`. It notes each change in that waiting state in the service's log.
func (e *environment) orderFirstStart() {
	in := e.unrestrictedIntent()
	next := in.converging
	if next == nil && !in.booting {
		next = in.base
	}
	awaited := e.dependencies.awaited(e.name, usedBy(next))
	if note, changed := e.boot.advanceStart(next != nil, in.applying != nil, awaited); changed {
		e.output.Note(next.Revision.Version, note)
	}
}

// publishDependencies tells the host's other environments which environments this one uses. It also
// tells them whether this one is still starting, so that its dependents can wait.
func (e *environment) publishDependencies() {
	in := e.intent()
	newer := e.decision.wanted()
	hasWork := in.base != nil || in.applying != nil || newer != nil
	healthy := e.serving.unit != nil && e.serving.unit.Status().Healthy
	e.dependencies.publish(e.name, dependency{
		uses: usedBy(in.base, in.applying, newer), starting: hasWork && !healthy, stopTime: e.stopTime(), wake: e.loop.Wake,
		routes: e.routeState(),
	})
}
