// How long the first start of a database may take.

package model

import "time"

// InitializesVolumes reports whether the service is a server that has its volumes to itself, such as a database.
func (s Service) InitializesVolumes() bool {
	return len(s.Volumes) > 0 && (s.Protocol == ProtocolTCP || s.Switch == StopFirst)
}

// FirstStartWithin replaces health.within for a start on new volumes. A database initializes its files then, and may load a dump.
func (s Service) FirstStartWithin() Duration {
	if !s.InitializesVolumes() {
		return s.Health.Within
	}
	return max(s.Health.Within, min(10*s.Health.Within, Duration(time.Hour)))
}
