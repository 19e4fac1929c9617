// This file exposes the variables of simulated processes.

package hosttest

// Variables returns the value of one variable in each live `run` process of an environment.
func (h *Host) Variables(environment, name string) (values []string) {
	for _, p := range h.booted().processesOf(environment) {
		values = append(values, p.env[name])
	}
	return values
}
