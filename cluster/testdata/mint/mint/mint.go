// Package mint tries to call the Service's private code that creates guards. It must not compile.
package mint

import "github.com/forgeyard/forgeyard/cluster"

// Guard tries to get a guard for a role that no view has assigned.
func Guard(s *cluster.Service) {
	s.seat(1).mint() // want: s.seat undefined
}
