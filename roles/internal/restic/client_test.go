// This file tests the client against the answers of restic's versions, including those that come with a wrong exit code. The
// end-to-end tests run the real program.

package restic

import (
	"cmp"
	"context"
	"encoding/json"
	"errors"
	"fmt"
	"io"
	"os"
	"path/filepath"
	"strings"
	"testing"
	"testing/synctest"
	"time"

	"github.com/stretchr/testify/require"

	"github.com/forgeyard/forgeyard/transport/backoff"
)

type exit int

func (e exit) Error() string { return fmt.Sprint("exit status ", int(e)) }
func (e exit) ExitCode() int { return int(e) }

type answer struct {
	output, errors string
	exit           error
}

const (
	saved  = "processed 2 files, 1.500 KiB in 0:00\nsnapshot 0123abcd saved\n"
	locked = "unable to create lock in backend: repository is already locked by PID 1"
)

// scripted returns a client with a fake restic, and a slice that records its command lines. The fake
// gives the answers in order. After the last one it succeeds without output.
func scripted(t *testing.T, answers ...answer) (_ Client, calls *[]string) {
	calls = new([]string)
	return Client{Access: Access{Of: "db/production", Origin: ours, InitCommand: "init", Log: io.Discard}, Dir: t.TempDir(), Run: func(_ context.Context, call Call) error {
		var a answer
		if len(*calls) < len(answers) {
			a = answers[len(*calls)]
		}
		*calls = append(*calls, strings.Join(call.Args, " "))
		_, _ = io.WriteString(call.Output, a.output)
		_, _ = io.WriteString(call.Errors, a.errors)
		return a.exit
	}}, calls
}

func TestResticOutputIsClassified(t *testing.T) {
	ctx := t.Context()
	backUp := func(c Client) error { _, err := c.Backup(ctx, Contents{}); return err }
	forget := func(c Client) error { return c.Forget(ctx, []Snapshot{{ID: "0123abcd"}}) }
	restore := func(c Client) error { return c.Restore(ctx, "0123abcd", "target") }
	check := func(c Client) error { return c.Check(ctx, true) }
	create := func(c Client) error { return c.Init(ctx) }
	size := func(c Client) error { _, err := c.Size(ctx, "0123abcd"); return err }
	none := answer{output: "[]"}
	const label = "ignoring error for /f: xattr.LSet /f security.selinux: operation not permitted\n"
	for i, c := range []struct {
		do      func(Client) error
		answers []answer
		want    string
	}{
		{backUp, []answer{{output: saved}}, ""},
		{backUp, nil, "reported no snapshot id"},
		{backUp, []answer{{saved, "error: lstat f: no such file or directory", exit(3)}}, ""},
		{backUp, []answer{{saved, "error: open f: permission denied", exit(3)}, {}, none}, "incomplete: open f: permission denied$"},
		{backUp, []answer{{saved, "error: open f: permission denied", nil}, {}, none}, "has left a file out"},
		{backUp, []answer{{"", "Fatal: write: no space left on device", exit(1)}}, "disk is full"},
		{backUp, []answer{{"", "Fatal: unable to open config file: connection refused", exit(1)}}, "cannot be reached"},
		{backUp, []answer{{"", "Fatal: repository does not exist", exit(10)}}, "there is no repository"},
		{backUp, []answer{{"", "Fatal: Access Denied", exit(1)}}, "refuses the credentials"},
		{forget, []answer{{"", "unable to remove snapshot/0123abcd from the repository", nil}}, "refuses to delete"},
		{forget, []answer{{"", "unable to remove snapshot/0123abcd from the repository", exit(3)}}, "refuses to delete"},
		{restore, []answer{{"", label + "Fatal: There were 1 errors", exit(1)}}, ""},
		{restore, []answer{{"", label + "ignoring error for /g: no such file or directory\nFatal: There were 2 errors", exit(1)}}, "for /g"},
		{restore, []answer{{"", "ignoring error for /g: short write", nil}}, "has not restored every file"},
		{check, []answer{none}, ""},
		{check, []answer{none, {"", "Fatal: repository contains errors", exit(1)}}, "^" + ErrDamaged.Error()},
		{check, []answer{{"", `{"message_type":"exit_error","code":12,"message":"Fatal: wrong password"}`, exit(12)}}, "^RESTIC_PASSWORD does not open"},
		{check, []answer{{output: `[{"id": "0123abcd"}`}}, "list of snapshots cannot be read"},
		{check, []answer{none, {}, {"", "unable to remove data/0123 from the repository", nil}}, "^" + ErrNotFreed.Error()},
		{check, nil, "list of snapshots cannot be read"},
		{create, []answer{{"", "Fatal: config file already exists", exit(1)}, {output: "null"}}, ""},
		{size, nil, "does not report the size"},
	} {
		client, _ := scripted(t, c.answers...)
		require.Regexp(t, cmp.Or(c.want, "^<nil>$"), fmt.Sprint(c.do(client)), "case %d", i)
	}
}

func TestFailedInitSaysHowToWriteTheAddress(t *testing.T) {
	for address, want := range map[string]string{
		"s3:http://backups.s3.example.org:9000/shop": " s3:http://s3.example.org:9000/backups/shop$",
		"s3:backups.fra1.example.org":                " s3:fra1.example.org/backups$",
		"s3:https://s3.eu-1.example.org/backups/db":  " s3:https://s3.example.org/backups/shop$",
		"rest:https://backups.of.example.org/shop":   "correct the address$",
	} {
		missing := answer{"", "Fatal: create repository failed: The specified key does not exist.", exit(1)}
		client, _ := scripted(t, missing, missing)
		client.Address, client.InitCommand = address, "forgeyard env backup db/production --init"
		require.Regexp(t, want, client.Init(t.Context()))
		_, err := client.List(t.Context())
		require.ErrorContains(t, err, client.InitCommand)
	}
}

func TestListReturnsThousandsOfSnapshotsAndReportsUnreadableOnes(t *testing.T) {
	began := time.Date(2027, 1, 5, 12, 0, 0, 1000, time.UTC)
	contents := Contents{Version: "1", Dump: true, Extra: true, Began: began}
	tags, _ := json.Marshal(strings.Split(contents.tags(ours), ","))
	entry := fmt.Sprintf(`{"id": "a", "tags": %s, "tree": %q},`, tags, strings.Repeat("0", 8000))
	const ignoring = `Ignoring "b": failed to load snapshot b: 403`
	c, _ := scripted(t, answer{"[]", ignoring, nil}, answer{"[" + strings.Repeat(entry, 2200) + `{"id": "p"}]`, ignoring, nil})
	l, err := c.List(t.Context())
	require.NoError(t, err)
	require.Len(t, l.Complete, 2200)
	want := Snapshot{ID: "a", Origin: ours, Version: "1", Dump: true, Extra: true, Began: began}
	require.Equal(t, want, l.Complete[0])
	require.Len(t, l.Partial, 1)
	require.Equal(t, ignoring, l.Unreadable)
}

func TestClientRemovesOnlyItsOwnResticLocks(t *testing.T) {
	synctest.Test(t, func(t *testing.T) {
		for holder, want := range map[string]string{"ours": "unlock --remove-all", "theirs": "unlock"} {
			c, calls := scripted(t, answer{"", locked, exit(11)}, answer{output: "lock"}, answer{output: `{"hostname": "` + holder + `"}`})
			c.Hostname = "ours"
			require.NoError(t, c.Forget(t.Context(), []Snapshot{{ID: "a"}}))
			require.Equal(t, []string{want, "forget a"}, (*calls)[3:])
		}
	})
}

func TestUrgentBackupGivesUpIfLockedOrStalled(t *testing.T) {
	synctest.Test(t, func(t *testing.T) {
		c, _ := scripted(t, answer{"", locked, exit(1)})
		_, err := c.Backup(t.Context(), Contents{Urgent: true})
		require.ErrorIs(t, err, ErrLocked)

		c.Run = func(ctx context.Context, call Call) error {
			for n := 1; backoff.Sleep(ctx, 50*time.Second) == nil; n++ {
				_, _ = fmt.Fprintf(call.Output, "[%d:00] 1.00%%  1 files %d MiB, total 9 files 1 GiB, 0 errors ETA %[1]d:00\n/volumes/file\n", n, min(n, 6))
			}
			return exit(130)
		}
		began := time.Now()
		_, err = c.Backup(t.Context(), Contents{Urgent: true})
		require.ErrorIs(t, err, errStalled)
		require.Equal(t, 6*time.Minute, time.Since(began))
	})
}

func TestEachResticVersionGetsOnlyFlagsThatItSupports(t *testing.T) {
	t.Setenv("https_proxy", "http://127.0.0.1:9")
	for version, want := range map[Version][2]string{
		{0, 14, 0}: {"rest:http://shop:a%2Fb@127.0.0.1/", "--no-lock$"},
		{0, 16, 1}: {"rest:http://127.0.0.1/", "--sparse$"},
		{0, 19, 0}: {"rest:http://127.0.0.1/", "--sparse --exclude-xattr"},
	} {
		c, calls := scripted(t)
		c.Version, c.Address = version, "rest:http://127.0.0.1/"
		c.Secrets = map[string]string{"RESTIC_REST_USERNAME": "shop", "RESTIC_REST_PASSWORD": "a/b", "AWS_REGION": "north"}
		require.Subset(t, c.variables(), map[string]string{"RESTIC_REPOSITORY": want[0], "AWS_DEFAULT_REGION": "north", "https_proxy": "http://127.0.0.1:9"})
		require.NoError(t, c.Restore(t.Context(), "a", "target"))
		require.Regexp(t, want[1], (*calls)[0])
	}
}

func TestResticVersionIsReadFromTheProgram(t *testing.T) {
	var p Program
	for says, want := range map[string]string{"": "has no restic", "restic 0.12.1 compiled": "has restic 0.12.1", "restic 0.19.1-dev": "<nil>", "usage": "does not report"} {
		t.Setenv("PATH", t.TempDir())
		if says != "" {
			require.NoError(t, os.WriteFile(filepath.Join(os.Getenv("PATH"), "restic"), []byte("#!/bin/sh\necho "+says), 0o700))
		}
		_, _, err := p.Find()
		require.Contains(t, fmt.Sprint(err), want)
	}
}

func TestBackupRetriesOutagesButNotAMissingBucketOrBadCredentials(t *testing.T) {
	for cause, want := range map[string]string{
		"The specified bucket does not exist":                           "there is no repository",
		"The Access Key Id you provided does not exist in our records.": "refuses the credentials",
		"The request signature we calculated does not match":            "refuses the credentials",
		"dial tcp 127.0.0.1:403: connect: connection refused":           "still retrying",
		"503 Service Unavailable":                                       "still retrying",
	} {
		c := Client{Access: Access{InitCommand: "init", Log: io.Discard}, Dir: t.TempDir(), Run: func(ctx context.Context, call Call) error {
			for range 3 {
				fmt.Fprintln(call.Errors, "Stat(<config/>) returned error, retrying after 1.403s: Stat:", cause)
			}
			require.Equal(t, want == "still retrying", ctx.Err() == nil, cause)
			if ctx.Err() != nil {
				return ctx.Err()
			}
			return errors.New("still retrying")
		}}
		_, err := c.Backup(t.Context(), Contents{})
		require.ErrorContains(t, err, want, cause)
	}
}

func TestObserverHearsOnlyOfProgressThatAdvances(t *testing.T) {
	const (
		backup = "[0:02] 1.00%  1 files 1 MiB, total 9 files 9 MiB, 0 errors ETA 0:10\n" +
			"[0:04] 1.00%  1 files 1 MiB, total 9 files 9 MiB, 0 errors ETA 0:20\n" +
			"[0:06] 2.00%  2 files 2 MiB, total 9 files 9 MiB, 0 errors ETA 0:20\n"
		check = "[0:02] 10.00%  1 / 10 packs\n[0:04] 10.00%  1 / 10 packs\n[0:06] 20.00%  2 / 10 packs\nno errors\n"
		prune = "[0:02] 50.00%  1 / 2 packs repacked\n"
	)
	c, _ := scripted(t, answer{output: backup + saved}, answer{output: "[]"},
		answer{output: check}, answer{output: prune})
	var log strings.Builder
	steps := 0
	c.Log, c.Observer.Progressed = &log, func() { steps++ }
	_, err := c.Backup(t.Context(), Contents{})
	require.NoError(t, err)
	require.Equal(t, 2, steps)
	require.NoError(t, c.Check(t.Context(), true))
	require.Equal(t, 5, steps)
	require.Equal(t, saved+"no errors\n", log.String())
}
