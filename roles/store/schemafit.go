// Whether the database's schema is one that this build can use.

package store

// SchemaTooNew reports whether the last probe was refused because a newer build migrated the database.
func (s *Store) SchemaTooNew() bool {
	s.probe.mu.Lock()
	defer s.probe.mu.Unlock()
	return s.probe.said == ErrNewerSchema.Code
}
