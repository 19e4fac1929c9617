// This file derives what the API and the hosts need to know about the console's public name.

package daemon

import (
	"cmp"
	"crypto/rand"
	"encoding/hex"
	"net"
	"strconv"

	"github.com/forgeyard/forgeyard/cluster/config"
	"github.com/forgeyard/forgeyard/cmd/forgeyard/server"
	"github.com/forgeyard/forgeyard/roles/service"
)

// publicName returns the API server's settings for the console's public domain name. They include the key
// that hosts need in order to forward console requests. If the daemon has a certificate, the key survives
// restarts. That keeps the console reachable while PostgreSQL is down, when hosts could not learn a new key.
func (p *process) publicName() (server.PublicName, error) {
	name := server.PublicName{Name: p.cfg.Console.Name, Key: rand.Text()}
	if id := p.out.Identity; id != nil {
		key := id.ResetKey("proxies of the console's public name")
		name.Key = hex.EncodeToString(key[:16])
	}
	var err error
	name.Addresses, err = p.cfg.Console.Ranges()
	return name, err
}

// consoleTarget returns the information that hosts need to forward console requests to this daemon's API.
func (p *process) consoleTarget(callers server.Access) service.Console {
	console := service.Console{Name: callers.Public.Name, Key: callers.Public.Key, Identity: callers.Identity}
	if p.out.API != nil {
		console.Addresses = apiAddresses(p.out.API.Addr(), p.cfg)
	}
	return console
}

// apiAddresses returns the addresses at which hosts can reach the API listener. They include loopback, because behind NAT
// a machine may be unable to reach itself by its name.
func apiAddresses(listener net.Addr, cfg config.Config) []string {
	tcp, ok := listener.(*net.TCPAddr)
	if !ok || !tcp.IP.IsUnspecified() {
		return []string{listener.String()}
	}
	port := strconv.Itoa(tcp.Port)
	addresses := []string{net.JoinHostPort("127.0.0.1", port)}
	if host, _, _ := net.SplitHostPort(cfg.Agents.Advertise); host != "" && !net.ParseIP(host).IsUnspecified() {
		addresses = append(addresses, net.JoinHostPort(host, port))
	}
	return addresses
}

// publicURL returns the address at which forges and browsers reach the fleet, or "" if the settings have none.
func publicURL(cfg config.Config) string { return cmp.Or(cfg.API.PublicURL, cfg.Console.URL()) }

// consoleURL returns the base URL for links in notifications, which is normally the fleet's public URL. The fallback is this daemon's own
// address, since the sender of a notification is known to be up. If the API has no certificate that browsers trust, the fallback is "".
func consoleURL(cfg config.Config) string {
	if public := publicURL(cfg); public != "" || cfg.API.Cert.IsZero() {
		return public
	}
	host, port, _ := net.SplitHostPort(cfg.HTTP.Listen) // The errors are ignored, because both addresses were validated with the configuration.
	if host == "" || net.ParseIP(host).IsUnspecified() {
		host, _, _ = net.SplitHostPort(cfg.Cluster.Advertise)
	}
	return "https://" + net.JoinHostPort(host, port)
}
