// This file tests reading an environment's logs from a daemon that runs an older Forgeyard version.

package cli

import (
	"encoding/json"
	"testing"

	"github.com/stretchr/testify/require"

	"github.com/forgeyard/forgeyard/roles/service/model"
)

func TestEnvLogsReportsHowManyHostsTheDaemonLeftOut(t *testing.T) {
	logs := model.Logs{Hosts: []model.HostLog{{Host: "host-1", Text: "2026-03-01T14:02:09.113Z 1.4.0 ready\n"}}, Omitted: 2}
	endpoints := []string{fleet{"GET /v1/environments/shop/production/logs": logs}.serve(t)}

	s := invoke(t, endpoints, nil, "env", "logs", "shop/production")
	require.Zero(t, s.code, s.err.String())
	require.Equal(t, "host-1 | 2026-03-01T14:02:09.113Z 1.4.0 ready\n", s.out.String())
	require.Contains(t, s.err.String(), "2 more hosts are left out")

	var printed model.Logs
	s = invoke(t, endpoints, nil, "env", "logs", "shop/production", "-o", "json")
	require.NoError(t, json.Unmarshal(s.out.Bytes(), &printed))
	require.Equal(t, 2, printed.Omitted)

	s = invoke(t, endpoints, nil, "env", "logs", "shop/production", "host-1")
	require.Zero(t, s.code, s.err.String())
	require.Empty(t, s.err.String())
}
