//go:build e2e

// This file tests that the data of every release opens whole: its database, its Raft logs, its artifact store, the
// folders of its agents and its host, and its bucket. The data is in testdata/fleets, and .ci/fixtures records it.

package faults

import (
	"crypto/tls"
	"crypto/x509"
	"encoding/pem"
	"fmt"
	"os"
	"path/filepath"
	"strings"
	"testing"
	"time"

	"github.com/jackc/pgx/v5"
	"github.com/stretchr/testify/require"

	"github.com/forgeyard/forgeyard/cluster/features"
	"github.com/forgeyard/forgeyard/cluster/model"
	"github.com/forgeyard/forgeyard/fsm"
	"github.com/forgeyard/forgeyard/testkit/fleet"
	"github.com/forgeyard/forgeyard/testkit/internal/released"
	"github.com/forgeyard/forgeyard/testkit/internal/runtimes"
)

func TestStoredFleetOfEveryReleaseOpensWhole(t *testing.T) {
	for feature := fsm.FeatureVersion(1); feature < fsm.LatestFeature(); feature++ {
		t.Run(fmt.Sprint(feature), func(t *testing.T) {
			runtimes.Each(t, func(t *testing.T, rt *runtimes.Runtime) {
				if binary := fleetFixture(feature).Recorder(); binary != "" {
					recordFleet(t, rt, feature, binary)
					return
				}
				s := openFleet(t, rt, feature)
				if feature >= withBackups {
					s.requireHomeOf(feature)
				}
				nodes := s.Nodes()
				s.startDaemons(nodes[:2]...)
				if feature < features.Floor {
					s.requireIdleUntilUpgraded(nodes[2])
				}
				s.startDaemons(nodes[2])
				s.startMachines()
				s.requireWhole()
			}, runtimes.Podman)
		})
	}
}

// The previous release has a lower floor, so a follower asks its leader to activate this release's.
func TestFollowerRaisesAnUnactivatedFleetOfThePreviousReleaseToTheFloor(t *testing.T) {
	previous := released.Binary(t) // Build it here, because the test's namespaces have no network.
	runtimes.Each(t, func(t *testing.T, rt *runtimes.Runtime) {
		s := openFleet(t, rt, fsm.Feature11)
		s.previous = previous
		s.install(previous)
		s.startDaemons(s.Nodes()...)
		s.startMachines()
		s.oldCLI().backUpNote("first")
		s.Snapshots = s.oldCLI().backUpNote("second")[:2]
		nodes := s.leaderLast()
		require.Less(t, s.activeFeature(nodes[0]), features.Floor)
		for _, n := range nodes {
			s.replace(n, s.current)
		}
		s.replaceKeeper()
		s.requireWhole()
	}, runtimes.Podman)
}

func TestFloorIsNotRaisedWhileTheSchemaCannotBeUpgraded(t *testing.T) {
	runtimes.Each(t, func(t *testing.T, rt *runtimes.Runtime) {
		s := openFleet(t, rt, 1)
		dump, err := pgx.Connect(t.Context(), s.DSN("postgres")) // This session blocks a migration, as pg_dump would.
		require.NoError(t, err)
		_, err = dump.Exec(t.Context(), `BEGIN; LOCK forge.runs IN ACCESS SHARE MODE`)
		require.NoError(t, err)
		s.startDaemons(s.Nodes()...)
		n := s.Nodes()[0]
		s.await("the daemons have a leader, and all support the floor", func() bool {
			text, _ := s.try("cluster", "versions", "--endpoint", n.Endpoint())
			return strings.Contains(unwrapped(text), fmt.Sprintf("waits for feature version %d, and", features.Floor))
		})
		require.Never(t, func() bool { return s.activeFeature(n) > 1 }, 2*time.Second, 200*time.Millisecond,
			"a daemon that cannot use the database leaves the way back open")
		require.ErrorContains(t, n.Call(t.Context(), "GET", "/readyz", nil, nil), "503")
		require.NoError(t, dump.Close(t.Context()))
		s.startMachines()
		s.requireWhole()
	}, runtimes.Podman)
}

func (o operator) activeFeature(n *fleet.Node) fsm.FeatureVersion {
	var report model.Versions
	require.NoError(o.t, n.Call(o.t.Context(), "GET", "/v1/cluster/versions", nil, &report))
	return report.Active
}

// requireIdleUntilUpgraded asserts that a daemon does no work, and names the member that last ran the old release.
func (s storedFleet) requireIdleUntilUpgraded(old *fleet.Node) {
	idle := s.Nodes()[0]
	heldBack := fmt.Sprintf("waits for feature version %d, which is held back by %s (build ", features.Floor, old.Name)
	for _, command := range []string{"cluster versions", "cluster doctor", "run list"} {
		s.await(command+" names the older member", func() bool {
			text, _ := s.try(append(strings.Fields(command), "--endpoint", idle.Endpoint())...)
			return strings.Contains(unwrapped(text), heldBack)
		})
	}
	require.ErrorContains(s.t, idle.Call(s.t.Context(), "GET", "/readyz", nil, nil), "503")
	require.Equal(s.t, s.feature, max(1, s.activeFeature(idle))) // Version 1 is active without an activation.
}

// requireWhole asserts that the fleet has reached exactly the floor by itself, and has all of its data, both before
// and after the activation of the newest feature version.
func (s storedFleet) requireWhole() {
	t, nodes := s.t, s.Nodes()
	s.requireHealthyVoters(len(nodes))
	require.Equal(t, features.Floor, s.activeFeature(nodes[0]))
	s.reads(nodes[2], "before")
	s.store("upgraded")
	if s.feature < withChannel {
		s.run("release", "channel", "set", "app/stable")
	}
	s.publish(nodes[1], "upgraded")
	if s.feature >= withChannel {
		s.expect(0, "before", "release", "rollback", "app/stable", "--wait")
	}
	if s.feature >= withService {
		s.requireWorker(s.feature >= withSecret)
	}
	var rows string
	if s.feature >= withContainers {
		rows = s.requireApplication()
	}
	if s.feature >= withBackups {
		s.insist("env", "exec", notesEnvironment, "--", "test", "-s", "files/note")
		s.requireBackupsContinue(s.Snapshots)
	}

	s.activate(nodes[0])
	s.store("activated")
	for i, name := range []string{"before", "upgraded", "activated"} {
		s.reads(nodes[i], name)
	}
	if s.feature >= withContainers {
		s.requireApplicationGoesOn(s.runtime, rows)
	}
	if s.feature >= withBackups {
		s.requireNotesAreRestored(s.Snapshots)
	}
	s.requireEveryJobRanOnce()
}

const workerEnvironment = "worker/production"

// deployWorker deploys a service that needs neither a container nor a volume.
func (o operator) deployWorker(hasSecret bool) {
	o.insist("host", "label", o.Hosts()[0].Name, "worker")
	o.run("env", "set", o.file("worker.yaml", "name: "+workerEnvironment+"\nhosts: [worker]\nrollout: {watch: 0s}"))
	service := "run: [sleep, '600']\nhealth: {steady: 100ms}\n"
	if hasSecret {
		o.setToken(workerEnvironment)
		service += "secrets: [TOKEN]\n"
	}
	o.run("release", "create", "worker", "1", "--file", o.file("service.yaml", service), "--file", o.file("page", "1"))
	o.run("env", "deploy", workerEnvironment, "1", "--wait")
}

func (o operator) requireWorker(hasSecret bool) {
	o.insist("env", "exec", workerEnvironment, "--", "grep", "-x", "1", "page")
	if hasSecret {
		o.run("env", "exec", workerEnvironment, "--", "sh", "-c", `test "$TOKEN" = `+storedToken)
	}
	o.run("env", "restart", workerEnvironment, "--wait")
}

// requireApplication asserts that the containers have started on their data, and returns the database's rows.
func (s storedFleet) requireApplication() (rows string) {
	// The host has booted once since the first start.
	const started = "started,started,"
	s.await("the database serves its rows", func() bool {
		rows, _ = s.rows()
		return rows == started
	})
	block, _ := pem.Decode([]byte(s.storedFacts.Authority))
	authority, err := x509.ParseCertificate(block.Bytes)
	require.NoError(s.t, err)
	// Only the signature is checked, because the stored certificates will expire.
	visit := s.newVisitor(&tls.Config{InsecureSkipVerify: true, VerifyConnection: func(c tls.ConnectionState) error {
		return c.PeerCertificates[0].CheckSignatureFrom(authority)
	}})
	s.await("the domain is served", func() bool { return visit() == nil })
	s.requireSameRevisions(s.runtime, s.runtime.Containers(s.t), rows)
	return rows
}

// file writes a file with the given base name, and returns its path.
func (o operator) file(name, text string) string {
	path := filepath.Join(o.t.TempDir(), name)
	require.NoError(o.t, os.WriteFile(path, []byte(text), 0o600))
	return path
}
