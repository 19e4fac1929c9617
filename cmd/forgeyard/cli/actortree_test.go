// This file tests forgeyard actors --tree.

package cli

import (
	"testing"
	"time"

	"github.com/stretchr/testify/require"

	"github.com/forgeyard/forgeyard/cluster"
	"github.com/forgeyard/forgeyard/cluster/model"
)

func TestActorsCommandPrintsATree(t *testing.T) {
	const role, loop = "roles/SourceCoordinator/9", "roles/SourceCoordinator/9/build"
	f := forest()
	f.Actors = []model.ActorInfo{
		{Path: role, Parent: "roles/SourceCoordinator", Kind: model.KindRole, State: "running", Epoch: 9, GuardState: cluster.GuardActive},
		{Path: loop, Parent: role, Kind: model.KindLoop, State: "running"},
		{Path: loop + "/acme/shop#1", Parent: loop, Key: "acme/shop#1", Kind: model.KindWorker, State: "waiting", Failures: 6, LastFailure: "git:\nno route"},
		{Path: loop + "/acme/shop#2", Parent: loop, Key: "acme/shop#2", Kind: model.KindWorker, State: "running", StartedAt: when().Add(-2 * time.Second)},
		{Path: role + "/report", Parent: role, Kind: model.KindLoop, State: "running", Restarts: 1},
	}
	s := invoke(t, []string{fleet{"GET /v1/cluster/actors": f}.serve(t)}, nil, "actors", "--tree", "--path", role)
	require.Contains(t, s.out.String(), `roles/SourceCoordinator/9  (epoch 9, active)
├─ build
│  ├─ acme/shop#1  (waiting, failures in a row: 6, last failure: git: no route)
│  └─ acme/shop#2  (running for 2.0 s)
└─ report  (restarts: 1)
`)
}
