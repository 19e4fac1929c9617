// This file waits for the end of the watch, the period after a rollout in which a failing version is rolled back, for forgeyard ship and --wait-for-watch.

package servicecmd

import (
	"cmp"
	"context"
	"errors"
	"fmt"
	"slices"
	"strings"
	"time"

	"github.com/spf13/cobra"

	"github.com/forgeyard/forgeyard/cmd/forgeyard/cli/internal/render"
	"github.com/forgeyard/forgeyard/cmd/forgeyard/cli/internal/shell"
	"github.com/forgeyard/forgeyard/cmd/forgeyard/internal/envops"
	"github.com/forgeyard/forgeyard/roles/client"
	"github.com/forgeyard/forgeyard/roles/service/model"
)

const (
	// reportPatience is how long a host may take to report its result after the post-rollout watch period has ended.
	reportPatience = 2 * time.Minute
	// rollbackPatience is how long to wait for the automatic rollback after a version has failed in its watch period.
	rollbackPatience = 30 * time.Second
	lastLineCount    = 20
)

// withinTimeout calls the function do, limited by --timeout if that was given. After a timeout, its error says that the outcome is unknown.
func (a *app) withinTimeout(c *cobra.Command, environment string, do func() error) error {
	if !c.Flags().Changed("timeout") {
		return do()
	}
	ctx, cancel := context.WithTimeout(c.Context(), a.Timeout)
	defer cancel()
	c.SetContext(ctx)
	err := do()
	if err != nil && errors.Is(ctx.Err(), context.DeadlineExceeded) {
		message := fmt.Sprintf("there is no result after %s", a.Timeout)
		return envops.UnknownOutcome(client.CodeLost, environment, message)
	}
	return err
}

// poll calls the function look until it reports done, and keeps polling through a failover. The status that look returns is printed whenever it changes.
func (a *app) poll(ctx context.Context, environment string, look func() (done bool, status string, err error)) error {
	return a.output().Poll(ctx, environment, look)
}

func (a *app) output() envops.Output {
	return envops.Output{Progress: a.progress, Note: a.Note, Names: a.Names()}
}

// progress prints a progress message, unless the output format is machine-readable.
func (a *app) progress(format string, args ...any) {
	if !a.Structured() && a.Format != shell.FormatName {
		a.Note(format, args...)
	}
}

// noteWatch is called after --wait has finished. If the rollout is still in its watch period, it tells
// the user that the version may yet be rolled back.
func (a *app) noteWatch(ctx context.Context, name string) {
	if a.Structured() {
		return
	}
	e, err := shell.Call1(ctx, a.App, (*client.Client).Environment, name)
	if err == nil && slices.ContainsFunc(e.Hosts, func(h model.HostStatus) bool { return h.Watching }) {
		a.progress("the watch continues for up to %s, and the version may still fail it; to wait for that too, use --wait-for-watch",
			e.Settings.Rollout.WatchTime())
	}
}

// printWatched waits for the end of a rollout and of its watch period, and prints the rollout. It returns an error
// unless the version went live and passed its watch.
func (a *app) printWatched(c *cobra.Command, r model.Rollout) error {
	verdict, err := a.awaitVerdict(c, r)
	if err != nil {
		return err
	}
	if verdict.Failure == nil {
		a.output().NotePassed(verdict.Rollout)
		a.noteMaintenance(c.Context(), r.Environment)
	}
	return a.printVerdict(c.Context(), verdict, verdict.Failure)
}

// awaitVerdict shows a rollout until it has ended, and then waits for the end of its watch period.
func (a *app) awaitVerdict(c *cobra.Command, r model.Rollout) (envops.Verdict, error) {
	r, err := a.awaitRolloutAt(c, r, envops.NewHeldPace())
	if envops.WorthWaiting(err) {
		message := fmt.Sprintf("rollout %s cannot be read: %v", r.ID, err)
		err = envops.UnknownOutcome(client.CodeLost, r.Environment, message)
	}
	if err != nil {
		return envops.Verdict{}, err
	}
	if r.State != model.Live {
		return envops.Verdict{Rollout: r, Failure: notLive(a.Names(), r)}, nil
	}
	w := watcher{app: a, rollout: r, began: time.Now()}
	failure := w.await(c.Context())
	if failure == nil {
		a.noteHostWarning(w.rollout)
	}
	return envops.Verdict{Rollout: w.rollout, Failure: failure}, nil
}

// printVerdict prints a rollout that has ended, even after an interruption, and returns the command's error.
func (a *app) printVerdict(ctx context.Context, verdict envops.Verdict, failure error) error {
	unprinted := a.Print(rolloutOutcome(verdict.Rollout, verdict.Failure != nil))
	if err := ctx.Err(); err != nil {
		return err
	}
	if unprinted != nil {
		return unprinted
	}
	return failure
}

// watcher follows a live rollout through its watch period, in which a failure causes a rollback.
type watcher struct {
	*app
	rollout model.Rollout
	began   time.Time
	passed  bool // whether the previous poll showed that the post-rollout watch period had passed
}

// name returns what people call a version.
func (w *watcher) name(version string) string {
	return w.Names().Name(w.rollout.Environment, version).String()
}

func (w *watcher) await(ctx context.Context) error {
	err := w.poll(ctx, w.rollout.Environment, func() (bool, string, error) { return w.look(ctx) })
	if err != nil || !watchHasFailed(w.rollout) {
		return err
	}
	return w.explainFailure(ctx)
}

func watchHasFailed(r model.Rollout) bool {
	return r.Undone || r.WatchFailure != "" || slices.ContainsFunc(r.Hosts, func(h model.HostStatus) bool { return h.Rejected != "" && !h.Current })
}

func (w *watcher) look(ctx context.Context) (done bool, status string, err error) {
	// Read the environment first and the rollout second. In the opposite order, a rollback between the two
	// reads would show in the environment but not in the rollout.
	e, err := shell.Call1(ctx, w.App, (*client.Client).Environment, w.rollout.Environment)
	if err != nil {
		return false, "", err
	}
	r, err := shell.Call1(ctx, w.App, (*client.Client).Rollout, w.rollout.ID)
	if err != nil {
		return false, "", err
	}
	for _, host := range r.Absent {
		if !slices.Contains(w.rollout.Absent, host) {
			w.Note("left out of the watch, as rollout.absent allows: %s is absent", host)
		}
	}
	w.rollout = r
	if watchHasFailed(r) {
		return true, "", nil
	}
	if e.Live == nil || e.Live.ID != r.ID {
		return w.judgeReplaced(ctx, e)
	}
	watch, waited := e.Settings.Rollout.WatchTime(), time.Since(w.began)
	// Hosts normally report when the watch period is over. A host that missed the rollout and caught up
	// later never reports that, so also measure how long the revision has been live.
	live := max(waited, time.Since(*r.FinishedAt))
	pending, over := pendingHosts(r), live >= watch
	passedBefore := w.passed
	w.passed = over && pending == nil
	switch {
	// Require success in two consecutive polls. If a host's watch period ends with a failure, the end may show up one poll before the failure does.
	case w.passed:
		return passedBefore || watch == 0, "", nil
	case waited < watch+reportPatience && over:
		return false, "", nil
	case waited < watch+reportPatience:
		const watching = "%s is live, and must stay healthy through its watch of %s"
		return false, fmt.Sprintf(watching, w.name(r.Version), watch), nil
	case hostsBehind(r) != nil:
		return false, "", errNotSwitched.Because("the rollout is live, but these hosts have not switched to it: %s", strings.Join(hostsBehind(r), ", ")).
			Hinted("see: forgeyard env status %s", r.Environment)
	}
	return false, "", envops.UnknownOutcome(envops.ErrWatch.Code, r.Environment,
		fmt.Sprintf("%s is live, but the end of its watch is not confirmed: %s",
			w.name(r.Version), strings.Join(pending, ", ")))
}

// pendingHosts describes the hosts that have not yet reported that the version stayed healthy for the whole watch period.
func pendingHosts(r model.Rollout) (pending []string) {
	if len(r.Hosts) == 0 {
		return []string{"the rollout has no host"}
	}
	for _, h := range r.Hosts {
		switch {
		case h.Current && h.Healthy && !h.Watching:
		case h.Unknown:
			pending = append(pending, envops.DescribeUnknown(h.Name))
		case !h.Present:
			pending = append(pending, h.Name+" is absent")
		case h.Watching:
			pending = append(pending, h.Name+" is still in its watch period")
		default:
			pending = append(pending, h.Name+" is not healthy")
		}
	}
	return pending
}

// judgeReplaced decides the result of a rollout that a later rollout has replaced.
func (w *watcher) judgeReplaced(ctx context.Context, e model.Environment) (done bool, status string, err error) {
	r := w.rollout
	history, err := shell.Call2(ctx, w.App, (*client.Client).Rollouts, r.Environment, client.Page{})
	if err != nil {
		return false, "", err
	}
	var next *model.Rollout
	for _, x := range history.Rollouts {
		if x.State == model.Live && x.FinishedAt.After(*r.FinishedAt) && (next == nil || x.FinishedAt.Before(*next.FinishedAt)) {
			next = &x
		}
	}
	if next == nil {
		return false, "", envops.ErrWatch.Because("%s went live, but is not live any more", w.name(r.Version)).
			Hinted("see: forgeyard env status %s", r.Environment)
	}
	if next.Version == r.Version { // The later rollout is a restart or a redeployment of the same version, so follow its watch period instead.
		w.rollout, w.began, w.passed = *next, time.Now(), false
		return false, "", nil
	}
	name, successor := w.name(r.Version), describeRollout(w.Names(), *next)+" by "+next.Requester()
	watch := e.Settings.Rollout.WatchTime()
	silent := watch > 0 && slices.ContainsFunc(e.Hosts, func(h model.HostStatus) bool { return !h.Present && !slices.Contains(r.Absent, h.Name) })
	if silent || next.FinishedAt.Sub(*r.FinishedAt) < watch {
		return false, "", envops.ErrWatch.
			Because("%s went live, but was replaced before its watch period was over: %s", name, successor).
			Hinted("see: forgeyard env history %s", r.Environment)
	}
	if !w.passed { // Hosts report only on the live rollout. This one has been replaced, so it is unknown whether every host ran its version.
		return false, "", envops.UnknownOutcome(envops.ErrWatch.Code, r.Environment,
			fmt.Sprintf("%s went live, but was replaced before this command had seen the end of its watch: %s",
				name, successor))
	}
	w.Note("%s has since been replaced: %s", name, successor)
	return true, "", nil
}

// explainFailure reports why a rollout failed during its watch period. It waits for the automatic rollback, because that rollback's
// receipt has the reason and the last log lines. It does not wait after an environment's first rollout, which cannot be rolled back.
func (w *watcher) explainFailure(ctx context.Context) error {
	var rollback model.Rollout
	began := time.Now()
	err := w.poll(ctx, w.rollout.Environment, func() (bool, string, error) {
		r, err := shell.Call1(ctx, w.App, (*client.Client).Rollout, w.rollout.ID)
		if err != nil {
			return false, "", err
		}
		w.rollout = r
		if r.UndoneBy != "" {
			rollback, err = shell.Call1(ctx, w.App, (*client.Client).Rollout, r.UndoneBy)
		}
		first := !r.Undone && r.Receipt != nil && r.Receipt.PriorVersion == ""
		return first || rollback.State == model.Live || time.Since(began) > rollbackPatience, "", err
	})
	r := w.rollout
	reason := cmp.Or(rollback.Reason, r.WatchFailure)
	for _, h := range r.Hosts {
		if reason == "" && h.Rejected != "" {
			reason = h.Name + ": " + h.Rejected
		}
	}
	name := w.name(r.Version)
	message := fmt.Sprintf("%s has failed its watch, and was not rolled back: %s", name, reason)
	switch {
	case reason == "":
		message = fmt.Sprintf("%s went live, and was rolled back by %s",
			name, cmp.Or(rollback.Requester(), "a later request"))
	case rollback.State == model.Live:
		message = fmt.Sprintf("%s has failed its watch, and was rolled back to %s: %s",
			name, cmp.Or(w.name(rollback.Version), "a stop"), reason)
	case err != nil:
		message = fmt.Sprintf("%s failed in the watch period after its rollout: %s", name, reason)
	}
	if lines := w.lastLines(ctx, rollback); len(lines) > 0 && reason != "" {
		message += quoteLastLines(lines)
	}
	return envops.ErrWatch.Because("%s", message).Hinted("see: %s%s", logsCommand(r), undoHints(w.Names(), r))
}

// quoteLastLines formats the last output of a failed revision for an error message, which is printed without colours.
func quoteLastLines(lines []string) string {
	text := "\nthe candidate's last lines:"
	for _, line := range lines {
		text += "\n  " + render.CleanLog(strings.TrimRight(line, "\r"), false)
	}
	return text
}

// lastLines fetches the failed version's last log lines from its host. It returns nothing if the host does not answer, and
// the failure is then reported without them.
func (w *watcher) lastLines(ctx context.Context, rollback model.Rollout) []string {
	if rollback.Receipt != nil {
		return rollback.Receipt.Log
	}
	host := w.rollout.WatchFailureHost
	logs, err := shell.Call3(ctx, w.App, (*client.Client).ServiceLogs, w.rollout.Environment, host, lastLineCount)
	if err != nil || len(logs.Hosts) == 0 || logs.Hosts[0].Text == "" {
		return nil
	}
	return strings.Split(strings.TrimSuffix(logs.Hosts[0].Text, "\n"), "\n")
}
