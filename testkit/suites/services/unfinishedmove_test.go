// This file tests what the fleet says of a site that a killed env replicate has left closed.

package services

import (
	"net/http"
	"testing"

	"github.com/stretchr/testify/require"

	"github.com/forgeyard/forgeyard/roles/service/model"
	"github.com/forgeyard/forgeyard/testkit/sample"
)

func TestStatusAndDoctorNameAnUnfinishedMove(t *testing.T) {
	sample.Long(t)
	inWorld(t, 1, func(t *testing.T, w *world) {
		const advice = "forgeyard env replicate db/production"
		w.deploy()
		w.via.Call(http.MethodPost, envPath+"/maintenance/on?moves=db/production", model.MaintenanceRequest{}, nil)
		w.decide(model.Stop, "")
		require.Contains(t, w.finds("FY-SVC-083").Fix, advice)
		_, status := w.piping("").try(t.Context(), "env", "status", production)
		require.Contains(t, status, advice)

		w.via.Call(http.MethodPost, envPath+"/maintenance/off", struct{}{}, nil)
		require.Zero(t, w.finding("FY-SVC-083"))
	})
}
