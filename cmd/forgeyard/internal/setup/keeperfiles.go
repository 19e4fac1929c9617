// This file lists the files of a deploy host that take effect without a restart of its keeper: the units that order a
// shutdown, the exemption from needrestart, and the settings for load balancers.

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

// keeperFiles returns the files that take effect without a restart of the keeper. They are the same for every deploy host, and uninstall.sh must list them too.
func (f Fleet) keeperFiles() (files []keeperFile) {
	add := func(name, path string, content []byte) {
		// Put the file below "extra", so that it is deleted from the host's folder when it is no longer generated.
		files = append(files, keeperFile{File{"root", 0o644, NoUnit, DeployHost.folder() + "/extra/" + name, path}, content})
	}
	addTemplate := func(name, path string) { add(name, path, render(name, page{})) }
	const units = "/etc/systemd/system/"
	addTemplate("forgeyard-runtime.target", units+"forgeyard-runtime.target")
	// This file name sorts before an operator's override.conf, which therefore takes precedence.
	addTemplate("keeper-stop.conf", units+string(KeeperUnit)+".d/10-stop.conf")
	// These are the systemd units of Podman's and Docker's containers, of the user managers that hold rootless ones, and of WireGuard's tunnels.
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
