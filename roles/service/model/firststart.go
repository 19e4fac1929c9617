// This file decides how long the first start of a database may take.

package model

import "time"

// InitializesVolumes reports whether the service is assumed to initialize its volumes at its first start, as a
// database does. That applies to a service with volumes that uses the protocol tcp or the switch mode stop-first.
func (s Service) InitializesVolumes() bool {
	return len(s.Volumes) > 0 && (s.Protocol == ProtocolTCP || s.Switch == StopFirst)
}

// FirstStartWithin returns how long the service may take to become healthy when it starts on new volumes.
// That can be longer than health.within, because a database must initialize its files and may load a dump.
func (s Service) FirstStartWithin() Duration {
	if !s.InitializesVolumes() {
		return s.Health.Within
	}
	return max(s.Health.Within, min(10*s.Health.Within, Duration(time.Hour)))
}
