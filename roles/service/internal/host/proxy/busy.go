// What the keeper's probes need to know about a backend.

package proxy

// Busy reports whether the backend has a request that it has not finished.
func (b *Backend) Busy() bool {
	if h := b.hub.Load(); h != nil && h.mirror != nil {
		return h.mirror.Busy(b.address)
	}
	return b.open.Load() > 0
}

// Answers returns the number of requests that the backend has answered without a server error.
func (b *Backend) Answers() int64 { return b.answers.Load() }
