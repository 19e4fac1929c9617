// This file sets up the firewall and the container runtime of a Debian machine.

package neighbours

// Firewall returns a script that enables ufw, now and at each boot. The script must run as root. It denies
// incoming and forwarded traffic by default, and then runs the given ufw commands, written as in the guides.
func Firewall(rules string) string {
	return "ufw default deny incoming; ufw default deny routed; ufw logging off\n" + rules + "\nufw --force enable\n"
}

// Podman is a script that configures Podman on a test host, and must run as root. It removes the default process limit, because the host's cgroups
// may have no controllers to enforce it. It leaves the cgroup manager alone, so that each container is a systemd scope and is stopped at shutdown.
const Podman = `printf '[containers]\npids_limit = 0\n' >/etc/containers/containers.conf
`
