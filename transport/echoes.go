// This file answers echo probes, which ask which process holds the port. The answer is not secret, and proves only that
// the process is alive.

package transport

import "github.com/forgeyard/forgeyard/transport/echo"

// answerEchoes answers the non-QUIC packets that arrive on the port, until the endpoint is closed.
func (e *Endpoint) answerEchoes() {
	buf := make([]byte, 128)
	for {
		n, from, err := e.tr.ReadNonQUICPacket(e.ctx, buf)
		if err != nil {
			return
		}
		if answer, ok := echo.Answer(buf[:n], e.cfg.Hello().Incarnation); ok {
			_, _ = e.tr.WriteTo(answer, from) // A lost answer is harmless, because the prober concludes nothing from silence.
		}
	}
}
