// Collecting the last records of the proxy's process before the keeper stops.

package proxy

// Flush returns once the routers have all that the proxy's process has recorded so far.
func (h *Hub) Flush() {
	if h.mirror != nil {
		h.mirror.Busy("") // the process sends its records before it answers
	}
}
