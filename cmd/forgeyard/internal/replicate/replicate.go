// Package replicate moves the database of a PostgreSQL environment into Patroni, or to a managed server. The
// environment keeps its name, its repository and its history, and becomes a database elsewhere.
//
//	check     the old server, the new one, and each application that uses the database
//	rehearse  create the role and its database, copy while the site serves, and empty the database again
//	close     show the maintenance page, stop the applications, and close the old server's port
//	copy
//	switch    stop the old server, and let the daemon record that it never runs again
//	open      give the applications the new URL, and start them
//	finish    edit the user's files, spread the applications, back up, and drill
//
// A failure before the switch starts again what was stopped. What the fleet cannot show, such as which environments
// the command has stopped, is in a record on the new server. That record also marks the role as this command's own.
//
// This file has the arguments, and runs the operation.
package replicate

import (
	"context"
	"errors"
	"net/http"
	"net/url"

	"github.com/forgeyard/forgeyard/cluster/access"
	"github.com/forgeyard/forgeyard/cluster/health"
	"github.com/forgeyard/forgeyard/cmd/forgeyard/internal/envops"
	"github.com/forgeyard/forgeyard/cmd/forgeyard/internal/installer/spread"
	"github.com/forgeyard/forgeyard/cmd/forgeyard/internal/operation"
	"github.com/forgeyard/forgeyard/roles/client"
	secrets "github.com/forgeyard/forgeyard/roles/secret/model"
	"github.com/forgeyard/forgeyard/roles/service/model"
)

var (
	errRefused = &access.Fault{
		Status: http.StatusConflict, Code: "FY-SVC-080", Message: "the database cannot be moved to that server",
	}
	errFailed     = &access.Fault{Code: "FY-SVC-081", Message: "the database was not moved"}
	errUnfinished = &access.Fault{Code: "FY-SVC-082", Message: "the database has moved, but a later step has failed"}
)

// ErrNoProgram is what the error of Command.Exec wraps if the environment lacks a program.
var ErrNoProgram = errors.New("a program is missing")

// API is the part of client.Client that this package uses.
type API interface {
	spread.API
	ClusterStatus(context.Context) (health.ClusterStatus, error)
	Secrets(context.Context, secrets.Scope) (secrets.List, error)
	SetSecrets(context.Context, secrets.SetRequest) (secrets.Change, error)
	ChangeVariables(ctx context.Context, key, name string, in model.VariableRequest) (model.VariableChange, error)
	PlanRollout(ctx context.Context, name string, in model.RolloutRequest) (model.Plan, error)
	Rollouts(ctx context.Context, name string, page client.Page) (model.RolloutList, error)
	CancelCommand(ctx context.Context, name, id string) (model.Command, error)
}

// Patroni is the fleet's own server with failover.
type Patroni interface {
	// Login returns the password of a role, and sees to it that a recovery creates that role again.
	Login(ctx context.Context, name string) (password string, err error)
	ApplicationURL(name, password string) string
}

// Options holds the user's choices.
type Options struct {
	Environment string
	// AdminURL is the URL of a role with CREATEROLE and CREATEDB on the new server.
	AdminURL string
	// AuthorityFile has the certificates that the new server's is checked against. It may be "".
	AuthorityFile string
	// Database is the database to copy, if the old server has others that may be left behind.
	Database string
	// Name is the name of the new role and its database, or "" for the default.
	Name string
	// AppOptions is a query string that is merged into the applications' URLs.
	AppOptions string
	// Version is the release whose image backs the database up afterwards, or "" for the live one.
	Version string

	WithoutRoles, AllowOlderServer, AllowOtherCollation bool
}

// Command is one run of env replicate.
type Command struct {
	Options
	API API
	// Patroni is nil for a managed server.
	Patroni Patroni
	// Exec runs a program in an environment, and returns its standard output.
	Exec func(ctx context.Context, environment, input string, argv ...string) (string, error)
	// Confirm shows the plan, and returns an error unless it may run.
	Confirm func(context.Context, Plan) error
	// Note prints warnings, and Progress the step that begins.
	Note, Progress envops.Note
}

// Result says what the command has done.
type Result struct {
	Plan
	// Closed is how long this run has kept the applications from serving. It is 0 if an earlier run has closed them.
	Closed model.Duration `json:"closed,omitempty"`
	Spread spread.Result  `json:"spread"`
	// Edited lists the user's files that were changed, and Unedited says what remains to be changed in others.
	Edited   []string `json:"edited,omitempty"`
	Unedited []string `json:"unedited,omitempty"`
	// SetAside lists the folders with the old server's files.
	SetAside []model.SetAside `json:"set_aside,omitempty"`
	Snapshot *model.Snapshot  `json:"snapshot,omitempty"`
}

// session holds what all parts of a run share: the ways to the fleet and to both servers, and the stored record.
type session struct {
	Command
	fleet  envops.Fleet
	old    oldServer
	target *target
	record record
}

func (c Command) begin(ctx context.Context) (*session, error) {
	if c.Name != "" && !validName.MatchString(c.Name) {
		return nil, errRefused.Because("--name: %.70q cannot name a role and its database", c.Name).
			Hinted("use up to 36 lower-case letters, digits and underscores")
	}
	if options, err := url.ParseQuery(c.AppOptions); err != nil || options.Has("password") {
		return nil, errRefused.Because("--app-options is no query of a URL, or has a password").
			Hinted("write it like sslmode=verify-full&sslrootcert=/etc/db.crt")
	}
	fleet := envops.New(c.API, c.Progress)
	s := &session{Command: c, fleet: fleet, old: oldServer{c, fleet}}
	status, err := envops.Ask(ctx, c.API.ClusterStatus)
	if err != nil {
		return nil, err
	}
	s.record = record{Cluster: status.ClusterID.String(), Environment: c.Environment}
	s.target, err = newTarget(c.AdminURL, c.AuthorityFile)
	return s, err
}

// Decide returns the plan, and changes nothing.
func (c Command) Decide(ctx context.Context) (Plan, error) {
	s, err := c.begin(ctx)
	if err != nil {
		return Plan{}, err
	}
	return operation.Operation[facts, Plan]{Observe: s.observe, Plan: decide}.Decide(ctx)
}

// Run moves the database, or finishes an interrupted run.
func (c Command) Run(ctx context.Context) (result Result, err error) {
	s, err := c.begin(ctx)
	if err != nil {
		return result, err
	}
	unlock, err := s.target.lock(ctx, s.record)
	if err != nil {
		return result, s.explainUnreachable(ctx, err)
	}
	defer unlock()
	// A run that was killed before its switch has left the site closed, and perhaps the old server stopped.
	if err := s.readRecord(ctx); err != nil {
		return result, err
	}
	sites := &sites{session: s}
	if _, err := sites.giveUp(ctx); err != nil {
		return result, err
	}
	var db *newDatabase // db stays nil until a plan is confirmed.
	err = operation.Operation[facts, Plan]{
		Observe: s.observe, Plan: decide, Confirm: c.Confirm,
		Steps: func(p Plan) []operation.Step {
			db, result.Plan = &newDatabase{session: s, plan: p}, p
			return steps(db, sites, &result)
		},
		Note: func(format string, args ...any) { c.Note("warning: "+format, args...) },
	}.Run(ctx)
	result.Closed = model.Duration(sites.closedFor)
	if err != nil && db != nil {
		return result, fail(ctx, db, sites, err)
	}
	return result, err
}

// fail lets the old database serve again unless the switch has happened, and says which of the two is the case.
func fail(ctx context.Context, db *newDatabase, sites *sites, cause error) error {
	detached, cancel := context.WithTimeout(context.WithoutCancel(ctx), envops.StartLimit)
	defer cancel()
	hasSwitched, err := sites.giveUp(detached)
	var failure *access.Fault
	switch why, hint := describe(cause); {
	case err != nil:
		again, _ := describe(err)
		failure = errFailed.Because("%s; the site may still be closed: %s", why, again).
			Hinted("repeat the command, which first starts what it has stopped")
	case hasSwitched:
		failure = errUnfinished.Because("%s now is the database on the new server, but %s", db.Environment, why)
		failure = failure.Hinted("%s", withRepeat(hint))
	default:
		db.dropCopy(detached)
		failure = errFailed.Because("the old database serves as before, because %s", why).Hinted("%s", withRepeat(hint))
	}
	if ctx.Err() == nil {
		return failure
	}
	if hasSwitched || err != nil {
		db.Note("the move is not finished, and the site may be closed; repeat the command")
	} else {
		db.Note("the old database serves as before")
	}
	return ctx.Err()
}

func describe(err error) (message, hint string) {
	if fault, ok := errors.AsType[*access.Fault](err); ok {
		return fault.Message, fault.Hint
	}
	return envops.Explain(err), ""
}

func withRepeat(hint string) string {
	if hint == "" {
		return "correct the cause, and repeat the command"
	}
	return hint
}

// explainUnreachable adds how to open the site by hand, if a killed run may have left it closed.
func (s *session) explainUnreachable(ctx context.Context, cause error) error {
	e, err := s.fleet.Read(ctx, s.Environment)
	if err != nil || e.Maintenance == nil || e.Settings.External != nil || !errors.Is(cause, errRefused) {
		return cause
	}
	why, _ := describe(cause)
	return errRefused.Because("%s", why).Hinted("to give an interrupted move up, start each stopped environment with " +
		"env deploy and end its maintenance with env maintenance off, the database first; see: forgeyard env list")
}
