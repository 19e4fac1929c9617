// This file draws histories in which a team moves, loses and recovers its server, and checks four invariants after each step.

package installer_test

import (
	"context"
	"errors"
	"fmt"
	"math/rand/v2"
	"regexp"
	"slices"
	"strings"
	"testing"
	"time"

	"github.com/stretchr/testify/require"
	"pgregory.net/rapid"

	"github.com/forgeyard/forgeyard/cluster"
	"github.com/forgeyard/forgeyard/cmd/forgeyard/internal/installer"
	"github.com/forgeyard/forgeyard/cmd/forgeyard/internal/installer/machine"
	"github.com/forgeyard/forgeyard/cmd/forgeyard/internal/installer/relocate"
	"github.com/forgeyard/forgeyard/cmd/forgeyard/internal/installer/restore"
	"github.com/forgeyard/forgeyard/cmd/forgeyard/internal/setup"
	"github.com/forgeyard/forgeyard/fsm"
	service "github.com/forgeyard/forgeyard/roles/service/model"
	"github.com/forgeyard/forgeyard/testkit/sample"
)

// deed is something that the team does or suffers.
type deed string

const (
	shipMigration deed = "ship"
	undoMigration deed = "undo"
	hourlyDump    deed = "hourly-dump"
	hourlyBackup  deed = "hourly-fleet-backup"
	depart        deed = "backup-last"
	giveUp        deed = "backup-resume"
	restoreAll    deed = "restore"
	restoreFails  deed = "restore-fails" // the bucket refuses the shop's uploads
	restoreBare   deed = "restore-without-data"
	retireOld     deed = "remove-here"
	loseOld       deed = "lose-server"
	followAdvice  deed = "follow-advice"

	// The team takes these only when they are advised.
	startOver    deed = "restore-start-over"
	acceptBackup deed = "backup-accept"
	runFitting   deed = "rollback"
)

// event is one step of a history.
type event struct {
	deed     deed
	killAt   int  // the change after which the command is killed, or 0
	repeat   bool // whether a killed command is repeated
	snapshot string
}

func TestRandomHistoriesOfServersLoseNothing(t *testing.T) {
	sample.Long(t)
	sample.Seeded(t, 10, 100)
	histories := 0
	rapid.Check(t, func(drawn *rapid.T) {
		const length = 14
		draws, strict := rapid.SliceOfN(rapid.Uint32(), length, length).Draw(drawn, "events"), rapid.Bool().Draw(drawn, "strict")
		violation := "the simulation has failed"
		histories++
		t.Run(fmt.Sprint(histories), func(t *testing.T) {
			withApps(t, func(_ *testing.T, w *memory, dir string) {
				team := newTeam(w, dir, strict)
				for i, n := range draws {
					if n != 0 {
						team.take(team.choose(rand.New(rand.NewPCG(uint64(n), uint64(i)))))
					}
				}
				violation = team.finish()
			})
		})
		require.Empty(drawn, violation)
	})
}

func TestHistoriesThatOnceFailedLoseNothing(t *testing.T) {
	sample.Long(t)
	for name, events := range map[string][]event{
		"finishing without --data names the age of the restored data": {{deed: loseOld}, {deed: restoreFails}, {deed: restoreBare}},
	} {
		t.Run(name, func(t *testing.T) {
			withApps(t, func(t *testing.T, w *memory, dir string) {
				team := newTeam(w, dir, true)
				for _, e := range events {
					team.take(e)
				}
				require.Empty(t, team.finish())
			})
		})
	}
}

func TestServerThatIsLostDuringAMoveIsRestoredWithOpenSites(t *testing.T) {
	sample.Long(t)
	for killAt, killed := 1, true; killed; killAt++ {
		killed = false
		t.Run(fmt.Sprint(killAt), func(t *testing.T) {
			withApps(t, func(t *testing.T, w *memory, dir string) {
				team := newTeam(w, dir, true)
				killed = team.run(event{deed: depart, killAt: killAt})
				for _, d := range []deed{hourlyBackup, loseOld, restoreAll} {
					team.take(event{deed: d})
				}
				transcript := strings.Join(team.transcript, "\n")
				require.Empty(t, team.violation, transcript)
				require.True(t, team.visited.serves(), transcript)
				require.Equal(t, fsm.Normal, team.visited.cluster.State, transcript)
			})
		})
	}
}

// team runs a history, and remembers what the commands have said.
type team struct {
	old, next *server
	visited   *server // the one that the DNS names
	arrived   bool    // whether a restore on the next server has succeeded, with all data

	orders   int
	owed     []int     // the acknowledged orders whose loss no command has announced
	undoneAt time.Time // when the newest migration was undone, if it was
	warned   bool      // whether a command has said that the code may not fit the data
	advised  []event

	transcript []string
	violation  string
}

func newTeam(w *memory, dir string, strictHealth bool) *team {
	t := new(team)
	t.old = newServer(w, new(bucket), dir, t.visit)
	t.old.strictHealth, t.old.backsUp, t.old.version, t.old.schema = strictHealth, true, 1, 1
	for name := range w.apps {
		w.backedUp[name] = 1
	}
	t.old.dump()
	t.old.backUpFleet()
	t.visited, t.next = t.old, t.old.rent(t.visit)
	return t
}

func (t *team) visit() {
	if s := t.visited; s.serves() && s.schema >= s.version {
		t.orders++
		s.orders, t.owed = append(slices.Clip(s.orders), t.orders), append(t.owed, t.orders)
	}
}

// forgive notes that a command has announced the loss of every order but the given ones.
func (t *team) forgive(kept []int) {
	t.owed = slices.DeleteFunc(t.owed, func(order int) bool { return !slices.Contains(kept, order) })
}

func (t *team) violates(format string, args ...any) {
	if t.violation == "" {
		t.violation = fmt.Sprintf(format, args...)
	}
}

func (t *team) phase() setup.MovePhase {
	last, err := setup.ReadLastBackup(t.old.dir)
	require.NoError(t.old.t, err)
	return last.Phase()
}

// choose prefers the deeds that change something in the present situation, so that a short history reaches a second attempt.
func (t *team) choose(random *rand.Rand) event {
	deeds := []deed{hourlyDump, hourlyBackup, restoreAll, retireOld, followAdvice}
	switch {
	case t.arrived:
		deeds = append(deeds, retireOld, shipMigration, giveUp, loseOld)
	case t.old.gone:
		deeds = []deed{restoreAll, restoreAll, restoreFails, restoreBare, hourlyDump, hourlyBackup, followAdvice}
	case t.phase() == setup.Serving:
		deeds = append(deeds, shipMigration, shipMigration, shipMigration, hourlyBackup, hourlyBackup, undoMigration, loseOld, loseOld, depart, depart, depart, depart)
	default:
		deeds = append(deeds, depart, restoreFails, restoreFails, restoreFails, restoreBare, giveUp, giveUp, giveUp, loseOld)
	}
	e := event{deed: deeds[random.IntN(len(deeds))]}
	if random.IntN(4) == 0 {
		e.killAt, e.repeat = 1+random.IntN(36), random.IntN(2) == 0
	}
	return e
}

func (t *team) take(e event) {
	switch {
	case t.violation != "":
	case e.deed == followAdvice:
		t.recover()
	case t.run(e) && e.repeat:
		t.run(event{deed: e.deed})
	}
}

// finish follows the advice, and returns the first violation of an invariant with the commands that led to it, or "".
func (t *team) finish() string {
	if t.take(event{deed: followAdvice}); t.violation == "" {
		return ""
	}
	return t.violation + "\n" + strings.Join(t.transcript, "\n")
}

// run takes one step, and checks the first three invariants.
func (t *team) run(e event) (killed bool) {
	time.Sleep(time.Minute)
	t.visit()
	ctx, cancel := context.WithCancel(t.old.t.Context())
	defer cancel()
	for _, s := range []*server{t.old, t.next} {
		s.changes, s.interruptAt, s.interrupt, s.said = nil, e.killAt, cancel, ""
	}
	err := t.do(ctx, e)
	said := t.old.said + t.next.said
	if refusal, ok := errors.AsType[*cluster.Error](err); ok {
		t.advised = t.adviceOf(e, refusal.Message+"\n"+refusal.Hint)
		said += refusal.Hint
	}
	t.transcript = append(t.transcript, fmt.Sprintf("$ %v # %v\n%s", e, err, said))
	t.warned = t.warned || strings.Contains(said, "may not fit")

	s := t.visited
	missing := slices.DeleteFunc(slices.Clone(t.owed), func(order int) bool { return slices.Contains(s.orders, order) })
	switch {
	case !s.serves():
	case len(missing) > 0:
		t.violates("%d orders are lost unannounced", len(missing))
	case s.schema < s.version, s.schema > s.version && !t.warned:
		t.violates("version %d serves on the schema %d", s.version, s.schema)
	case s.apps["blog/live"].maintenance != nil && err == nil && t.phase() == setup.Serving:
		t.violates("the blog is still closed")
	}
	if t.arrived && t.old.gone {
		t.old, t.next, t.arrived = t.next, t.next.rent(t.visit), false
	}
	return ctx.Err() != nil
}

func (t *team) do(ctx context.Context, e event) error {
	t.advised = nil
	switch s := t.visited; e.deed {
	case shipMigration:
		if s.daemonRuns() && s.serves() && s.cluster.State == fsm.Normal {
			s.dump()
			s.schema++
			s.version, s.migratedAt, t.undoneAt, t.warned = s.schema, time.Now(), time.Time{}, false
		}
	case undoMigration:
		before := s.dumps.newest(func(d *snapshot) bool { return d.schema == s.schema-1 && s.lastDump.descendsFrom(d) })
		if s.daemonRuns() && s.serves() && s.cluster.State == fsm.Normal && before != nil {
			s.tables, s.version, s.migratedAt, t.undoneAt = before.tables, before.schema, time.Time{}, time.Now()
			t.forgive(s.orders)
			s.dump()
		}
	case hourlyDump, hourlyBackup:
		for _, s := range []*server{t.old, t.next} {
			if s.daemonRuns() && e.deed == hourlyDump && s.runs(database) {
				s.dump()
			} else if s.daemonRuns() && e.deed == hourlyBackup && s.backsUp {
				s.backUpFleet()
			}
		}
	case loseOld:
		t.old.gone = true
	case runFitting:
		t.next.version = t.next.schema
	case restoreAll, restoreFails, restoreBare, startOver:
		return t.restore(ctx, e)
	default:
		return t.onOldServer(ctx, e.deed)
	}
	return nil
}

func (t *team) onOldServer(ctx context.Context, d deed) error {
	s, fleet := t.old, t.old.installer()
	if s.gone {
		return errNoRoute
	}
	folder, err := setup.OpenDuringMove(s.dir)
	require.NoError(s.t, err)
	fleet.Folder = folder
	move, err := relocate.Open(fleet)
	require.NoError(s.t, err)
	move.Repository = func(setup.Recovery) relocate.Repository { return s }
	move.IsThisMachine = func(context.Context, string) bool { return t.visited == s }
	switch d {
	case depart:
		return move.Depart(ctx, s.agree)
	case acceptBackup:
		t.next.off = true
		for _, rival := range s.rivals() {
			rival.overruled = true
		}
		_, err = installer.Backups{Fleet: fleet}.Take(ctx)
	case giveUp:
		_, err = move.Resume(ctx, func(dangers []string) error { // The team confirms that the new server is off, and that its writes may be lost.
			t.next.off, t.visited = true, s
			if t.forgive(s.orders); t.arrived {
				t.next, t.arrived = s.rent(t.visit), false
			}
			return s.agree(dangers)
		})
	case retireOld:
		s.machines[machine.Here] = s.machines["a"]
		defer delete(s.machines, machine.Here)
		_, err = move.Retire(ctx, false, s.agree)
		if s.gone = slices.Contains(s.changes, "uninstall "+machine.Here); s.gone && !t.next.serves() {
			t.violates("the only working server is uninstalled")
		}
	}
	return err
}

func (t *team) restore(ctx context.Context, e event) error {
	s, fleet := t.next, t.next.installer()
	s.off, s.broken[shop] = false, e.deed == restoreFails
	if progress, _ := setup.ReadProgress(s.dir); progress.Phase == setup.NotBegun && t.visited.daemonRuns() {
		own := fleet.Dial
		fleet.Dial = func(folder setup.Fleet, hosts []string) (installer.API, error) { // The names still lead to the old server.
			if s.hasData {
				return own(folder, hosts)
			}
			return t.visited, nil
		}
	}
	r, err := restore.New(fleet, s, s, restore.Options{
		Recovery: s.recovery, Database: setup.Database{Admin: "postgres://db"}, Data: e.deed != restoreBare, StartOver: e.deed == startOver, Snapshot: e.snapshot,
	})
	require.NoError(s.t, err)
	defer r.Close()
	var outcome restore.Outcome
	err = r.Run(ctx, func(plan restore.Summary) error { return s.agree(plan.Notes) }, func(o restore.Outcome) error { outcome = o; return nil })
	if err != nil {
		return err
	}
	for _, command := range outcome.Commands { // The team runs what a restore without --data has printed.
		t.runByHand(command, outcome)
	}
	if !s.serves() {
		return nil
	}
	// The command names the snapshot that is restored, unless it leaves that to env restore, which does so itself.
	byHand := slices.ContainsFunc(outcome.Commands, func(command string) bool { return strings.Contains(command, "env restore "+database) })
	if !outcome.Moved && (byHand || outcome.Data[database] == s.restored.ID) {
		t.forgive(s.restored.orders)
	}
	if !t.undoneAt.IsZero() && !s.restored.Time.Before(t.undoneAt) && s.schema > s.restored.schema {
		t.violates("the undone migration has run again")
	}
	t.visited, t.arrived = s, true
	return nil
}

// runByHand runs one of the commands that bring the environments back, and takes the first way out of a mismatch.
func (t *team) runByHand(command string, outcome restore.Outcome) {
	s, ctx, words := t.next, t.next.t.Context(), strings.Fields(command)
	s.interruptAt = 0
	var err error
	switch words[2] {
	case "restore":
		in := service.RestoreRequest{}
		if len(words) > 4 {
			in.Snapshot = words[4]
		}
		if s.strictHealth && s.schema < s.version { // The team names the version that the restore of the database has advised.
			in.Version = fmt.Sprint(s.schema)
		}
		_, err = s.RestoreEnvironment(ctx, "by hand", words[3], in)
	case "home":
		_, err = s.SetHome(ctx, words[3], service.HomeRequest{})
	case "maintenance":
		_, err = s.EndEnvironmentMaintenance(ctx, words[4])
	case "backup":
		fleet := s.installer()
		fleet.Folder = s.open(s.dir).Fleet.Folder
		if _, err = restore.Arrive(ctx, fleet, false); err == nil {
			_, err = installer.Backups{Fleet: fleet}.Take(ctx)
		}
	default:
		_, err = s.RequestRollout(ctx, "by hand", words[3], service.Action(words[2]), service.RolloutRequest{})
	}
	require.NoError(s.t, err, "%s of %q", command, outcome.Commands)
	if s.runs(shop) && s.schema != s.version {
		s.version, t.warned = min(s.version, s.schema), true
	}
}

var (
	advisedDeed     = regexp.MustCompile("--start-over|--last|--resume|--accept|--snapshot ID|env rollback|`fleet restore`|repeat the command")
	advisedSnapshot = regexp.MustCompile(`Only if that server is lost, add --snapshot (\w+)`)
)

// adviceOf returns what the team does about a refusal: the first thing that it names, and then the refused command.
func (t *team) adviceOf(refused event, text string) []event {
	again := event{deed: refused.deed, snapshot: refused.snapshot}
	if again.deed == restoreFails {
		again.deed = restoreAll
	}
	if m := advisedSnapshot.FindStringSubmatch(text); m != nil && t.old.gone {
		return []event{{deed: startOver, snapshot: m[1]}}
	}
	switch advisedDeed.FindString(strings.Replace(text, "repeat the command with", "", 1)) {
	case "--start-over":
		return []event{{deed: startOver}}
	case "--last":
		return []event{{deed: depart}, again}
	case "--resume":
		return []event{{deed: giveUp}}
	case "--accept":
		return []event{{deed: acceptBackup}, again}
	case "--snapshot ID":
		return []event{{deed: again.deed, snapshot: t.old.lastOwn.ID}}
	case "env rollback":
		return []event{{deed: runFitting}, again}
	case "`fleet restore`":
		return []event{{deed: restoreAll}}
	case "repeat the command":
		return []event{again}
	}
	return nil
}

// recover checks the fourth invariant: the advice, or else the guide, leads to one server with a working site.
func (t *team) recover() {
	const patience = 8
	var pending []event
	for range patience {
		if pending = append(t.advised, pending...); t.violation != "" || t.visited == t.old && t.old.serves() && t.phase() == setup.Serving {
			return
		}
		next := event{deed: restoreAll}
		switch {
		case len(pending) > 0:
			next, pending = pending[0], pending[1:]
		case t.arrived:
			next.deed = retireOld
		case !t.old.gone && (t.phase() != setup.Departed || t.old.daemonRuns()):
			next.deed = depart
		}
		t.run(next)
	}
	t.violates("the advice has not led to a working site in %d steps", patience)
}
