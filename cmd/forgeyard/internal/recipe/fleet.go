// This file has what the recipes' operations share: their access to a fleet, their lock, their errors and their report.

package recipe

import (
	"context"
	"errors"
	"fmt"
	"net/http"
	"os"
	"slices"
	"syscall"

	"github.com/forgeyard/forgeyard/cluster/access"
	"github.com/forgeyard/forgeyard/cmd/forgeyard/internal/envops"
	"github.com/forgeyard/forgeyard/roles/client"
	secrets "github.com/forgeyard/forgeyard/roles/secret/model"
	"github.com/forgeyard/forgeyard/roles/service/model"
)

var (
	errFiles   = &access.Fault{Status: http.StatusUnprocessableEntity, Code: "FY-RECIPE-003", Message: "the recipe's files are refused"}
	errMisfit  = &access.Fault{Status: http.StatusConflict, Code: "FY-RECIPE-004", Message: "the fleet is not ready for the recipe"}
	errStopped = &access.Fault{Status: http.StatusConflict, Code: "FY-RECIPE-005", Message: "a step of the recipe has failed"}
)

// Commands runs commands of the CLI, so that a recipe passes the same checks as a user who types them. They print only warnings.
type Commands interface {
	// Run runs a command line, such as "env set FILE".
	Run(ctx context.Context, args ...string) error
	// Release creates the release of a service file without deploying it, and returns its version.
	Release(ctx context.Context, environment, serviceFile string) (version string, err error)
	// Exec runs a program in an environment, and returns its standard output.
	Exec(ctx context.Context, environment, input string, argv ...string) (string, error)
	// ReadSecret asks the user for a secret's value, or reads it from standard input.
	ReadSecret(ctx context.Context, name string) (string, error)
	// ReadVariables reads a .env file.
	ReadVariables(ctx context.Context, file string) (map[string]string, error)
}

// Fleet is the fleet on which an operation acts.
type Fleet struct {
	API *client.Client
	CLI Commands
	// Say prints what an operation is about to do, and warnings.
	Say envops.Note
	// Progress prints the step that begins. Only a person who is waiting needs to see that.
	Progress envops.Note
	// CreateDatabase creates an application's database in the fleet's Patroni, and returns its URL. It may be repeated.
	CreateDatabase func(ctx context.Context, environment, application string) (url string, err error)
}

// Report is the result of an operation.
type Report struct {
	Environment string `json:"environment"`
	Version     string `json:"version,omitempty"`
	// Next lists what remains for the user to know or to do.
	Next   []Step `json:"next"`
	Result string `json:"result"`
}

func (r *Report) tell(purpose string, commands ...string) {
	r.Next = append(r.Next, Step{Purpose: purpose, Commands: append([]string{}, commands...)})
}

func (f Fleet) ops() envops.Fleet { return envops.New(f.API, f.Say) }

// read returns those of the named environments that exist.
func (f Fleet) read(ctx context.Context, names ...string) (map[string]model.Environment, error) {
	found := map[string]model.Environment{}
	for _, name := range names {
		e, err := f.ops().Read(ctx, name)
		if refusal, refused := errors.AsType[*client.Error](err); refused && refusal.Problem.Code == model.ErrNoEnvironment.Code {
			continue
		} else if err != nil {
			return nil, err
		}
		found[name] = e
	}
	return found, nil
}

// storedSecrets returns the names of an environment's secrets.
func (f Fleet) storedSecrets(ctx context.Context, environment string) (names []string, err error) {
	list, err := envops.Ask(ctx, func(ctx context.Context) (secrets.List, error) {
		return f.API.Secrets(ctx, secrets.Scope{Environment: environment})
	})
	for _, s := range list.Secrets {
		names = append(names, s.Name)
	}
	return names, err
}

func (f Fleet) storeSecrets(ctx context.Context, environment string, values map[string]string) error {
	if len(values) == 0 {
		return nil
	}
	_, err := envops.Ask(ctx, func(ctx context.Context) (secrets.Change, error) {
		return f.API.SetSecrets(ctx, secrets.SetRequest{Scope: secrets.Scope{Environment: environment}, Values: values})
	})
	return err
}

// variables returns the names of an environment's variables and secrets.
func (f Fleet) variables(ctx context.Context, environment string) (names []string, err error) {
	list, err := envops.Ask(ctx, func(ctx context.Context) (model.VariableList, error) { return f.API.Variables(ctx, environment) })
	for _, v := range list.Variables {
		if !v.Removed {
			names = append(names, v.Name)
		}
	}
	return names, err
}

// settle waits for the rollouts that an interrupted command has left in these environments. It does not wait for a deployment that
// has an obstacle, because the operation may be what removes that.
func (f Fleet) settle(ctx context.Context, names ...string) error {
	_, err := envops.Await(ctx, f.Progress, f.API.Environments, func(list model.EnvironmentList) (bool, string, error) {
		for _, e := range list.Environments {
			r := e.Latest
			if r == nil || r.State.Final() || !slices.Contains(names, e.Name) {
				continue
			}
			if r.State == model.Running || r.Reason == "" || r.Action.MovesData() {
				return false, fmt.Sprintf("%s: waiting for its %s to finish", e.Name, r.Action), nil
			}
		}
		return true, "", nil
	})
	return err
}

// awaitServing waits until an environment is served, and no present host runs another revision than the live one.
func (f Fleet) awaitServing(ctx context.Context, name string) error {
	_, err := f.ops().AwaitStart(ctx, name, func(e model.Environment) bool {
		isBehind := func(h model.HostStatus) bool { return h.Present && h.Version != "" && !h.Current }
		return slices.ContainsFunc(e.Hosts, envops.Serves) && !slices.ContainsFunc(e.Hosts, isBehind)
	})
	return err
}

// explain adds the environment, its last output and the way on to the failure of a step. Errors that have a code keep it.
func (f Fleet) explain(ctx context.Context, environment string, err error) error {
	_, isRefusal := errors.AsType[*client.Error](err)
	_, isFault := errors.AsType[*access.Fault](err)
	if err == nil || isRefusal || isFault || ctx.Err() != nil {
		return err
	}
	message, look := fmt.Sprintf("%s: %v", environment, f.ops().WithWarning(ctx, environment, err)), "status"
	if failed, ok := errors.AsType[*envops.NotLiveError](err); ok && failed.Rollout.Receipt != nil {
		for _, line := range failed.Rollout.Receipt.Log {
			message, look = message+"\n  "+line, "logs"
		}
	}
	return errStopped.Because("%s", message).Hinted("correct the cause, and repeat the command; see:\n  forgeyard env %s %s", look, environment)
}

// cause returns the message of an error without its code, for use within another.
func cause(err error) string {
	if fault, ok := errors.AsType[*access.Fault](err); ok {
		return fault.Message
	}
	return envops.Explain(err)
}

// lastBackup returns the newest snapshot of an environment, or nil.
func lastBackup(e model.Environment) *model.Snapshot {
	if e.Data == nil || e.Data.Backup == nil {
		return nil
	}
	return e.Data.Backup.Last
}

// without returns the names that the other list lacks.
func without(names, others []string) []string {
	return slices.DeleteFunc(slices.Clone(names), func(name string) bool { return slices.Contains(others, name) })
}

// lockFolder returns the Lock of an operation, which keeps a second one out of the same folder.
func lockFolder(dir string) func(context.Context) (func(), error) {
	return func(context.Context) (func(), error) {
		folder, err := os.Open(dir)
		if err != nil {
			return nil, errFiles.Because("%v; nothing was changed", err).Hinted("name the recipe's folder with --dir")
		}
		unlock := func() { _ = folder.Close() } // The error is ignored, because nothing was written.
		if errors.Is(syscall.Flock(int(folder.Fd()), syscall.LOCK_EX|syscall.LOCK_NB), syscall.EWOULDBLOCK) {
			unlock()
			return nil, errMisfit.Because("another command is working with %s; nothing was changed", dir).Hinted("wait for it to finish")
		}
		return unlock, nil
	}
}
