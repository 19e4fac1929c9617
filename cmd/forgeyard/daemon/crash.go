// This file lets a test harness crash an actor in a real process.

package daemon

import (
	"net/http"

	"github.com/forgeyard/forgeyard/actors"
	"github.com/forgeyard/forgeyard/cluster/access"
)

// crashEnv, if set to "1", lets anyone with access to the administration socket crash an actor with POST
// /v1/debug/crash?path=PATH. It is meant only for test harnesses and `forgeyard dev`, so it is not a configuration
// setting.
const crashEnv = "FORGEYARD_CRASH"

// crashRoutes returns the crash route for the administration socket, or nil unless crashes are allowed.
func crashRoutes(cfg actors.Config, system *actors.System) []access.Route {
	if !cfg.AllowCrash {
		return nil
	}
	return []access.Route{{
		Method: http.MethodPost, Pattern: "/v1/debug/crash", Permission: access.ClusterManage,
		Handler: http.HandlerFunc(func(w http.ResponseWriter, r *http.Request) {
			if err := system.Crash(r.URL.Query().Get("path")); err != nil {
				access.WriteError(w, access.ErrNotFound.Because("%v", err))
				return
			}
			w.WriteHeader(http.StatusNoContent)
		}),
	}}
}
