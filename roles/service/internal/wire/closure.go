// This file defines how an environment is closed while its data is about to be replaced.

package wire

// Closure keeps an environment from acknowledging writes that an undo or a restore would discard.
type Closure struct {
	// Writes makes the proxy refuse every request that may write. The workers, tasks and commands stop. While no
	// process is to answer, visitors get the maintenance page.
	Writes bool `json:"writes,omitempty"`
	// Pages makes the proxy refuse the other requests too.
	Pages bool `json:"pages,omitempty"`
	// Listen is the port on which the host shows the maintenance page while the service is stopped. It is also set
	// during a maintenance.
	Listen string `json:"listen,omitempty"`
}
