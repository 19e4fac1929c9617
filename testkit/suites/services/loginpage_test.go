// This file tests the deployment of an application whose front page leads to a login page.

package services

import (
	"testing"

	"github.com/stretchr/testify/require"
)

func TestVersionWhoseLoginPageFailsDoesNotGoLive(t *testing.T) {
	inWorld(t, 1, func(t *testing.T, w *world) {
		const frontPage = "\nhealth: {front_page: true, within: 3s, steady: 0s}\ndrain: 1s"
		admin := w.piping("")
		admin.exits(0, passed, w.shipping("run: [serve, login]"+frontPage, "--version", "sound")...)
		admin.exits(1, "/login, which answered 500", w.shipping("run: [serve, login=broken]"+frontPage)...)
		require.Contains(t, admin.exits(0, "live", "env", "list"), "sound")
	})
}
