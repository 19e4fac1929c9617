// This file runs a history through the real commands.

package services

import (
	"context"
	"encoding/json"
	"fmt"
	"net/http"
	"os"
	"path/filepath"
	"regexp"
	"slices"
	"strings"
	"sync"
	"time"

	"github.com/stretchr/testify/require"

	stored "github.com/forgeyard/forgeyard/roles/secret/model"
	"github.com/forgeyard/forgeyard/roles/service/model"
)

const (
	shopWorker      = "shop/worker"
	shopStaging     = "shop/staging"
	stagingDatabase = "shop/staging-db"
)

// chronicle runs a history, and remembers what the commands have said.
type chronicle struct {
	*shop
	transcript []string
	violation  string

	lastKind           versionKind
	lastImage          string
	lastJob            []string
	hasStaging         bool
	mode               string    // the variable's value, or "" if a rollback or a kill has left it open
	mayLoseSince       time.Time // the start of the loss that an unfinished command has announced
	takenBack, wasLive []string
	seenUndos          []string
	unbacked           []string   // the code that was deployed with --skip-backup
	warned             bool       // whether the team knows that code and data do not fit
	advice             [][]string // the commands that were last advised
	destructiveAdvice  [][]string // those that replace data, as they were printed
	fault              sync.WaitGroup
	hearsLate          bool // whether a fault may have kept the hosts from hearing of the last command at once
}

var (
	commandAdvice = regexp.MustCompile(`(?m)forgeyard (env (?:undo|deploy|rollback|maintenance off) [^;()\n]*)$`)
	dataAdvice    = regexp.MustCompile(`(?m)forgeyard (env (?:undo|restore) [^;()\n]*)$`)
	knownBad      = regexp.MustCompile(fmt.Sprintf("%s|%s|%s|--drop-volume", notStarting, failsWatch, breaksOff))
)

// advisedCommands returns the commands in an output that change something.
func advisedCommands(out string) [][]string { return findCommands(commandAdvice, out) }

func findCommands(advice *regexp.Regexp, out string) (commands [][]string) {
	for _, m := range advice.FindAllStringSubmatch(out, -1) {
		commands = append(commands, strings.Fields(m[1]))
	}
	return commands
}

// live runs a history. It returns the first violation of an invariant with the commands that led to it, or "".
func live(s *shop, events []event) string {
	c := &chronicle{shop: s, lastKind: sound, lastImage: "sound1", wasLive: []string{"sound1"}}
	photo := filepath.Join(c.web.Dir(), "environments", storefront, "volumes/uploads/photo")
	require.NoError(s.t, os.WriteFile(photo, nil, 0o600))
	c.storeSecret(storefront, "MAIL_KEY")
	for _, e := range append(slices.Clip(events), event{deed: followAdvice}) {
		if c.happen(e); c.violation != "" {
			return c.violation + "\n" + strings.Join(c.transcript, "\n")
		}
	}
	return ""
}

func (c *chronicle) happen(e event) {
	if e.deed == followAdvice {
		c.recover()
		return
	}
	if e.deed == failAndPanic {
		c.rollBackAfterFailure([]deed{shipCrashing, shipDying, shipHalfway}[e.choice%3])
		return
	}
	if e.deed == strayStaging {
		c.harmAndUndoStray(e.choice%2 == 1)
		return
	}
	if e.deed == takeAdvice && c.works() {
		c.pasteAdvice()
	}
	switch args := c.command(e); {
	case args == nil:
	case e.leaveAt != "":
		before := c.observe(args)
		c.abandon(args, e.leaveAt)
		before.overlaps = true
		c.runAfter(before, 0, c.command(event{deed: e.next, choice: e.choice}))
	case e.mishap != "":
		before, repair := c.observe(args), c.cause(e)
		before.mishap = e.mishap
		c.hearsLate = (e.mishap == lostMachine || e.mishap == failover) && e.after < 2*time.Second
		c.runAfter(before, 0, args)
		c.hearsLate = false
		repair()
	case c.run(e.killAt, args) && e.repeat:
		c.run(0, args)
	}
}

// rollBackAfterFailure ships a version that fails, and then runs a plain rollback, which must change nothing.
func (c *chronicle) rollBackAfterFailure(failing deed) {
	c.run(0, c.command(event{deed: failing}))
	before := c.status()
	var history model.RolloutList
	c.via.Call(http.MethodGet, shopPath+"/rollouts", nil, &history)
	wasTakenBack := slices.ContainsFunc(history.Rollouts, func(r model.Rollout) bool {
		return r.Version == c.lastImage && (r.State == model.Reverted || r.Undone)
	})
	c.run(0, c.command(event{deed: rollBack}))
	if wasTakenBack && c.works() && c.status().Live.Version != before.Live.Version {
		c.violates("%s was taken back, and a rollback has then left %s", c.lastImage, before.Live.Version)
	}
}

// pasteAdvice runs the advice that replaces data as it was printed, and confirms nothing. So no order may be lost.
func (c *chronicle) pasteAdvice() {
	for _, args := range c.destructiveAdvice {
		if slices.Contains(args, "--cancel") {
			continue
		}
		code, out := c.admin.try(c.t.Context(), args...)
		c.settle()
		r := result{args: args, code: code, out: out}
		c.record(r)
		c.checkOrders(r)
	}
}

func (c *chronicle) record(r result) {
	c.transcript = append(c.transcript, fmt.Sprintf("$ forgeyard %s # exit %d\n%s", r.command(), r.code, r.out))
}

func (c *chronicle) violates(format string, args ...any) {
	if c.violation == "" {
		c.violation = fmt.Sprintf(format, args...)
	}
}

// strictFile returns the service.yaml of a version that answers only to its own name. A sound one needs a secret,
// and a harmful one has a worker.
func strictFile(kind versionKind, image string) string {
	service := strings.Replace(serviceFile(kind, image), "[serve", "[serve, host=shop.localhost", 1)
	if kind == sound {
		service += "secrets: [MAIL_KEY]\n"
	} else if kind == harmful {
		service = withWorker(service)
	}
	return service
}

func (c *chronicle) command(e event) []string {
	kinds := map[deed]versionKind{shipSound: sound, shipHarmful: harmful, shipCrashing: notStarting, shipDying: failsWatch, shipHalfway: breaksOff}
	switch e.deed {
	case shipOlder:
		name, _ := c.version(sound)
		return append(c.job(name, strings.Replace(serviceFile(sound, name), shopVolume, "", 1)), "--settings", c.settings(""))
	case shipEdited, shipAgain:
		if e.deed == shipEdited || c.lastJob == nil {
			name, _ := c.version(c.lastKind)
			c.addCopy(name, c.lastImage)
			c.lastJob = c.job(name, strictFile(c.lastKind, c.lastImage)+"# "+name)
		}
		return c.lastJob
	case setVariable:
		return []string{"env", "var", "set", storefront, fmt.Sprint("MODE=", len(c.transcript)), "--wait-for-watch"}
	case rollBack:
		return []string{"env", "rollback", storefront, "--wait"}
	case undoNewest:
		return undo()
	case undoFurther:
		return undo("--to", c.wasLive[e.choice%len(c.wasLive)])
	case cancelUndo:
		return undo("--cancel", "-o", "json")
	case takeAdvice:
		return c.advised()
	case deployWorker:
		return c.workerCommand()
	case harmStaging:
		return c.stagingCommand(e.choice%2 == 1)
	case undoStaging:
		if !c.hasStaging {
			return nil
		}
		return []string{"env", "undo", shopStaging, "--yes"}
	case takeBackup:
		return []string{"env", "backup", production}
	case restoreData:
		all := c.snapshots()
		return []string{"env", "restore", production, all[e.choice%len(all)].ID, "--yes"}
	}
	c.lastKind = kinds[e.deed]
	c.lastImage, _ = c.version(c.lastKind)
	c.lastJob = c.job(c.lastImage, strictFile(c.lastKind, c.lastImage))
	return c.lastJob
}

func (c *chronicle) snapshots() []model.Snapshot {
	var list model.SnapshotList
	c.via.Call(http.MethodGet, envPath+"/snapshots", nil, &list)
	return list.Snapshots
}

func (c *chronicle) storeSecret(environment, name string) {
	request := stored.SetRequest{Scope: stored.Scope{Environment: environment}, Values: map[string]string{name: "x"}}
	c.via.Call(http.MethodPost, "/v1/secrets", request, nil)
}

func (c *chronicle) workerCommand() []string {
	status, version := c.front()
	if status != http.StatusOK {
		return nil
	}
	c.storeSecret(shopWorker, "MAIL_KEY")
	c.addSecond()
	return []string{"env", "deploy", shopWorker, version, "--wait"}
}

// stagingCommand returns the command that ships a harmful version to staging, which has a database of its own.
func (c *chronicle) stagingCommand(copiesProduction bool) []string {
	if !c.hasStaging {
		c.hasStaging = true
		c.storeSecret(stagingDatabase, "RESTIC_PASSWORD")
		c.admin.exits(0, "live", "ship", stagingDatabase, "--service", c.fileWith(dumping), "--settings", c.fileWith(
			"{name: "+stagingDatabase+", hosts: web, listen: 5433, rollout: {watch: 0s}, backup: {repository: 'rest:"+
				c.t.TempDir()+"', cron: '0 0 29 2 *', secrets: [RESTIC_PASSWORD]}}"))
		require.NoError(c.t, os.WriteFile(filepath.Join(c.rowsOf(shopStaging), "order-0"), nil, 0o600))
		c.admin.exits(0, "", "env", "backup", stagingDatabase, "--init")
		c.admin.exits(0, "live", c.stagingJob(sound, stagingDatabase)...)
	}
	if copiesProduction {
		return c.stagingJob(harmful, production)
	}
	return c.stagingJob(harmful, stagingDatabase)
}

func (c *chronicle) stagingJob(kind versionKind, backupFirst string) []string {
	version, job := c.version(kind)
	job[1] = shopStaging
	return append(job, "--image", "127.0.0.1:5000/shop:"+version, "--settings", c.fileWith(fmt.Sprintf(
		"{name: %s, hosts: web, listen: 8083, uses: {db: %s}, rollout: {watch: 0s, backup_first: [%s]}}",
		shopStaging, stagingDatabase, backupFirst)))
}

// harmAndUndoStray runs an application that names production's database, and has the URL of another. If it strays late,
// its migration has had a snapshot of production's.
func (c *chronicle) harmAndUndoStray(straysLate bool) {
	if !c.hasStaging {
		c.hasStaging = true
		c.createDatabase("staging")
	}
	ship := func(kind versionKind, database string) {
		c.storeURL(shopStaging, c.urlOf(database))
		version, _ := c.version(kind)
		c.run(0, []string{
			"ship", shopStaging, "--version", version, "--service", c.fileWith(fmt.Sprintf(
				"image: 127.0.0.1:5000/shop:%s\nbefore: [true]\nrun: [serve]\n%s", version, withURL)),
			"--settings", c.fileWith(fmt.Sprintf("{name: %s, hosts: web, uses: {db: %s}, "+
				"rollout: {watch: 0s, absent: 1, backup_first: [%[2]s]}}", shopStaging, production)),
		})
	}
	if straysLate {
		ship(sound, "shop")
		ship(harmful, "shop")
	}
	ship(harmful, "staging")
	c.run(0, []string{"env", "restart", shopStaging, "--wait"})
	c.run(0, []string{"env", "undo", shopStaging, "--yes"})
}

// cause breaks something, and returns the function that repairs it.
func (c *chronicle) cause(e event) (repair func()) {
	c.transcript = append(c.transcript, "# "+string(e.mishap))
	switch machine := e.choice % len(c.Hosts); e.mishap {
	case machineOff:
		c.avoid(machine)
		c.loseMachine(machine)
		return func() { c.powerOn(machine) }
	case lostMachine:
		c.avoid(machine)
		c.fault.Go(func() { <-time.After(e.after); c.loseMachine(machine) })
		return func() { c.powerOn(machine) }
	case failover:
		c.fault.Go(func() { <-time.After(e.after); c.failOver(); <-time.After(recoveryTime) })
		return func() {}
	case rehearsal:
		c.rehearseBeside()
		return func() { c.admin.exits(0, "", takeOver()...) }
	case fullDisk:
		c.database.FillDisk(true)
		return func() { c.database.FillDisk(false) }
	case lockedBackups:
		password := filepath.Join(strings.TrimPrefix(c.environment().Settings.Backup.Repository, "rest:"), "password")
		require.NoError(c.t, os.Rename(password, password+".away"))
		return func() { require.NoError(c.t, os.Rename(password+".away", password)) }
	}
	c.admin.try(c.t.Context(), "secret", "remove", "MAIL_KEY", "--env", storefront) // It is refused while it is in use.
	return func() { c.storeSecret(storefront, "MAIL_KEY") }
}

// recoveryTime is enough for the fleet to elect a coordinator, and to notice which hosts are present.
const recoveryTime = 15 * time.Second

func (c *chronicle) loseMachine(i int) {
	c.powerOff(i)
	<-time.After(recoveryTime)
}

// abandon runs an undo until a moment, unless it ends earlier, and kills the command. The coordinator pauses for a
// second, so that the next command meets that moment.
func (c *chronicle) abandon(args []string, moment model.Phase) {
	held, command := &trap{phase: moment, resume: make(chan struct{})}, &pipeline{w: c.world, admin: true}
	c.trap.Store(held)
	ctx, kill := context.WithCancel(c.t.Context())
	defer kill()
	said := make(chan string, 1)
	var running sync.WaitGroup
	running.Go(func() { _, out := command.try(ctx, args...); said <- out })
	c.t.Cleanup(running.Wait)
	c.Await("the undo reaches its moment", func() bool { return held.reached.Load() || len(said) > 0 })
	c.trap.Store(nil)
	command.killed.Store(true)
	time.AfterFunc(time.Second, func() { close(held.resume) })
	kill()
	line := fmt.Sprintf("$ forgeyard %s # killed %s", strings.Join(args, " "), moment)
	if c.transcript = append(c.transcript, line); !held.reached.Load() {
		c.transcript = append(c.transcript, <-said)
	}
}

// settle waits until nothing more happens without the team.
func (c *chronicle) settle() {
	<-time.After(2 * time.Second)
	c.Await("the fleet is at rest", func() bool {
		moving := func(h model.HostStatus) bool { return h.Present && (h.Watching || h.Rejected != "") }
		const undoingSQL = `SELECT count(*) FROM forge.environments WHERE undo->'progress' ? 'phase'
			AND (NOT undo->'progress' ? 'failure' OR undo->'progress'->>'phase' IN ('abort', 'resume'))`
		if c.count(undoingSQL) > 0 {
			return false
		}
		return c.count(`SELECT count(*) FROM forge.commands WHERE finished_at IS NULL`) == 0 && !slices.ContainsFunc(c.status().Hosts, moving) &&
			c.count(`SELECT count(*) FROM forge.rollouts WHERE finished_at IS NULL AND progress->>'phase' IS DISTINCT FROM 'hold'`) == 0
	})
	<-time.After(time.Second)
}

// decodeResult finds the document of -o json among a command's notes.
func decodeResult[T any](out string) (result T) {
	if i := regexp.MustCompile(`(?m)^\{`).FindStringIndex(out); i != nil {
		_ = json.NewDecoder(strings.NewReader(out[i[0]:])).Decode(&result) // An error's document has other fields.
	}
	return result
}

// run runs one command, and checks the invariants.
func (c *chronicle) run(killAt int, args []string) (killed bool) {
	return c.runAfter(c.observe(args), killAt, args)
}

func (c *chronicle) runAfter(before observation, killAt int, args []string) (killed bool) {
	c.closedFor()
	r := result{args: args}
	r.code, r.out, killed = c.killedAfter(killAt, args...)
	c.fault.Wait()
	c.settle()
	c.record(r)
	c.noteRestore(r)
	if args[1] == "deploy" && slices.Contains(args, "--skip-backup") {
		c.unbacked = append(c.unbacked, c.codeOf(args[3]))
	}
	c.advice = advisedCommands(r.out)
	if r.isCancel() || before.overlaps { // The team has seen no advice, and so looks at the status.
		_, status := c.admin.try(c.t.Context(), "env", "status", storefront)
		c.transcript = append(c.transcript, "$ forgeyard env status\n"+status)
		c.advice, r.out = advisedCommands(status), r.out+status
	}
	c.destructiveAdvice = findCommands(dataAdvice, r.out)
	c.check(before, r)
	return killed
}

func (c *chronicle) works() bool {
	status, version := c.front()
	fits := c.codeOf(version) == c.schema()
	dies := strings.HasPrefix(version, string(failsWatch))
	return status == http.StatusOK && fits && !dies && c.status().Undoing == ""
}

// advised returns the first advised command that does not deploy a version that the team knows to be bad, or nil.
func (c *chronicle) advised() []string {
	for _, args := range c.advice {
		switch {
		case knownBad.MatchString(strings.Join(args, " ")):
		case args[1] == "undo":
			return append([]string{"env", "undo", args[2], "--yes"}, args[3:]...)
		default:
			return args
		}
	}
	return nil
}

// recover checks that the advice leads to a working site. Without advice, the team runs the command of the guide.
func (c *chronicle) recover() {
	const patience = 6
	for range patience {
		if c.works() || c.violation != "" {
			return
		}
		next := c.advised()
		if next == nil {
			next = undo()
		}
		c.run(0, next)
	}
	if !c.works() {
		c.violates("the advice has not led to a working site in %d steps", patience)
	}
}
