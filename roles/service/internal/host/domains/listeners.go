// The HTTP and HTTPS ports that all domains of a host share.

package domains

import (
	"fmt"
	"net"
	"strconv"
	"sync"

	"github.com/forgeyard/forgeyard/roles/service/internal/host/ports"
	"github.com/forgeyard/forgeyard/roles/service/internal/host/proxy"
	"github.com/forgeyard/forgeyard/roles/service/internal/wire"
)

// Listeners is safe for concurrent use.
type Listeners struct {
	Proxy   *proxy.Hub
	Network ports.Network
	Bind    string // an IP address; "": all
	Ports   wire.Ports

	mu   sync.Mutex
	open map[proxy.PortName]ports.Port
}

// sync keeps exactly those ports open that the proxy's domains need.
func (l *Listeners) sync() (err error) {
	l.mu.Lock()
	defer l.mu.Unlock()
	if l.open == nil {
		l.open = map[proxy.PortName]ports.Port{}
	}
	needed := l.Proxy.NeededPorts()
	for _, listener := range []struct {
		name proxy.PortName
		port int
	}{{proxy.HTTPSPort, l.Ports.HTTPS}, {proxy.HTTPPort, l.Ports.HTTP}} {
		switch name, p := listener.name, l.open[listener.name]; {
		case p != nil && !needed[name]:
			p.Close()
			delete(l.open, name)
		case p == nil && needed[name]:
			p, failed := l.Network.Listen(string(name), net.JoinHostPort(l.Bind, strconv.Itoa(listener.port)), l.Proxy.Handler(name))
			if failed != nil {
				err = fmt.Errorf("the port of its domains cannot be opened: %w; free it, or move it with the keeper's --%s-port", failed, name)
			} else {
				l.open[name] = p
			}
		}
	}
	return err
}
