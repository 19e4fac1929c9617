// Package neighbours provides the programs that surround a fleet in production: a balancer, an application, a bucket, a
// firewall and a container runtime. docs/reference/test-lab.md says which tests use which of them.
//
// This file configures HAProxy to behave like a cloud provider's balancer.
package neighbours

import (
	"fmt"
	"strings"
	"time"
)

const (
	// CheckInterval is the time between two of the balancer's checks of a host.
	CheckInterval = 5 * time.Second
	// CheckMisses is the number of consecutive failed checks after which the balancer removes a host.
	CheckMisses = 3
)

// Balancer passes TCP connections to its hosts in turn. A connection that a host refuses is not tried on another one.
type Balancer struct {
	// Address is the IPv4 address on which the balancer listens.
	Address string
	// Hosts are the IPv4 addresses of the hosts.
	Hosts []string
	// Ports lists the ports on which the balancer listens. Each is forwarded to the same port on the hosts.
	Ports []int
	// CheckPath is requested from the first of Ports, in plain HTTP and without a Host header, and must answer 200.
	// If it is empty, a check only opens a connection to the forwarded port.
	CheckPath string
	// ProxyProtocol begins each connection, including those of checks, with a header of the PROXY protocol, version 2.
	ProxyProtocol bool
}

// Config returns the configuration for HAProxy 2.6 or later.
func (b Balancer) Config() string {
	var config strings.Builder
	fmt.Fprintf(&config, `global
    maxconn 500
defaults
    mode tcp
    balance roundrobin
    retries 0
    timeout connect 5s
    timeout client 60s
    timeout server 60s
    default-server check inter %dms fall %d rise 2
`, CheckInterval.Milliseconds(), CheckMisses)
	for _, port := range b.Ports {
		fmt.Fprintf(&config, "listen port-%d\n    bind %s:%[1]d\n", port, b.Address)
		options := ""
		if b.CheckPath != "" {
			fmt.Fprintf(&config, "    option httpchk GET %s\n    http-check expect status 200\n", b.CheckPath)
			options += fmt.Sprintf(" port %d", b.Ports[0])
		}
		if b.ProxyProtocol {
			options += " send-proxy-v2 check-send-proxy"
		}
		for _, host := range b.Hosts {
			fmt.Fprintf(&config, "    server %s %[1]s:%d%s\n", host, port, options)
		}
	}
	return config.String()
}

// Script returns a shell script that configures and starts HAProxy. It must run as root on a Debian machine
// with haproxy installed. If HAProxy is already running, the script reloads it without dropping connections.
func (b Balancer) Script() string {
	return "cat >/etc/haproxy/haproxy.cfg <<'END'\n" + b.Config() + "END\nsystemctl reset-failed haproxy; systemctl reload-or-restart haproxy\n"
}
