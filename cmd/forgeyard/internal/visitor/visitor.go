// Package visitor deals with the callers who reach the API through the console's public name: it carries their address to
// the audit log, and limits their guesses of tokens.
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
