// This file lists the configuration files on a host that can change without restarting the keeper. They are the systemd
// units that set the shutdown sequence, the exemption from the needrestart tool, and the load balancer settings.

package setup

import (
	"encoding/json"
	"fmt"
	"time"

	services "github.com/forgeyard/forgeyard/roles/service/model"
)

// keeperFile is a file of a deploy host with its content.
type keeperFile struct {
	File
	content []byte
}

// keeperFiles returns the keeper's configuration files that can be updated without restarting it. They
// are the same on every host. Keep this list in sync with uninstall.sh.
func (f Fleet) keeperFiles() (files []keeperFile) {
	add := func(name, path string, content []byte) {
		// Put the file in the subfolder "extra" of the host's folder. Files there are deleted once Forgeyard no longer generates them.
		files = append(files, keeperFile{File{"root", 0o644, NoUnit, DeployHost.folder() + "/extra/" + name, path}, content})
	}
	addTemplate := func(name, path string) { add(name, path, render(name, page{})) }
	const units = "/etc/systemd/system/"
	addTemplate("forgeyard-runtime.target", units+"forgeyard-runtime.target")
	// This file name sorts before an operator's override.conf, which therefore takes precedence.
	addTemplate("keeper-stop.conf", units+string(KeeperUnit)+".d/10-stop.conf")
	// Add an ordering drop-in to the systemd units that services depend on: Podman and Docker containers,
	// user managers (for rootless containers), and WireGuard tunnels.
	for _, pattern := range []string{"libpod-.scope", "docker-.scope", "user@.service", "wg-quick@.service"} {
		addTemplate("before-runtime.conf", units+pattern+".d/forgeyard-runtime.conf")
	}
	addTemplate("needrestart.conf", "/etc/needrestart/conf.d/forgeyard.conf")
	if len(f.balancers.TrustedProxies)+len(f.balancers.ProxyProtocol) > 0 {
		text, _ := json.MarshalIndent(f.balancers, "", "  ") // Encoding strings cannot fail.
		add(services.BalancersFile, "/var/lib/forgeyard-host/"+services.BalancersFile, append(text, '\n'))
	}
	if f.BalancerWait > 0 {
		add(services.BalancerWaitFile, "/var/lib/forgeyard-host/"+services.BalancerWaitFile, fmt.Appendln(nil, f.BalancerWait))
	}
	return files
}

// balancers validates and returns the settings trusted_proxies and proxy_protocol.
func (d description) balancers() (services.Balancers, error) {
	b := services.Balancers{TrustedProxies: d.TrustedProxies, ProxyProtocol: d.ProxyProtocol}
	if _, err := b.TrustedRanges(); err != nil {
		return b, fmt.Errorf("trusted_proxies: %w; write it like [private, 100.64.0.0/10] or [none]", err)
	}
	if _, err := b.ProxyProtocolRanges(); err != nil {
		return b, fmt.Errorf("proxy_protocol: %w; list the addresses of your balancers, like [10.0.0.2, 10.0.1.0/24]", err)
	}
	return b, nil
}

// balancerWait returns the checked value of balancer_wait, or zero if it is not set.
func (d description) balancerWait() (time.Duration, error) {
	if d.BalancerWait == "" {
		return 0, nil
	}
	return services.ParseBalancerWait(d.BalancerWait)
}
