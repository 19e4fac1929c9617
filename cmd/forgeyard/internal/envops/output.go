// This file defines where a command reports, and words the reports that several commands share.

package envops

import (
	"cmp"
	"context"
	"fmt"
	"strings"

	"github.com/forgeyard/forgeyard/cluster"
	"github.com/forgeyard/forgeyard/cluster/access"
	"github.com/forgeyard/forgeyard/cmd/forgeyard/internal/versionname"
	"github.com/forgeyard/forgeyard/roles/client"
	service "github.com/forgeyard/forgeyard/roles/service/model"
)

// Output receives the messages of a command. Progress may be dropped if a program reads the output; a Note never is.
type Output struct {
	Progress, Note Note
	Names          *versionname.Namer // Names may be nil.
}

// Poll calls look until it reports done, and continues through a failover. It prints look's status whenever that
// changes. After a longer outage, its error says that the outcome in the environment is unknown.
func (o Output) Poll(ctx context.Context, environment string, look func() (done bool, status string, err error)) error {
	err := NewQuickPace().Poll(ctx, o.Progress, look)
	if WorthWaiting(err) {
		message := fmt.Sprintf("requests to the daemons have failed for %s: %v", PollPatience, err)
		return UnknownOutcome(client.CodeLost, environment, message)
	}
	return err
}

// UnknownOutcome returns the error of a command that has stopped waiting for a request which may still succeed.
func UnknownOutcome(code, environment, message string) error {
	return &cluster.Error{
		Code: code, Kind: cluster.TransportFailure, OutcomeUnknown: true, Message: message,
		Hint: "the request is still in progress; see: forgeyard env status " + environment,
	}
}

// ErrWatch means that a version went live, but has not passed its watch period.
var ErrWatch = &access.Fault{
	Code: "FY-SVC-013", Message: "the version has not passed the watch period that follows its rollout",
}

// Verdict is how a rollout and its watch period have ended.
type Verdict struct {
	Rollout service.Rollout
	Failure error // Failure is nil only if the rollout went live, and passed its watch.
}

// Summary names a rollout and its phase or state.
func Summary(r service.Rollout) string {
	return strings.TrimSpace(string(r.Action)+" "+r.Version) + ": " + cmp.Or(string(r.Phase), string(r.State))
}

// NotePassed says that a rollout has passed its watch.
func (o Output) NotePassed(r service.Rollout) {
	o.Progress("%s has passed its watch in %s", o.Names.Name(r.Environment, r.Version).String(), r.Environment)
}

// WarnOfMismatch warns if an environment's data may not fit its version, and lists the ways out.
func (o Output) WarnOfMismatch(e service.Environment) {
	if e.Mismatch == nil {
		return
	}
	problem, ways := e.Mismatch.Explain(e.Name)
	o.Note("warning: %s", o.Names.Prose(e.Name, problem))
	for _, way := range ways {
		o.Note("%s", o.Names.Prose(e.Name, way))
	}
}

// WarnOfKeptRules warns of the rules that hosts enforce although a restored database has lost them.
func (o Output) WarnOfKeptRules(e service.Environment) {
	for _, kept := range e.KeptRules {
		state, fix := kept.Explain(e.Name)
		o.Note("warning: %s; %s", state, fix)
	}
}

// WarnOfBrokenRoutes names the routes of an environment that answer 503, with the reasons.
func (o Output) WarnOfBrokenRoutes(e service.Environment) {
	for _, r := range e.Routes {
		if r.Problem != "" {
			o.Note("warning: %s%s answers 503: %s", r.Domain, r.Path, r.Problem)
		}
	}
}

// DescribeUnknown says why the state of a host is unknown.
func DescribeUnknown(host string) string { return "PostgreSQL has not stored the reports of " + host }
