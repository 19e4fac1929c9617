// This file lists the PostgreSQL hosts that the store connects to.

package store

import "slices"

// Hosts returns the host names, addresses or socket directories of the connection string.
func (s *Store) Hosts() []string {
	cfg := s.reserved.Config().ConnConfig
	hosts := []string{cfg.Host}
	for _, fallback := range cfg.Fallbacks {
		hosts = append(hosts, fallback.Host)
	}
	return slices.Compact(hosts)
}
