// This file reports whether this Forgeyard version can use the database's schema.

package store

// SchemaTooNew reports whether the last probe failed because a newer Forgeyard version has migrated the database.
func (s *Store) SchemaTooNew() bool {
	s.probe.mu.Lock()
	defer s.probe.mu.Unlock()
	return s.probe.lastLogged == ErrNewerSchema.Code
}
