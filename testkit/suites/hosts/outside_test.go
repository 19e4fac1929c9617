// This file runs the external services around one server: DNS, a certificate authority, a chat and a heartbeat monitor.

//go:build hosts

package hosts

import (
	"fmt"
	"os/exec"
	"path/filepath"
)

const (
	// outside is the number of the lab machine that runs external services, such as DNS. The simulated CI
	// job, colleague and visitors also connect from it.
	outside       = 21
	acmeDirectory = "https://10.0.0.21:14000/dir"
	// receivers is the base URL of a fake chat webhook (/hook) and a fake heartbeat monitor (/ping). They
	// log their requests to /srv/hook and /srv/ping.
	receivers = "http://10.0.0.21:8000/cgi-bin"
)

// startOutside starts the notification receivers and the ACME test server Pebble, with challenge validation on. It writes two files to the
// lab's shared folder: pebble.crt is the certificate of Pebble's API, and visitors.crt is the root of the certificates that Pebble issues.
func (l *lab) startOutside() {
	out, err := exec.Command("go", "build", "-o", filepath.Join(l.dir, "share"), "github.com/letsencrypt/pebble/v2/cmd/pebble").CombinedOutput()
	l.must(string(out), err)
	l.root(outside, `cd /srv; mkdir -p www/cgi-bin
openssl req -x509 -newkey ec -pkeyopt ec_paramgen_curve:P-256 -nodes -subj /CN=pebble -addext subjectAltName=IP:10.0.0.21 -keyout pebble.key -out share/pebble.crt
echo '{"pebble": {"listenAddress": ":14000", "managementListenAddress": ":15000", "httpPort": 80, "tlsPort": 443, "keyAlgorithm": "ecdsa",
	"certificate": "/srv/share/pebble.crt", "privateKey": "/srv/pebble.key"}}' >pebble.json
systemd-run --unit pebble -E PEBBLE_VA_NOSLEEP=1 /srv/share/pebble -config /srv/pebble.json
curl -sSf --retry 30 --retry-delay 1 --retry-connrefused --cacert share/pebble.crt -o share/visitors.crt https://10.0.0.21:15000/roots/0
cat >www/cgi-bin/hook <<'E'
#!/bin/sh
echo "$REMOTE_ADDR $(head -c "${CONTENT_LENGTH:-0}")" >>/srv/$(basename $0)
printf 'Content-Type: text/plain\r\n\r\nok'
E
chmod 755 www/cgi-bin/hook; cp www/cgi-bin/hook www/cgi-bin/ping
systemd-run busybox httpd -f -p 10.0.0.21:8000 -h /srv/www`)
}

// pointDNS edits /etc/hosts on the given hosts, so that `name` and shop.example.org resolve to the
// given server. It also adds the other DNS names that the guides use.
func (l *lab) pointDNS(name string, server int, hosts ...int) {
	for _, host := range hosts {
		l.root(host, fmt.Sprintf(`sed -i /example.org/d /etc/hosts; echo '10.0.0.%d %s shop.example.org' >>/etc/hosts
printf '10.0.0.%%s.example.org\n' '12 second' '13 third' >>/etc/hosts
sed -i 's/^10.0.0.\* /10.0.0.*,*.example.org /' /etc/ssh/ssh_known_hosts`, server, name))
	}
}
