// This file tests the names of containers.

package machine

import (
	"strings"
	"testing"

	"github.com/stretchr/testify/require"

	"github.com/forgeyard/forgeyard/roles/service/internal/host/folder"
	"github.com/forgeyard/forgeyard/roles/service/internal/host/process"
	"github.com/forgeyard/forgeyard/roles/service/model"
)

func TestContainerIsNamedAfterItsEnvironmentAndKind(t *testing.T) {
	const shop = folder.Folder("/environments/shop/production")
	for want, c := range map[string]process.Command{
		"shop-production-run":    {Folder: shop, Purpose: process.Run},
		"shop-production-worker": {Folder: shop, Purpose: process.Run, Name: "worker.2"},
		"shop-production-before": {Folder: shop, Purpose: process.Before},
		"shop-production-backup": {Folder: shop, Purpose: process.Task, Name: model.BackupTask},
		strings.Repeat("a", 44):  {Folder: folder.Folder("/environments/" + strings.Repeat("a", 64) + "/dev"), Purpose: process.Exec},
	} {
		require.Regexp(t, "^forgeyard-"+want+"-[a-z2-7]{8}$", newContainerName(c))
	}
}
