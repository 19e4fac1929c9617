//go:build e2e

// This file records the data of a release's fleet as a fixture, and puts it back for another binary.

package faults

import (
	"context"
	"encoding/json"
	"errors"
	"fmt"
	"io/fs"
	"os"
	"path/filepath"
	"regexp"
	"strings"
	"testing"

	"github.com/stretchr/testify/require"

	"github.com/forgeyard/forgeyard/fsm"
	"github.com/forgeyard/forgeyard/testkit/fleet"
	"github.com/forgeyard/forgeyard/testkit/internal/fixture"
	"github.com/forgeyard/forgeyard/testkit/internal/runtimes"
	"github.com/forgeyard/forgeyard/testkit/scenario"
)

// storedDir is the folder of every recorded fleet. It exists only in the test's namespaces.
const storedDir = "/var/lib/fleet"

// These files of a fixture are not the fleet's own.
const (
	factsFile = "facts.json"
	dumpFile  = "database.sql"
	bucketDir = "bucket"
)

// These are the feature versions from which a fixture has each part. Every fixture has a run.
const (
	withChannel    = fsm.Feature2
	withService    = fsm.Feature3
	withSecret     = fsm.Feature4
	withContainers = fsm.Feature5
	withBackups    = fsm.Feature6
)

// storedFacts holds what the release has said about the data that it stored.
type storedFacts struct {
	IDs       fleet.Identity
	Authority string   // the certificate that has signed those of the domains
	Snapshots []string // the backups of notesEnvironment, newest first
}

// storedFleet is a fleet on the data of a release. Its processes have not been started.
type storedFleet struct {
	installation
	storedFacts
	feature fsm.FeatureVersion
	runtime *runtimes.Runtime
}

func fleetFixture(feature fsm.FeatureVersion) fixture.Fixture {
	return fixture.Fixture{Kind: "fleets", Feature: feature}
}

func storedOptions(feature fsm.FeatureVersion) fleet.Options {
	options := fleet.Options{
		Dir: storedDir, Agents: 1, Ports: fleet.DevPorts(), Env: []string{fleet.CheapJobs},
		Downloads: feature >= withChannel, Secrets: feature >= withSecret,
	}
	if feature >= withService {
		options.Hosts = 1
	}
	if feature >= withContainers {
		options.HTTPPort, options.HTTPSPort, options.KeeperFlags = 8080, httpsPort, []string{"--users"}
	}
	return options
}

// mountBusyBox gives every container the machine's BusyBox, and takes it out of the base image. That keeps programs
// out of the fixtures.
func mountBusyBox(t *testing.T, rt *runtimes.Runtime) {
	rt.Sh(t, `mkdir -p /etc/containers/containers.conf.d; cd /etc/containers/containers.conf.d
		printf '[containers]\nvolumes = ["%s:/bin/busybox:ro"]\n' "$(command -v busybox)" >busybox.conf`)
	rt.ImportBase(t, ": >bin/busybox")
}

// showLogsOnFailure logs the end of each process's output, because the fleet's folder goes with the namespaces.
func showLogsOnFailure(t *testing.T) {
	t.Cleanup(func() {
		logs, _ := filepath.Glob(filepath.Join(storedDir, "*", "*.log")) // The pattern is valid.
		for _, file := range logs {
			if text, err := os.ReadFile(file); err == nil && t.Failed() {
				t.Logf("%s\n%s", file, text[max(0, len(text)-2000):])
			}
		}
	})
}

// recordFleet lets a release's binary store everything that it knows, and packs its data.
func recordFleet(t *testing.T, rt *runtimes.Runtime, feature fsm.FeatureVersion, binary string) {
	mountBusyBox(t, rt)
	showLogsOnFailure(t)
	options, bucket := storedOptions(feature), fixture.NewBucket(t)
	options.Binary = binary
	started, err := fleet.Start(t.Context(), options)
	require.NoError(t, err)
	o, facts := operator{t, started, binary}, storedFacts{IDs: started.Identity()}

	o.store("before")
	if feature >= withChannel {
		o.run("release", "channel", "set", "app/stable", "--publish", "downloads")
		o.publish(o.Nodes()[0], "before")
	}
	if feature >= withService {
		o.deployWorker(feature >= withSecret)
	}
	if feature >= withContainers {
		facts.Authority = o.deployApplication(rt.Build(t, "localhost/shop", upgradedImage))
	}
	if feature >= withBackups {
		o.deployNotes(fixture.Repository)
		o.backUpNote("first", "--init")
		facts.Snapshots = o.backUpNote("second")
	}

	require.NoError(t, o.Stop(t.Context()))
	require.NoError(t, o.StartPostgres(t.Context()))
	// The oldest supported server must load the dump, so it loses what only newer programs know.
	newer := regexp.MustCompile(`(?m)^(\\(un)?restrict |SET transaction_timeout ).*\n`)
	dump := newer.ReplaceAll(o.postgresTool("pg_dump", "forgeyard"), nil)
	require.NoError(t, os.WriteFile(filepath.Join(storedDir, dumpFile), dump, 0o600))
	require.NoError(t, o.StopPostgres(t.Context()))
	text, err := json.Marshal(facts)
	require.NoError(t, err)
	require.NoError(t, os.WriteFile(filepath.Join(storedDir, factsFile), text, 0o600))
	fixture.SaveBucket(t, bucket, filepath.Join(storedDir, bucketDir))

	// The certificates expire, so they are left out. So is what a process makes again: copies of programs, and caches.
	args := []string{"--exclude=reserve", "--exclude=launchers", "--exclude=restic/cache"}
	args = append(args, factsFile, dumpFile, bucketDir)
	for _, pattern := range []string{"cas", "downloads", "secret.keys", "node-*/data", "agent-*/data", "host-*/data"} {
		found, err := fs.Glob(os.DirFS(storedDir), pattern)
		require.NoError(t, err)
		args = append(args, found...)
	}
	fleetFixture(feature).Pack(t, storedDir, args...)
}

func (o operator) postgresTool(name string, args ...string) []byte {
	cmd, err := o.Postgres().Tool(o.t.Context(), name, args...)
	require.NoError(o.t, err)
	var stderr strings.Builder
	cmd.Stderr = &stderr
	out, err := cmd.Output()
	require.NoError(o.t, err, "%s", &stderr)
	return out
}

// relocateSQL makes a loaded dump the database that the daemons know, as the move of a fleet's database does.
const relocateSQL = `
UPDATE coordination.cluster SET system_identifier = coordination.system_identifier();
UPDATE coordination.fence SET system_identifier = coordination.system_identifier();
UPDATE forge.outbox SET xid = pg_current_xact_id();
UPDATE forge.outbox_floor SET xid = '0', seq = 0`

// ageSQL moves every column of times back by ten years. So whatever would expire fails the test now, and not some day.
// It leaves out the tables whose triggers refuse every change.
const ageSQL = `
SET session_replication_role = replica;
DO $$ DECLARE statement text; BEGIN
  FOR statement IN
    SELECT format('UPDATE %I.%I SET %s', table_schema, table_name,
                  string_agg(format('%I = %1$I - interval ''10 years''', column_name), ', '))
      FROM information_schema.columns JOIN information_schema.tables USING (table_schema, table_name)
     WHERE table_schema IN ('forge', 'coordination') AND table_type = 'BASE TABLE'
       AND data_type = 'timestamp with time zone' AND is_generated = 'NEVER'
       AND NOT EXISTS (SELECT FROM pg_trigger
                        WHERE tgrelid = format('%I.%I', table_schema, table_name)::regclass AND tgenabled = 'A')
     GROUP BY table_schema, table_name
  LOOP EXECUTE statement; END LOOP;
END $$`

// openFleet unpacks the data of a release. The fleet's processes will start on the binary under test.
func openFleet(t *testing.T, rt *runtimes.Runtime, feature fsm.FeatureVersion) storedFleet {
	mountBusyBox(t, rt)
	showLogsOnFailure(t)
	fleetFixture(feature).Unpack(t, storedDir)
	// A fixture lacks Podman's store. A keeper whose folder names no runtime chooses the one that has such an image.
	rt.Sh(t, "podman tag "+runtimes.BaseImage+" localhost/forgeyard-stored")
	s := storedFleet{feature: feature, runtime: rt}
	text, err := os.ReadFile(filepath.Join(storedDir, factsFile))
	require.NoError(t, err)
	require.NoError(t, json.Unmarshal(text, &s.storedFacts))
	if feature >= withBackups {
		fixture.LoadBucket(t, fixture.NewBucket(t), filepath.Join(storedDir, bucketDir))
	}

	s.t, s.exe, s.current = t, scenario.Binary(t), scenario.Binary(t)
	s.link = filepath.Join(t.TempDir(), "forgeyard")
	s.install(s.current)
	options := storedOptions(feature)
	// With the default retention, the stored runs would be deleted because of their age.
	options.Binary, options.Downloads, options.Retention = s.link, true, `(runs: "2000000h")`
	s.Fleet, err = fleet.Reopen(t.Context(), options, s.IDs)
	require.NoError(t, err)
	t.Cleanup(func() { require.NoError(t, s.Stop(context.Background())) })
	s.postgresTool("psql", "-X", "-v", "ON_ERROR_STOP=1", "-d", "forgeyard",
		"-f", filepath.Join(storedDir, dumpFile), "-c", relocateSQL, "-c", ageSQL)
	s.relocateStore()
	return s
}

// relocateStore makes the new server the owner of the artifact store, in the releases that record an owner.
func (s storedFleet) relocateStore() {
	var system int64
	require.NoError(s.t, s.Query(s.t.Context(), `SELECT coordination.system_identifier()`, nil, &system))
	s.runtime.Sh(s.t, fmt.Sprintf(
		`find %s/cas -type f -name site -exec sed -i -E 's/("system_identifier":")[0-9]+/\1%d/' {} +`,
		storedDir, system))
}

func (s storedFleet) startDaemons(nodes ...*fleet.Node) {
	for _, n := range nodes {
		require.NoError(s.t, n.Resume(s.t.Context()))
	}
}

// startMachines waits for the daemons, and starts the agents and the host.
func (s storedFleet) startMachines() {
	for _, n := range s.Nodes() {
		s.awaitReady(n)
	}
	for _, a := range s.Agents() {
		require.NoError(s.t, a.Start())
	}
	for _, h := range s.Hosts() {
		require.NoError(s.t, errors.Join(h.Keeper.Start(), h.Link.Start()))
		s.awaitKeeper()
	}
}
