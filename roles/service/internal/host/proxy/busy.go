// What the keeper's probes need to know about a backend.

package proxy

// Busy reports whether the backend has a request that it has not finished.
func (b *Backend) Busy() bool {
	if h := b.hub.Load(); h != nil && h.mirror != nil {
		return h.mirror.Busy(b.address)
	}
	return b.open.Load() > 0
}
