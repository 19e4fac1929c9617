// This file sets up the firewall and the container runtime of a Debian machine.

package neighbours

// Firewall returns a script, to be run as root, that makes ufw deny all incoming and forwarded traffic that rules does
// not allow. rules has ufw's commands, as a guide shows them. The firewall also starts at each boot.
func Firewall(rules string) string {
	return "ufw default deny incoming; ufw default deny routed; ufw logging off\n" + rules + "\nufw --force enable\n"
}

// Podman is a script, to be run as root, that prepares Podman on a host of the lab. It keeps the default cgroup
// manager, so each container is a scope of systemd and is stopped as such at a shutdown. Only the default limit on
// processes is lifted, because the lab's cgroups may have no controllers.
const Podman = `printf '[containers]\npids_limit = 0\n' >/etc/containers/containers.conf
`
