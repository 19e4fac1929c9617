// This file tests the dependencies that make one environment wait for another on the same host.

package keeper

import (
	"testing"

	"github.com/stretchr/testify/assert"
)

func TestEnvironmentsWaitForDependenciesUnlessTheyAreCircular(t *testing.T) {
	var d dependencies
	var woken []string
	publish := func(name string, starting bool, uses ...string) {
		d.publish(name, dependency{uses: uses, starting: starting, wake: func() { woken = append(woken, name) }})
	}
	publish("shop", true, "api", "db", "elsewhere")
	publish("api", true, "db", "mail")
	publish("mail", true, "shop")
	publish("db", true)

	assert.Equal(t, []string{"db"}, d.awaited("shop", []string{"api", "db", "elsewhere"}), "api uses shop through mail")
	assert.ElementsMatch(t, []string{"shop", "api"}, d.clients("db"))
	assert.Empty(t, d.clients("api"))

	publish("mail", true)
	assert.Equal(t, []string{"api", "db"}, d.awaited("shop", []string{"api", "db"}))
	assert.Equal(t, []string{"shop"}, d.clients("api"))

	woken = nil
	publish("db", false)
	assert.ElementsMatch(t, []string{"shop", "api"}, woken)
	assert.Equal(t, []string{"api"}, d.awaited("shop", []string{"api", "db"}))
}
