// This file tests how configured endpoints are resolved to addresses.

package redial

import (
	"context"
	"errors"
	"testing"

	"github.com/stretchr/testify/require"
)

// IP addresses are kept, DNS names expand to all their addresses, and duplicates are dropped. A name
// that does not resolve is kept, so that dialing it reports the error.
func TestEndpointNamesResolveToAddressesWithoutDuplicates(t *testing.T) {
	resolve := func(_ context.Context, host string) ([]string, error) {
		switch host {
		case "fleet.example":
			return []string{"10.0.0.1", "10.0.0.2", "fd00::1"}, nil
		case "lb.example":
			return []string{"10.0.0.2"}, nil
		}
		return nil, errors.New("no such host")
	}
	require.Equal(t,
		[]string{"127.0.0.1:7444", "10.0.0.1:7444", "10.0.0.2:7444", "[fd00::1]:7444", "10.0.0.2:9", "gone.example:7444"},
		Expand(t.Context(), []string{"127.0.0.1:7444", "fleet.example:7444", "lb.example:7444", "lb.example:9", "gone.example:7444", "127.0.0.1:7444"}, resolve))
}
