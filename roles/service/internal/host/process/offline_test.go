// This file tests which destinations remain open to a copy.

package process

import (
	"fmt"
	"testing"

	"github.com/stretchr/testify/require"

	"github.com/forgeyard/forgeyard/roles/service/model"
)

func TestCopyReachesADatabaseElsewhereOnlyIfItUsesOne(t *testing.T) {
	rev := model.Revision{
		Listen: "private:8081", Uses: map[string]string{"redis": "redis/staging"},
		Addresses: map[string]string{"redis": "10.0.0.2:6380"},
	}
	variables := map[string]string{"DATABASE_URL": "postgres://shop@db.example.org/shop", "HOOK": "https://a.test:444"}
	require.Equal(t, "[10.0.0.2:6380 10.0.0.1:8081]", fmt.Sprint(reachable(rev, "10.0.0.1", variables)))
	rev.Uses["db"] = "database/staging"
	require.Equal(t, "[10.0.0.2:6380 0.0.0.0:53 0.0.0.0:5432]", fmt.Sprint(reachable(rev, "", variables)))
}
