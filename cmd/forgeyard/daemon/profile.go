// This file serves a CPU profile of a running daemon. Each sample has the path of its actor as a label.

package daemon

import (
	"bytes"
	"net/http"
	"runtime/pprof"
	"time"

	"github.com/forgeyard/forgeyard/cluster/access"
	"github.com/forgeyard/forgeyard/transport/backoff"
)

// profileFor is the duration of a profile.
const profileFor = 5 * time.Second

// profileRoute returns the profiling route, which is served only on the administration socket.
func profileRoute() access.Route {
	return access.Route{
		Method: http.MethodGet, Pattern: "/v1/debug/profile", Permission: access.ClusterManage,
		Handler: access.HandlerFunc(func(w http.ResponseWriter, r *http.Request) error {
			var profile bytes.Buffer
			if err := pprof.StartCPUProfile(&profile); err != nil {
				return access.ErrBadRequest.Because("%v", err).Hinted("wait until the other profile has ended")
			}
			err := backoff.Sleep(r.Context(), profileFor)
			pprof.StopCPUProfile()
			if err != nil {
				return err
			}
			w.Header().Set("Content-Type", "application/octet-stream")
			_, _ = profile.WriteTo(w) // The error is ignored, because it only means that the client has disconnected.
			return nil
		}),
	}
}
