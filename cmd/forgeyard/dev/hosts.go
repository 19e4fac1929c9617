// This file has the helpers with which the example and the demo label the fleet's hosts, create an environment on them, and send them requests.

package dev

import (
	"context"
	"fmt"
	"io"
	"net"
	"net/http"
	"net/netip"
	"os"
	"path/filepath"
	"strings"

	"github.com/forgeyard/forgeyard/roles/service/model"
	"github.com/forgeyard/forgeyard/testkit/fleet"
)

const hostLabel = "env=dev"

func labelHosts(ctx context.Context, f *fleet.Fleet) error {
	for _, h := range f.Hosts() {
		if err := f.Nodes()[0].Call(ctx, http.MethodPost, "/v1/hosts/"+h.Name+"/labels", model.LabelRequest{Add: []string{hostLabel}}, nil); err != nil {
			return fmt.Errorf("label %s: %w", h.Name, err)
		}
	}
	return nil
}

// site is an environment that runs an HTTP service on every host.
type site struct {
	name, file string
	urls       []string // one for each host
}

// newSite writes an environment's settings file, with the extra lines in more, and applies it. The site listens on the
// given port, or on a free one if that is 0 or in use.
func newSite(ctx context.Context, f *fleet.Fleet, name string, port uint16, more string) (site, error) {
	s := site{name: name, file: filepath.Join(f.Dir(), strings.ReplaceAll(name, "/", "-")+".yaml")}
	first := f.Hosts()[0].Address
	l, err := net.ListenTCP("tcp", net.TCPAddrFromAddrPort(netip.AddrPortFrom(first, port)))
	if err != nil {
		if l, err = net.ListenTCP("tcp", net.TCPAddrFromAddrPort(netip.AddrPortFrom(first, 0))); err != nil {
			return s, err
		}
	}
	port = l.Addr().(*net.TCPAddr).AddrPort().Port()
	if err := l.Close(); err != nil {
		return s, err
	}
	for _, h := range f.Hosts() {
		s.urls = append(s.urls, "http://"+netip.AddrPortFrom(h.Address, port).String())
	}
	if err := os.WriteFile(s.file, fmt.Appendf(nil, "name: %s\nhosts: [%s]\nlisten: \":%d\"\n%s", name, hostLabel, port, more), 0o644); err != nil {
		return s, err
	}
	return s, forgeyard(ctx, f, nil, "env", "set", s.file)
}

// visitor is an HTTP client that ignores the proxy variables of the user's shell.
var visitor = &http.Client{Transport: &http.Transport{}}

// visit returns the text of a page that answers 200.
func visit(ctx context.Context, url string) (string, error) {
	r, err := http.NewRequestWithContext(ctx, http.MethodGet, url, nil)
	if err != nil {
		return "", err
	}
	answer, err := visitor.Do(r)
	if err != nil {
		return "", err
	}
	defer answer.Body.Close()
	text, err := io.ReadAll(answer.Body)
	if err == nil && answer.StatusCode != http.StatusOK {
		err = fmt.Errorf("%s answers %s", url, answer.Status)
	}
	return strings.TrimSpace(string(text)), err
}
