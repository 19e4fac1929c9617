// This file tests which revisions are refused because a plain variable hides a secret.

package record

import (
	"testing"

	"github.com/stretchr/testify/require"
)

func TestOnlyANewlyHiddenSecretBlocksADeployment(t *testing.T) {
	variables := Variables{"DATABASE_URL": {Value: "sqlite"}, "CACHE_URL": {Value: "memory"}, "KEY": {Secret: true}}
	naming := func(secrets ...string) Overlay { return Overlay{Variables: variables, FileSecrets: secrets} }

	e := Environment{Name: "shop/production"}
	require.Nil(t, e.CheckHiddenSecrets(naming("KEY", "OTHER")))
	require.Contains(t, e.CheckHiddenSecrets(naming("DATABASE_URL")).Hint, "--stored-secret DATABASE_URL;")

	e.Served = &Rollout{Overlay: naming("DATABASE_URL")}
	require.Nil(t, e.CheckHiddenSecrets(naming("DATABASE_URL")), "0.11.0 has deployed that, and CI must keep working")
	require.Contains(t, e.CheckHiddenSecrets(naming("DATABASE_URL", "CACHE_URL")).Hint, "--stored-secret CACHE_URL;")
}
