// Package features declares which Forgeyard versions are compatible, and reports version skew within a
// cluster. Each version works with the one before it.
package features

import (
	"fmt"
	"net/http"
	"strings"

	"github.com/forgeyard/forgeyard/cluster/access"
	"github.com/forgeyard/forgeyard/cluster/health"
	"github.com/forgeyard/forgeyard/cluster/membership"
	"github.com/forgeyard/forgeyard/cluster/model"
	"github.com/forgeyard/forgeyard/fsm"
)

// PreviousRelease is the Git commit of the previous release (N-1).
const PreviousRelease = "c2a3ece30"

// Release returns the Forgeyard version, such as "0.6.0", that introduced a feature version.
func Release(feature fsm.FeatureVersion) string { return fmt.Sprintf("0.%d.0", feature) }

// Awaiting says what a fleet lacks until it has activated the latest feature version.
const Awaiting = "a loss right after a restore brings back the discarded data, a recovery cannot tell whether " +
	"the old fleet still uses an external database, and doctor does not notice an interrupted move of the fleet"

// Matrix lists which components of this Forgeyard version (N) and the previous one (N-1) work
// together. The manual says which older versions can be upgraded directly.
func Matrix() []model.VersionPair {
	return []model.VersionPair{
		{Part: "daemon N-1", With: "daemon N", Support: model.UntilActivation},
		{Part: "daemon N-1", With: "schema N", Support: model.UntilContract},
		{Part: "daemon N", With: "schema and data directory N-1", Support: model.Always},
		{Part: "agent N-1", With: "daemon N", Support: model.Always},
		{Part: "agent N", With: "daemon N-1", Support: model.Always},
		{Part: "CLI N-1", With: "daemon N", Support: model.Always},
		{Part: "CLI N", With: "daemon N-1", Support: model.OlderCommands},
	}
}

// These are the codes of this package's findings.
const (
	CodeHeldBack = "FY-FEATURE-010"
	CodeInactive = "FY-FEATURE-011"
)

// Of builds the report of the members' versions from a view.
func Of(v fsm.View) model.Versions {
	r := model.Versions{
		APIVersion: "forgeyard.dev/v1", Kind: "Versions", Active: v.Feature, Latest: fsm.LatestFeature(),
		Members: []model.MemberVersion{}, Previous: PreviousRelease, Matrix: Matrix(), Findings: []health.Finding{},
	}
	var older []string
	for _, m := range v.Members {
		row := model.MemberVersion{
			Name: membership.Name(m), Build: m.Build, Supports: fsm.FeatureVersion(m.Protocol.Max),
		}
		if row.HoldsBack = row.Supports < r.Latest; row.HoldsBack {
			older = append(older, fmt.Sprintf("%s (build %s)", row.Name, row.Build))
		}
		r.Members = append(r.Members, row)
	}
	switch idle := belowFloor(v); {
	case len(v.Members) == 0 || r.Active >= r.Latest:
	case idle != nil:
		r.Findings = append(r.Findings, health.Finding{
			Code: CodeBelowFloor, Severity: health.SeverityFailure, Summary: idle.Message, Fix: idle.Hint,
		})
	case older != nil:
		r.Findings = append(r.Findings, health.Finding{
			Code: CodeHeldBack, Severity: health.SeverityNote, Fix: "upgrade them to " + Release(r.Latest) + ", then run: forgeyard cluster activate",
			Summary: fmt.Sprintf("feature version %d is held back by %s", r.Latest, strings.Join(older, ", ")),
		})
	default:
		r.Findings = append(r.Findings, health.Finding{
			Code: CodeInactive, Severity: health.SeverityNote, Fix: "when you no longer need to downgrade, run: forgeyard cluster activate",
			Summary:  fmt.Sprintf("every member supports feature version %d, but %d is active", r.Latest, r.Active),
			Evidence: "until then, " + Awaiting,
		})
	}
	return r
}

// Route returns the HTTP route that reports the members' versions.
func Route(view func() fsm.View) access.Route {
	return access.Route{
		Doc: &access.Doc{
			Summary:  "The members' builds, and which versions can run together",
			Response: access.JSONOf[model.Versions](),
		},
		Method: http.MethodGet, Pattern: "/v1/cluster/versions", Permission: access.ClusterRead,
		Handler: http.HandlerFunc(func(w http.ResponseWriter, _ *http.Request) { access.WriteJSON(w, http.StatusOK, Of(view())) }),
	}
}
