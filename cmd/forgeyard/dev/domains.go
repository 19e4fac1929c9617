// This file lets the dev fleet serve HTTPS without root, DNS or the internet. It chooses the hosts' ports, and builds the
// curl command for a domain below localhost.

package dev

import (
	"context"
	"fmt"
	"net"
	"net/http"
	"os"
	"path/filepath"

	"github.com/forgeyard/forgeyard/roles/service/model"
	"github.com/forgeyard/forgeyard/testkit/fleet"
)

// freePort returns the wanted port if it is free on the first host's address, and otherwise any free port.
func freePort(wanted uint16) uint16 {
	for _, port := range []uint16{wanted, 0} {
		if l, err := net.Listen("tcp", fmt.Sprint("127.0.0.11:", port)); err == nil {
			defer l.Close()
			return l.Addr().(*net.TCPAddr).AddrPort().Port()
		}
	}
	return wanted // Fall back to the wanted port. If the hosts cannot open it, `env status` shows why.
}

// curlLine returns a curl command that requests a domain from the first host. authority is the file of the CA that
// signed its certificate.
func curlLine(f *fleet.Fleet, name, authority string) string {
	h := f.Hosts()[0]
	return fmt.Sprintf("curl --cacert %s --connect-to ::%s: https://%s:%d", authority, h.Address, name, h.HTTPSPort())
}

// awaitDomain waits until all hosts serve a domain, and returns a curl command that requests it.
func awaitDomain(ctx context.Context, f *fleet.Fleet, name string) (string, error) {
	var list model.DomainList
	err := until(ctx, func() (bool, error) {
		list = model.DomainList{}
		err := f.Nodes()[0].Call(ctx, http.MethodGet, "/v1/domains", nil, &list)
		for _, d := range list.Domains {
			if d.Name == name && d.State == model.DomainFailing {
				return false, fmt.Errorf("%s: %s", name, d.Detail)
			} else if d.Name == name {
				return d.State == model.DomainReady, err
			}
		}
		return false, err
	})
	if err != nil {
		return "", err
	}
	file := filepath.Join(f.Dir(), "localhost.crt")
	return curlLine(f, name, file), os.WriteFile(file, []byte(list.LocalAuthority), 0o644)
}
