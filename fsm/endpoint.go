// This file validates endpoints, which are host:port addresses of limited length.

package fsm

import (
	"fmt"
	"net/netip"
	"strconv"
	"strings"
)

// ParseEndpoint parses host:port. The host is an IPv4 address, an IPv6 address in brackets or a DNS name, and the port
// is a number from 1 to 65535. The text may have at most MaxEndpoint bytes. Names are not resolved.
func ParseEndpoint(s string) (Endpoint, error) {
	if err := Endpoint(s).Check(); err != nil {
		return "", err
	}
	return Endpoint(s), nil
}

// Check returns an error if the endpoint is empty or malformed.
func (e Endpoint) Check() error {
	s := string(e)
	if len(s) > MaxEndpoint {
		return fmt.Errorf("the endpoint has %d bytes; the limit is %d", len(s), MaxEndpoint)
	}
	i := strings.LastIndexByte(s, ':')
	if i < 0 {
		return fmt.Errorf("endpoint %q: want host:port", s)
	}
	if err := checkPort(s[i+1:]); err != nil {
		return fmt.Errorf("endpoint %q: %w", s, err)
	}
	if err := checkHost(s[:i]); err != nil {
		return fmt.Errorf("endpoint %q: %w", s, err)
	}
	return nil
}

func checkPort(s string) error {
	n, err := strconv.ParseUint(s, 10, 16)
	if err != nil || n == 0 || strconv.FormatUint(n, 10) != s {
		return fmt.Errorf("port %q is not a number from 1 to 65535", s)
	}
	return nil
}

func checkHost(s string) error {
	if inner, ok := strings.CutPrefix(s, "["); ok {
		inner, ok = strings.CutSuffix(inner, "]")
		a, err := netip.ParseAddr(inner)
		if !ok || err != nil || !a.Is6() {
			return fmt.Errorf("host %q is not an IPv6 address in brackets", s)
		}
		// Reject an IPv6 zone, which has no meaning on other machines. A zone could also contain invalid
		// UTF-8. Raft would then commit a log entry that no replica can decode.
		if a.Zone() != "" {
			return fmt.Errorf("host %q has an IPv6 zone, which is meaningless on other machines", s)
		}
		return nil
	}
	for label := range strings.SplitSeq(s, ".") {
		if !isHostLabel(label) {
			return fmt.Errorf("host %q is neither an address nor a DNS name", s)
		}
	}
	return nil
}

// isHostLabel reports whether s is a valid DNS label. All-digit labels are accepted, so the parts of
// an IPv4 address pass too. Only the syntax is checked.
func isHostLabel(s string) bool {
	if len(s) == 0 || len(s) > 63 || s[0] == '-' || s[len(s)-1] == '-' {
		return false
	}
	for _, c := range []byte(s) {
		letter := c >= 'a' && c <= 'z' || c >= 'A' && c <= 'Z'
		if !letter && !(c >= '0' && c <= '9') && c != '-' && c != '_' {
			return false
		}
	}
	return true
}
