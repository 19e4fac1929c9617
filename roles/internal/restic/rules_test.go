// This file tests which snapshots are deleted, and which one a restore takes.

package restic

import (
	"cmp"
	"context"
	"fmt"
	"io/fs"
	"strings"
	"testing"
	"time"

	"github.com/stretchr/testify/require"

	"github.com/forgeyard/forgeyard/roles/internal/restorepoint"
)

var (
	noon = time.Date(2030, time.March, 4, 12, 0, 0, 0, time.UTC)
	ours = restorepoint.Origin{Fleet: "ours", Generation: 2}
)

// at returns a test snapshot of 100 bytes that was taken "hours" hours after noon. "number" is its
// sequence number among the backups of the given fleet.
func at(id, fleet string, number uint64, hours time.Duration) Snapshot {
	s := Snapshot{ID: id, Time: noon.Add(hours * time.Hour), Bytes: 100 << 20}
	if fleet != "" {
		s.Origin = restorepoint.Origin{Fleet: fleet, Generation: 2, Number: number}
	}
	return s
}

func TestRestoreDefaultsToTheLatestSnapshotOnlyIfUnambiguous(t *testing.T) {
	a, b, foreign := at("a", "ours", 1, 0), at("b", "ours", 2, -5), at("x", "theirs", 1, 1)
	copied := at("c", "ours", 1, -9)
	copied.Origin.Generation++
	moved := b
	moved.readTags(strings.Split(Contents{Move: 100}.tags(b.Origin), ","))
	for name, c := range map[string]struct {
		has      []Snapshot
		last     string
		restored bool
		want     string
	}{
		"the clock was set back":                  {[]Snapshot{a, b}, "b", false, "^b"},
		"a move has left a newer one":             {[]Snapshot{a, moved}, "a", false, "^b"},
		"a backup that did not finish":            {[]Snapshot{a, b}, "a", false, "b, is from a backup that did not finish"},
		"an earlier release":                      {[]Snapshot{at("a", "", 0, 0), at("b", "", 0, 1)}, "a", false, "^b"},
		"an earlier keeper took the last":         {[]Snapshot{a, at("b", "", 0, 1)}, "b", false, "^b"},
		"the last one is missing":                 {[]Snapshot{a}, "b", false, "b, is missing"},
		"another fleet's is newer":                {[]Snapshot{a, foreign}, "a", false, "^a"},
		"an unknown one without a fleet":          {[]Snapshot{a, at("x", "", 0, 1)}, "a", false, "^a"},
		"a restored copy of the fleet":            {[]Snapshot{a, copied}, "a", false, "^a"},
		"another fleet's is older":                {[]Snapshot{a, at("x", "theirs", 9, -1)}, "a", false, "^a"},
		"a new fleet":                             {[]Snapshot{at("a", "", 0, 0), foreign}, "", false, "^x"},
		"a restored database":                     {[]Snapshot{a, foreign}, "gone", true, "more than one history"},
		"a restored database, and a copy":         {[]Snapshot{a, copied}, "a", true, "database ends with a .* other snapshots end with c"},
		"a restored database, and a later backup": {[]Snapshot{a, b, foreign}, "a", true, "^b"},
		"only a copy has taken any":               {[]Snapshot{copied}, "", false, "more than one history"},
		"a new fleet, and two others":             {[]Snapshot{foreign, at("y", "third", 2, 0)}, "", false, "of each backup history is y .* and x"},
		"an empty repository":                     {nil, "", false, "no complete snapshot"},
	} {
		own := restorepoint.Expectation{Origin: ours, Last: c.last, Restored: c.restored}
		s, err := Listing{Complete: c.has}.lastBackup(own)
		require.Regexp(t, c.want, fmt.Sprint(s.ID, " ", err), name)
	}
	_, err := Listing{Complete: []Snapshot{a}, Unreadable: "forbidden"}.
		lastBackup(restorepoint.Expectation{Origin: ours})
	require.ErrorContains(t, err, "cannot be read")
}

// listed is a fake Repository that supports only listing and deleting snapshots.
type listed struct {
	Repository
	Listing
	deleted string
	refusal error
}

func (r *listed) List(context.Context) (Listing, error)       { return r.Listing, nil }
func (r *listed) Size(context.Context, string) (int64, error) { return 1000 << 20, nil }

func (r *listed) Forget(_ context.Context, snapshots []Snapshot) error {
	for _, s := range snapshots {
		r.deleted += s.ID
	}
	return r.refusal
}

func TestOldBackupsAreKeptIfTheNewOneShrankOrCannotBeVerified(t *testing.T) {
	type change = func(r *listed, taken *Snapshot, policy *Retention)
	for name, c := range map[string]struct {
		change       change
		deleted, say string
		kept         int
	}{
		"nothing is in doubt":        {func(*listed, *Snapshot, *Retention) {}, "bap", "", 2},
		"the clock was set back":     {func(_ *listed, s *Snapshot, _ *Retention) { s.Time = time.Time{} }, "bap", "", 2},
		"half as large":              {func(_ *listed, s *Snapshot, _ *Retention) { s.Bytes = 50 << 20 }, "bap", "", 2},
		"less than half":             {func(_ *listed, s *Snapshot, _ *Retention) { s.Bytes = 49 << 20 }, "", "less than half", 4},
		"a second small one":         {func(_ *listed, _ *Snapshot, p *Retention) { p.Baseline = new(int64(1000 << 20)) }, "", "less than half", 4},
		"an emptied small queue":     {func(r *listed, s *Snapshot, _ *Retention) { r.Complete[1].Bytes, s.Bytes = 1<<20-1, 189 }, "bap", "", 2},
		"restic lists no sizes":      {func(r *listed, _ *Snapshot, _ *Retention) { r.Complete[1].Bytes = 0 }, "", "less than half", 4},
		"an earlier doubt":           {func(_ *listed, _ *Snapshot, p *Retention) { p.Wait = true }, "", "", 4},
		"a restored copy of a fleet": {func(_ *listed, s *Snapshot, _ *Retention) { s.Origin.Generation++ }, "a", "", 3},
		"no keep":                    {func(_ *listed, _ *Snapshot, p *Retention) { p.Keep = Keep{} }, "", "", 4},
		"a token that only ships":    {func(_ *listed, s *Snapshot, _ *Retention) { s.Extra = true }, "", "", 4},
		"after that token's backup":  {func(r *listed, _ *Snapshot, _ *Retention) { r.Complete[1].Extra = true }, "ap", "", 3},
		"the new one is not there":   {func(r *listed, _ *Snapshot, _ *Retention) { r.Complete = r.Complete[1:] }, "", "does not have it", 0},
		"one cannot be read":         {func(r *listed, _ *Snapshot, _ *Retention) { r.Unreadable = "forbidden" }, "", "cannot be read", 4},
		"the deletion is refused":    {func(r *listed, _ *Snapshot, _ *Retention) { r.refusal = fs.ErrPermission }, "bap", "could not be deleted", 4},
	} {
		taken, policy := at("d", "ours", 3, 3), Retention{Keep: Keep{Last: 2}}
		r := &listed{Listing: Listing{
			Complete: []Snapshot{taken, at("c", "ours", 2, 2), at("b", "ours", 1, 9000), at("a", "", 0, 0), at("x", "theirs", 1, -1)},
			Partial:  []Snapshot{at("p", "ours", 3, 3), at("q", "theirs", 2, 3)},
		}}
		c.change(r, &taken, &policy)
		outcome, err := Conclude(t.Context(), r, taken, policy)
		require.Equal(t, c.deleted, r.deleted, name)
		require.Len(t, outcome.Snapshots, c.kept, name)
		require.Regexp(t, cmp.Or(c.say, "^<nil>$"), fmt.Sprint(outcome.Shrunk, err), name)
	}
}

func TestRetentionKeepsTheConfiguredNumberOfSnapshots(t *testing.T) {
	var all []Snapshot
	never := func(Snapshot) bool { return false }
	for hour := range time.Duration(3 * 365 * 24) {
		all = append(all, at(fmt.Sprint(hour), "", 0, -hour))
	}
	for keep, want := range map[Keep]int{
		{Last: 10, Hourly: 24}: 24, {Hourly: 24, Daily: 30}: 52,
		{Last: 1, Weekly: 4}: 4, {Last: 1, Monthly: 12}: 12, {Last: 1, Yearly: 9}: 5,
	} {
		kept, _ := Retention{Keep: keep}.split(all, never)
		require.Len(t, kept, want, "%+v", keep)
		_, expired := Retention{Keep: keep}.split(kept, never)
		require.Empty(t, expired, "a second run deletes nothing")
	}
}

func TestLastTenSnapshotsStayIfKeepOmitsLast(t *testing.T) {
	var all []Snapshot
	for n := range 12 { // all in the same hour
		all = append(all, at(fmt.Sprint(n), "", 0, 0))
	}
	for _, keep := range []Keep{{Hourly: 1}, {Daily: 1}, {Weekly: 1}, {Monthly: 1}, {Yearly: 1}} {
		kept, _ := Retention{Keep: keep}.split(all, func(Snapshot) bool { return false })
		require.Equal(t, all[:10], kept, "%+v", keep)
	}
}

// lastBackup returns the snapshot that a restore takes on a host that has its data.
func (l Listing) lastBackup(own restorepoint.Expectation) (Snapshot, error) {
	plan, err := restorepoint.Choose(l.Catalogue(own), restorepoint.LastBackup())
	if err != nil {
		return Snapshot{}, err
	}
	return l.SnapshotOf(plan.Point), nil
}
