// This file tests what env backup prints.

package servicecmd

import (
	"fmt"
	"net/http"
	"net/http/httptest"
	"strings"
	"testing"
	"time"

	"github.com/stretchr/testify/require"

	"github.com/forgeyard/forgeyard/cmd/forgeyard/cli/internal/shell"
	"github.com/forgeyard/forgeyard/roles/service/model"
)

func TestBackupPrintsItsWarningsAndLittleElse(t *testing.T) {
	c := model.Command{ID: "ID", Environment: "db/production", State: model.CommandSucceeded}
	c.Log = model.LogWarning + "closed is left out\n" + strings.Repeat("Files: 1 new\n", 100)
	require.Equal(t, "warning: closed is left out\n", backupExcerpt(c))

	c.State = model.CommandFailed
	c.Log += strings.Repeat("public.orders, ", 2000) + "\nHINT: raise the limit\n"
	excerpt := backupExcerpt(c)
	require.Less(t, len(excerpt), 1000)
	for _, want := range []string{"is left out", "raise the limit", "forgeyard env tasks db/production --log ID"} {
		require.Contains(t, excerpt, want)
	}
}

func TestNewRepositoryAdvisesABackupOfTheFleetOnlyIfThereIsNone(t *testing.T) {
	for _, repository := range []string{"", "s3:bucket/fleet"} {
		daemon := httptest.NewServer(http.HandlerFunc(func(w http.ResponseWriter, _ *http.Request) {
			w.Header().Set("Content-Type", "application/json")
			fmt.Fprintf(w, `{"repository": %q}`, repository)
		}))
		defer daemon.Close()
		a := app{&shell.App{IO: shell.IO{Environ: []string{"FORGEYARD_ENDPOINTS=" + daemon.URL}}, Timeout: time.Minute}}
		defer a.Close()
		advice := a.adviseOnPassword(t.Context())
		require.Equal(t, repository == "", strings.Contains(advice, "forgeyard fleet backup"), advice)
	}
}
