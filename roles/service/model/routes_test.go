// This file tests which paths can be routed.

package model

import (
	"testing"

	"github.com/stretchr/testify/require"
)

func TestRouteWithAPlaceholderIsRefusedButCanBeRemoved(t *testing.T) {
	routing := func(prefix, target string) error {
		s := Settings{Name: "shop/web", Domains: []string{"shop.test"}, Routes: map[string]string{prefix: target}}
		return s.checkRoutes()
	}
	require.ErrorContains(t, routing("/orders/:id", "api/web"), "such as /orders")
	require.NoError(t, routing("/orders/:id", NoRoute))
	require.NoError(t, routing("/v1/orders:search", "api/web"))
}
