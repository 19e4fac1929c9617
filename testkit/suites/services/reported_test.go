// This file tests that the background loops of services report their errors in the actor tree.

package services

import (
	"strings"
	"testing"

	"github.com/stretchr/testify/require"

	"github.com/forgeyard/forgeyard/testkit/sample"
)

// awaitFailure waits until the actor at path reports consecutive failures, of which the last one contains text.
func (w *world) awaitFailure(path, text string) {
	w.t.Helper()
	w.Await(path+" reports "+text, func() bool { row := w.row(path); return row.Failures > 0 && strings.Contains(row.LastFailure, text) })
}

func TestFailedCheckOfSecretKeysAppearsInTheActorStatus(t *testing.T) {
	inWorld(t, 1, func(t *testing.T, w *world) {
		const path = "services/secret-keys"
		w.exec(`ALTER TABLE forge.secret_versions RENAME TO hidden`)
		require.NoError(t, w.via.Actors().Crash(path))
		w.awaitFailure(path, "secret_versions")
		w.exec(`ALTER TABLE forge.hidden RENAME TO secret_versions`)
		w.Await("the streak ends", func() bool { return w.row(path).Failures == 0 })
	})
}

func TestActorStatusReportsAFailingGatewayQueryUntilItSucceeds(t *testing.T) {
	sample.Long(t)
	inWorld(t, 1, func(t *testing.T, w *world) {
		const path = "services/host-links"
		w.deploy()
		w.exec(`ALTER TABLE forge.environments RENAME deleted TO hidden`)
		w.awaitFailure(path, "deleted does not exist")
		w.exec(`ALTER TABLE forge.environments RENAME hidden TO deleted`)
		w.Await("the streak ends", func() bool { return w.row(path).Failures == 0 })
	})
}
