// This file stores what the folder of a staging copy describes, and asks the daemon to refill the copy.

package recipe

import (
	"context"
	"errors"
	"fmt"
	"maps"
	"slices"
	"strings"

	"github.com/forgeyard/forgeyard/cluster/access"
	"github.com/forgeyard/forgeyard/cmd/forgeyard/internal/envops"
	"github.com/forgeyard/forgeyard/cmd/forgeyard/internal/operation"
	secrets "github.com/forgeyard/forgeyard/roles/secret/model"
	"github.com/forgeyard/forgeyard/roles/service/model"
	"github.com/forgeyard/forgeyard/transport/shellword"
)

// Refill gives each copy the version that its original runs now, and the original's newest backup. It changes only environments that have copy_of.
// The daemon finishes an interrupted refill. A repeated one begins again, because its user wants the newest data.
func Refill(ctx context.Context, f Fleet, in Refilling) (Report, error) {
	r := refiller{Fleet: f}
	err := operation.Operation[refillFacts, refillPlan]{
		Lock:    lockFolder(in.Dir),
		Observe: func(ctx context.Context) (refillFacts, error) { return f.observeRefill(ctx, in) },
		Plan:    planRefill,
		Show:    func(plan refillPlan) error { plan.show(f.Say); return nil },
		Steps:   func(plan refillPlan) []operation.Step { r.refillPlan = plan; return r.steps() },
		Note:    func(format string, args ...any) { f.Say("warning: "+format, args...) },
	}.Run(ctx)
	return r.report, err
}

// refiller runs the steps of a refill.
type refiller struct {
	Fleet
	refillPlan
	lacking []string // the variables of the application that its copy lacks
	// inherited holds the harmless variables of env var that the application's copy gets from its original.
	inherited map[string]string
	report    Report
}

// step returns a step that acts on one copy.
func (r *refiller) step(name operation.Name, c copyPlan, do func(context.Context, copyPlan) error) operation.Step {
	return operation.Step{Name: name, Target: c.Name, Do: func(ctx context.Context) error {
		return r.explain(ctx, c.Name, do(ctx, c))
	}}
}

func (r *refiller) steps() (steps []operation.Step) {
	for _, c := range r.copies {
		if r.moved[c.Name] != "" {
			steps = append(steps, r.step("change-port", c, r.changePort))
		}
	}
	for _, c := range r.copies {
		steps = append(steps, r.step("store-secrets", c, r.storeCopySecrets), r.step("store-settings", c, func(ctx context.Context, c copyPlan) error {
			return r.CLI.Run(ctx, "env", "set", "--", c.Path)
		}))
	}
	application := r.copies[len(r.copies)-1]
	return append(steps, r.step("compare-variables", application, r.compareVariables),
		r.step("refill", application, r.refill), r.step("report", application, r.conclude))
}

// readSecret returns the value that an environment's live revision has for a secret. The image needs sh.
func (f Fleet) readSecret(ctx context.Context, environment, name string) (string, error) {
	value, err := f.CLI.Exec(ctx, environment, "", "sh", "-c", fmt.Sprintf(`printf %%s "${%s:?}"`, name))
	return secrets.Entered(value), err
}

func (r *refiller) storeCopySecrets(ctx context.Context, c copyPlan) error {
	values := map[string]string{}
	for _, name := range r.Shared {
		if c.Name != r.Environment {
			break
		}
		value, err := r.readSecret(ctx, c.CopyOf, name)
		if ctx.Err() != nil {
			return ctx.Err()
		} else if err != nil {
			return errStopped.Because("%s was not copied from %s: %s", name, c.CopyOf, cause(err)).
				Hinted("remove it from --share in %s, and write its value into %s", r.path("refill.sh"), r.path(copyName(c.Name).secretsFile()))
		}
		values[name] = value
	}
	all := maps.Clone(c.secrets)
	maps.Copy(all, values)
	return r.storeSecrets(ctx, c.Name, all)
}

func (r *refiller) changePort(_ context.Context, c copyPlan) error {
	file := r.files[slices.IndexFunc(r.files, func(f EnvironmentFile) bool { return f.Name == c.Name })]
	if !file.setListen(c.Listen) {
		return errFiles.Because("another environment has the port of %s; nothing was changed", c.Name).
			Hinted("write listen: %s in %s", c.Listen, c.Path)
	}
	r.Say("%s: another environment has the port %d, so %s now has %d",
		c.Name, portOf(file.Listen), c.Path, portOf(c.Listen))
	return nil
}

// compareVariables names the missing variables before anything starts, because an application that fails without one may not name it.
func (r *refiller) compareVariables(ctx context.Context, c copyPlan) error {
	wanted, err := envops.Ask(ctx, func(ctx context.Context) (model.VariableList, error) {
		return r.API.Variables(ctx, c.CopyOf)
	})
	if err != nil {
		return err
	}
	present, err := r.variables(ctx, c.Name)
	if err != nil {
		return err
	}
	fromUses := slices.Collect(maps.Keys(model.Revision{Addresses: c.Uses}.UsedVariables()))
	present, r.inherited = slices.Concat(present, fromUses, c.passed), map[string]string{}
	for _, v := range wanted.Variables {
		switch {
		case v.Removed || slices.Contains(present, v.Name):
		case v.Source == model.FromCommand && !v.Secret && model.IsHarmlessVariable(v.Name, v.Value):
			r.inherited[v.Name] = v.Value
		default:
			r.lacking = append(r.lacking, v.Name)
		}
	}
	if len(r.inherited) > 0 {
		r.Say("%s gets these variables of %s: %s",
			c.Name, c.CopyOf, strings.Join(slices.Sorted(maps.Keys(r.inherited)), " "))
	}
	if len(r.lacking) > 0 {
		r.Say("warning: %s lacks these variables of %s: %s", c.Name, c.CopyOf, strings.Join(r.lacking, " "))
	}
	return nil
}

func (r *refiller) refill(ctx context.Context, application copyPlan) error {
	in := model.RefillRequest{WithRedis: r.WithRedis, Host: r.pointedAt}
	for _, c := range r.copies {
		in.Copies = append(in.Copies, model.RefilledCopy{Name: c.Name, StoredSecrets: c.passed})
	}
	in.Copies[len(in.Copies)-1].Set = r.inherited
	status, err := r.follow(ctx, func(ctx context.Context) (model.StagingCopy, error) {
		return r.API.Refill(ctx, application.Name, in)
	})
	if err != nil || status.Failure == "" {
		return err
	}
	if status.Rollout == "" {
		return errors.New(strings.TrimPrefix(status.Failure, application.Name+": "))
	}
	rollout, err := r.ops().AwaitRollout(ctx, status.Rollout)
	if err != nil {
		return err
	}
	err = r.explain(ctx, rollout.Environment, &envops.NotLiveError{Rollout: rollout})
	if fault, ok := errors.AsType[*access.Fault](err); ok && rollout.Environment == application.Name &&
		len(r.lacking) > 0 {
		return fault.Hinted("%s\nIf the copy needs a variable that it lacks, give it a value of its own:\n"+
			"  forgeyard env var set %s %s=VALUE", fault.Hint, application.Name, strings.Join(r.lacking, "=VALUE "))
	}
	return err
}

func (r *refiller) conclude(ctx context.Context, c copyPlan) error {
	if err := r.awaitServing(ctx, c.Name); err != nil {
		return err
	}
	copies, _ := r.files.names()
	fleet, err := r.read(ctx, copies...)
	if err != nil {
		return err
	}
	r.report = Report{Environment: c.Name, Version: c.version(), Next: []Step{}}
	aside := map[string][]string{}
	for _, name := range copies {
		if warning, blocked := envops.BlockedUse(fleet[name]); blocked {
			r.Say("warning: %s: %s", name, warning)
		}
		if data := fleet[name].Data; data != nil {
			for _, folder := range data.SetAside {
				aside[folder.Host] = append(aside[folder.Host], shellword.Argument(folder.Path))
			}
		}
	}
	for _, host := range slices.Sorted(maps.Keys(aside)) {
		r.report.tell("The copies' earlier data is set aside. To delete it, run on "+host, "sudo rm -r "+strings.Join(aside[host], " "))
	}
	if home := homeOf(fleet[c.Name]); home != "" && home != r.pointedAt && len(c.original.Hosts) > 1 {
		r.report.tell(c.Name + " runs only on " + home + ", beside its database. " +
			"Hosts in the same private network pass its visitors there")
	}
	r.report.Result = r.result(fleet[c.Name].Settings)
	return nil
}

func (r *refiller) result(s model.Settings) string {
	address := fmt.Sprintf("http://127.0.0.1:%d", portOf(s.Listen))
	if len(s.Domains) > 0 && s.TLS == model.TLSNone {
		address = "http://" + s.Domains[0]
	} else if len(s.Domains) > 0 {
		address = "https://" + s.Domains[0]
	}
	result := fmt.Sprintf("%s runs version %s at %s", s.Name, r.report.Version, address)
	if !s.RunsBackground() {
		result += ", without workers and scheduled tasks"
	}
	if s.Access != nil && s.Access.PasswordSecret == sitePassword {
		return result + ". Sign in with any name, and the password in " + r.path(copyName(s.Name).PasswordFile())
	}
	return result + "."
}
