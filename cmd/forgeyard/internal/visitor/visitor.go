// Package visitor handles callers who reach the API through the console's public host name. It passes
// their IP address to the audit log, and rate-limits their attempts with wrong tokens.
package visitor

import (
	"context"
	"net/netip"
)

type addressKey struct{}

// With returns a context that carries a visitor's address.
func With(ctx context.Context, address netip.Addr) context.Context {
	return context.WithValue(ctx, addressKey{}, address)
}

// Of returns the visitor's address, or the zero value if ctx has none.
func Of(ctx context.Context) netip.Addr {
	address, _ := ctx.Value(addressKey{}).(netip.Addr)
	return address
}
