// This file delays an environment's first start until the environments that it uses on the same host are healthy. That concerns
// a boot, and a host that has just received the labels of both. A rollout never waits.

package keeper

// orderFirstStart delays the environment's first start while it waits for the environments that it
// uses. It writes a note to the service's log when the wait changes.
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
	})
}
