// This file sets up a rented server that is already in use, and follows the advice that Forgeyard prints about its firewall.

//go:build hosts

package hosts

import (
	"encoding/json"
	"fmt"
	"io"
	"net/http"
	"net/http/httptest"
	"os"
	"path/filepath"
	"regexp"
	"slices"
	"strings"
	"time"

	"github.com/stretchr/testify/require"

	"github.com/forgeyard/forgeyard/roles/service/model"
	"github.com/forgeyard/forgeyard/testkit/internal/neighbours"
)

// These package lists simulate a freshly rented server. PostgreSQL, restic, sqlite3 and Podman are not
// installed, but are in apt's cache, so that installing Forgeyard's package can pull them in.
const (
	fromMirror   = " cached:postgresql cached:restic cached:sqlite3 cached:podman"
	dockerServer = dockerPackages + " ufw nftables" + fromMirror
	ufwServer    = "ufw" + fromMirror
)

// rentedFiles holds the files that a simulated rented server has before its first boot, keyed by path.
var rentedFiles = map[string]string{
	"etc/fstab":                      "tmpfs /tmp tmpfs size=16M,mode=1777 0 0\n",
	"etc/apt/apt.conf.d/lab":         `APT::Get::Assume-Yes "true"; Dpkg::Options { "--force-unsafe-io"; };` + "\n",
	"etc/docker/daemon.json":         `{"exec-opts": ["native.cgroupdriver=cgroupfs"]}` + "\n",
	"etc/containers/containers.conf": "[containers]\npids_limit = 0\n",
	// Turn IP forwarding off, as on a freshly booted kernel, because a network namespace inherits the real
	// machine's setting. The default gateway does not forward packets either.
	"etc/systemd/system/gateway.service": "[Unit]\nBefore=docker.service forgeyard-keeper.service\n[Service]\nType=oneshot\nRemainAfterExit=yes\n" +
		"ExecStart=sysctl -w net.ipv4.ip_forward=0\nExecStart=ip route add default via 10.0.0.1\n",
	"etc/systemd/system/multi-user.target.d/gateway.conf": "[Unit]\nWants=gateway.service\n",
}

// rent boots a new server with a small /tmp. Its firewall, ufw, allows only the ports listed in the guide.
func (l *lab) rent(host int, packages string) {
	disk := filepath.Join(l.dir, "hosts", fmt.Sprint(host))
	for name, content := range rentedFiles {
		path := filepath.Join(disk, "upper", name)
		require.NoError(l.t, os.MkdirAll(filepath.Dir(path), 0o755))
		require.NoError(l.t, os.WriteFile(path, []byte(content), 0o644))
	}
	require.NoError(l.t, os.Symlink(debian(l.t, packages), filepath.Join(disk, "base")))
	l.boot(host)
	l.root(host, "systemctl start gateway; test $(df --output=size /tmp | tail -1) = 16384; if command -v psql restic podman; then exit 1; fi\n"+
		neighbours.Firewall("ufw allow 80,443/tcp"))
}

// startForeign starts a container of Docker that is not Forgeyard's, and that comes back after a reboot.
func (l *lab) startForeign() {
	l.root(l.shell, packTree+`
docker import /srv/tree.tar foreign; docker run -d --name foreign --restart always --stop-signal KILL foreign /bin/busybox sleep 7200`)
}

// foreignStart waits until the Docker container that does not belong to Forgeyard is running, and returns its start time.
func (l *lab) foreignStart() string {
	return l.root(l.shell, `timeout 60 sh -c 'until docker ps -q -f name=foreign | grep -q .; do sleep .2; done'
docker inspect -f '{{.State.StartedAt}}' foreign`)
}

// startPayments starts a mock payment API outside the server under test. It listens on port 8080 on all addresses of the test network's gateway.
func (l *lab) startPayments() {
	api := httptest.Server{Listener: l.listen(":8080"), Config: &http.Server{
		Handler: http.HandlerFunc(func(w http.ResponseWriter, _ *http.Request) { _, _ = io.WriteString(w, "paid\n") }),
	}}
	api.Start()
	l.t.Cleanup(api.Close)
}

// pays calls the payments API from inside the application.
const pays = "forgeyard env exec shop/production -- /bin/busybox timeout 3 /bin/busybox wget -qO- http://10.0.0.1:8080/ | grep -x paid"

// reloadFirewall does what a restart of Debian's nftables.service does, and then loads ufw's rules again.
const reloadFirewall = "sudo nft flush ruleset; sudo /usr/lib/ufw/ufw-init force-reload"

var advisedCommand = regexp.MustCompile(`(?m)(sudo .+?)(?:;|, which| why: |$)`)

// runAdvice finds the commands that a message suggests, and runs them verbatim.
func (l *lab) runAdvice(text string) {
	l.t.Helper()
	commands := advisedCommand.FindAllStringSubmatch(text, -1)
	require.NotEmpty(l.t, commands, text)
	for _, command := range commands {
		l.run(command[1])
	}
}

// addRulesFor requires that a recovery stops for ufw before it installs anything, and adds the rules that it prints.
func (l *lab) addRulesFor(recovery string) {
	l.t.Helper()
	out, err := l.try(recovery)
	require.Error(l.t, err)
	require.NotContains(l.t, out, "installing")
	l.runAdvice(out)
}

// runPastFirewall runs a script. If a firewall makes it fail, runPastFirewall adds the rules that the error message suggests, and tries again.
func (l *lab) runPastFirewall(script string) string {
	l.t.Helper()
	for range 2 {
		out, err := l.try(script)
		if err == nil {
			return out
		}
		_, advice, found := strings.Cut(out, "a firewall may be in the way")
		require.True(l.t, found, "only a firewall may stop the script")
		advice, _, _ = strings.Cut(advice, "\n")
		l.runAdvice(advice)
	}
	return l.run(script)
}

// awaitWarning returns an environment's warning, once its status shows the given words.
func (l *lab) awaitWarning(environment, words string) string {
	l.t.Helper()
	l.awaitFor(90*time.Second, "forgeyard env status "+environment+" | tr -s ' \n' ' ' | grep -F '"+words+"'")
	var status model.Environment
	require.NoError(l.t, json.Unmarshal([]byte(l.run("forgeyard env status "+environment+" -o json")), &status))
	i := slices.IndexFunc(status.Hosts, func(h model.HostStatus) bool { return h.Warning != "" })
	require.GreaterOrEqual(l.t, i, 0)
	return status.Hosts[i].Warning
}

// followWarning waits for a warning that contains the given words, runs the command that it suggests, and waits until the warning is gone.
func (l *lab) followWarning(environment, words string) {
	l.t.Helper()
	l.runAdvice(l.awaitWarning(environment, words))
	l.awaitNoWarning(environment)
}

func (l *lab) awaitNoWarning(environment string) {
	l.t.Helper()
	l.await("forgeyard env status " + environment + " -o json >~/status && ! grep -E 'firewall|no other machine' ~/status")
}
