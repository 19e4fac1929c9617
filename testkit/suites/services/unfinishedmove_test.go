// This file tests what the fleet says of a site that a killed move has left closed.

package services

import (
	"net/http"
	"testing"

	"github.com/stretchr/testify/require"

	"github.com/forgeyard/forgeyard/cluster/health"
	"github.com/forgeyard/forgeyard/roles/service/model"
	"github.com/forgeyard/forgeyard/testkit/sample"
)

func TestStatusAndDoctorNameAnUnfinishedMove(t *testing.T) {
	sample.Long(t)
	for parameter, advice := range map[string]string{
		"moves=db/production": "forgeyard env replicate db/production",
		"moves_fleet=true":    "forgeyard fleet backup --resume",
	} {
		t.Run(parameter, func(t *testing.T) {
			inWorld(t, 1, func(t *testing.T, w *world) {
				admin := &pipeline{w: w, admin: true}
				w.deploy()
				w.via.Call(http.MethodPost, envPath+"/maintenance/on?"+parameter, model.MaintenanceRequest{}, nil)
				w.decide(model.Stop, "")
				admin.exits(0, "", "env", "maintenance", "on", production, "--allow", "203.0.113.7")
				refusal := admin.exits(1, model.ErrMoving.Code, "env", "maintenance", "off", production)
				require.Contains(t, refusal, advice)
				found := w.finds(model.ErrMoving.Code)
				require.Equal(t, health.SeverityFailure, found.Severity)
				require.Contains(t, found.Fix, advice)
				_, status := admin.try(t.Context(), "env", "status", production)
				require.Contains(t, status, advice)

				w.decide(model.Rollback, "")
				admin.exits(0, "", "env", "maintenance", "off", production)
				require.Zero(t, w.finding(model.ErrMoving.Code))
			})
		})
	}
}

func TestMaintenanceDoesNotEndWellWhileAMoveKeepsTheDatabaseClosed(t *testing.T) {
	sample.Long(t)
	inWorld(t, 1, func(t *testing.T, w *world) {
		const advice, forMove = "forgeyard env replicate " + production, "/maintenance/on?moves=" + production
		const api = "api/production"
		s := w.openShop()
		s.shipUser(api, ", listen: 8082", good)
		off := []string{"env", "maintenance", "off", api}
		w.via.Call(http.MethodPost, envPath+forMove, model.MaintenanceRequest{}, nil)

		t.Log("a move leaves the maintenance alone that it finds")
		s.admin.exits(0, "", "env", "maintenance", "on", api)
		require.Contains(t, s.admin.exits(1, model.ErrMoving.Code, off...), advice)

		w.via.Call(http.MethodPost, "/v1/environments/"+api+forMove, model.MaintenanceRequest{}, nil)
		require.Contains(t, s.admin.exits(1, model.ErrMoving.Code, off...), advice)
		s.admin.exits(0, "", "env", "maintenance", "off", production)
		w.finds(model.ErrMoving.Code)
		s.admin.exits(0, "", off...)
		require.Zero(t, w.finding(model.ErrMoving.Code))
	})
}

func TestEndOfMaintenanceFailsWhileAStoppedSiteAnswers503(t *testing.T) {
	sample.Long(t)
	inWorld(t, 1, func(t *testing.T, w *world) {
		admin := &pipeline{w: w, admin: true}
		w.deployOwner(admin)
		admin.exits(0, "", "env", "maintenance", "on", frontend)
		admin.exits(0, "", "env", "stop", frontend, "--yes", "--wait")
		start := "forgeyard env deploy " + frontend + " --wait"
		require.Contains(t, admin.exits(1, model.ErrState.Code, "env", "maintenance", "off", frontend), start)
		w.requireAnswers("/", http.StatusServiceUnavailable, "")

		admin.exits(0, "", "env", "deploy", frontend, "--wait")
		admin.exits(0, "", "env", "maintenance", "off", frontend)
	})
}
