// This file gives PostgreSQL or Redis a new password, together with the applications that use it.

package recipe

import (
	"cmp"
	"context"
	"fmt"
	"maps"
	"net/url"
	"os"
	"path"
	"slices"
	"strings"

	"github.com/forgeyard/forgeyard/cmd/forgeyard/internal/envops"
	"github.com/forgeyard/forgeyard/cmd/forgeyard/internal/operation"
	"github.com/forgeyard/forgeyard/roles/service/model"
	"github.com/forgeyard/forgeyard/transport/shellword"
)

// PasswordChange has the arguments of `forgeyard recipe password`.
type PasswordChange struct {
	Environment string
	// Dir is the recipe's folder. If it is "", the folder is looked for in the working directory.
	Dir string
	// ReplaceURL gives the recipe's URL to an application whose present one cannot be read.
	ReplaceURL bool
	// Confirm asks the user. The text says what will happen.
	Confirm func(ctx context.Context, effect string) error
}

// serverUser is an environment that has the server under uses.
type serverUser struct {
	name, host string
	url        string // its present URL, or "" if it has none or unreadable is set
	unreadable error
}

type passwordFacts struct {
	PasswordChange
	serverFolder
	server model.Environment
	users  []serverUser
	// pending is the new password of an interrupted change, or one that the user has chosen. It may be "".
	pending string
}

// pendingFile records the new password until both sides have it, so that a repeated command finishes the same change.
func (p passwordFacts) pendingFile() string { return p.passwordFile + ".new" }

type passwordPlan struct {
	passwordFacts
	urls   map[string]string // the new URL of each environment that gets one
	others []string          // the environments that use the server without such a URL
}

// ChangePassword gives a server a new password, puts it into the URL of each environment that uses the server, and restarts them all.
func ChangePassword(ctx context.Context, f Fleet, in PasswordChange) (report Report, err error) {
	if in.Dir = cmp.Or(in.Dir, FolderOf(in.Environment)); in.Dir == "" {
		return report, errFiles.Because("no single file in or below this folder describes %s; nothing was changed", in.Environment).
			Hinted("name the recipe's folder with --dir")
	}
	fresh, _ := newPassword() // It never fails.
	err = operation.Operation[passwordFacts, passwordPlan]{
		Lock: lockFolder(in.Dir),
		Observe: func(ctx context.Context) (passwordFacts, error) {
			return f.observePassword(ctx, in, strings.TrimSpace(string(fresh)))
		},
		Plan: planPassword,
		Confirm: func(ctx context.Context, p passwordPlan) error {
			return in.Confirm(ctx, "this restarts "+strings.Join(append([]string{p.Name}, p.changed()...), " and ")+
				" with a new password; requests that need "+p.Name+" fail until all have started")
		},
		Steps: func(p passwordPlan) []operation.Step { report = p.report(); return f.passwordSteps(p) },
	}.Run(ctx)
	return report, err
}

func (f Fleet) observePassword(ctx context.Context, in PasswordChange, fresh string) (p passwordFacts, err error) {
	p.PasswordChange = in
	if p.serverFolder, err = readServerFolder(in.Dir); err != nil {
		return p, err
	} else if p.Name != in.Environment {
		return p, errFiles.Because("%s describes %s; nothing was changed", p.Path, p.Name).Hinted("name the folder of %s with --dir", in.Environment)
	}
	if p.External != nil {
		return p, refuseExternalPassword(p.Name, *p.External)
	}
	if p.pending, err = readPassword(p.pendingFile()); err != nil {
		return p, err
	} else if p.pending == "" {
		p.pending = fresh
	}
	all, err := f.ops().List(ctx)
	if err != nil {
		return p, err
	}
	concerned := []string{p.Name}
	for _, e := range all {
		if host := hostsByKind(e.Settings.Uses, map[string]serverKind{p.Name: p.kind})[p.kind]; host != "" {
			p.users, concerned = append(p.users, serverUser{name: e.Name, host: host}), append(concerned, e.Name)
		}
	}
	if err := f.settle(ctx, concerned...); err != nil {
		return p, err
	}
	for i, u := range p.users {
		stored, err := f.storedSecrets(ctx, u.name)
		if err != nil {
			return p, err
		} else if slices.Contains(stored, p.kind.variable) {
			p.users[i].url, p.users[i].unreadable = f.readSecret(ctx, u.name, p.kind.variable)
		}
	}
	p.server, err = f.ops().Read(ctx, p.Name)
	return p, err
}

func refuseExternalPassword(name string, x model.External) error {
	return errFiles.Because("%s is an external database, whose password is changed on its server", name).
		Hinted("afterwards, store the new URL for the application, and run:\n"+
			"  forgeyard secret set %s --env %s --restart", x.URLSecret, name)
}

func planPassword(facts passwordFacts) (passwordPlan, error) {
	p := passwordPlan{passwordFacts: facts, urls: map[string]string{}}
	if x := p.server.Settings.External; x != nil { // The file may be from before env replicate.
		return p, refuseExternalPassword(p.Name, *x)
	}
	if !envops.IsStarted(p.server) {
		return p, errMisfit.Because("%s does not run; nothing was changed", p.Name).Hinted("start it:\n  forgeyard env deploy %s --wait", p.Name)
	}
	for _, u := range p.users {
		switch changed, fits := p.withPassword(u); {
		case fits:
			p.urls[u.name] = changed
		case u.unreadable == nil:
			p.others = append(p.others, u.name)
		case p.ReplaceURL:
			p.urls[u.name] = p.kind.url(p.server.Settings, u.host, p.pending)
		default:
			return p, errMisfit.Because("%s of %s cannot be read, so nothing was changed: %s", p.kind.variable, u.name, cause(u.unreadable)).
				Hinted("if it is still the URL that the recipe has stored, replace all of it:\n  forgeyard recipe password %s --dir %s --replace-url",
					p.Name, shellword.Argument(p.Dir))
		}
	}
	return p, nil
}

// withPassword replaces only the password of a URL, so that its database and options stay. A URL for another role or server does not fit.
func (p passwordPlan) withPassword(u serverUser) (changed string, fits bool) {
	parsed, err := url.Parse(u.url)
	if err != nil || parsed.User == nil || parsed.Hostname() != u.host {
		return "", false
	}
	user := parsed.User.Username()
	if user != p.kind.user(p.server.Settings) && (p.kind != redisKind || user != "default") {
		return "", false
	}
	parsed.User = nil
	return strings.Replace(parsed.String(), "://", "://"+model.EscapeInURL(user)+":"+model.EscapeInURL(p.pending)+"@",
		1), true
}

func (p passwordPlan) changed() []string { return slices.Sorted(maps.Keys(p.urls)) }

func (f Fleet) passwordSteps(p passwordPlan) []operation.Step {
	var steps operation.Steps
	steps.Add("record-password", p.Name, func(context.Context) error {
		for _, file := range []File{ignoreSecrets(), {Path: path.Join(secretsDir, path.Base(p.pendingFile())), Content: []byte(p.pending + "\n")}} {
			if _, err := file.create(path.Join(p.Dir, file.Path), func(string) bool { return false }); err != nil {
				return err
			}
		}
		return nil
	})
	// Both secrets are stored before the server changes, so that a missing permission locks nobody out.
	for _, name := range p.changed() {
		steps.Add("store-url", name, func(ctx context.Context) error {
			return f.storeSecrets(ctx, name, map[string]string{p.kind.variable: p.urls[name]})
		})
	}
	steps.Add("store-password", p.Name, func(ctx context.Context) error {
		return f.storeSecrets(ctx, p.Name, map[string]string{p.kind.secret: p.pending})
	})
	if p.kind == postgresKind {
		steps.Add("set-password", p.Name, func(ctx context.Context) error {
			return f.setPostgresPassword(ctx, p.server.Settings, p.pending)
		})
	}
	// The server's restart also ends the sessions that have used the old password.
	steps.Add("restart", p.Name, func(ctx context.Context) error {
		return f.restartFor(ctx, p.Name, p.kind.secret)
	})
	for _, name := range p.changed() {
		steps.Add("restart", name, func(ctx context.Context) error {
			return f.restartFor(ctx, name, p.kind.variable)
		})
	}
	steps.Add("keep-password", p.Name, func(context.Context) error {
		return os.Rename(p.pendingFile(), p.passwordFile)
	})
	for i, step := range steps {
		steps[i].Do = func(ctx context.Context) error { return f.explain(ctx, step.Target, step.Do(ctx)) }
	}
	return steps
}

// restartFor restarts an environment if it runs with an older value of a secret.
func (f Fleet) restartFor(ctx context.Context, name, secret string) error {
	e, err := f.ops().Read(ctx, name)
	if err != nil || !envops.IsStarted(e) {
		return err
	}
	if slices.Contains(e.NewerSecrets, secret) {
		f.Progress("%s: restarting", name)
		if err := f.ops().Act(ctx, name, model.Restart, model.RolloutRequest{}); err != nil {
			return err
		}
	}
	return f.awaitServing(ctx, name)
}

func (p passwordPlan) report() Report {
	report := Report{Environment: p.Name, Next: []Step{}, Result: fmt.Sprintf("%s has a new password, which is in %s.", p.Name, p.passwordFile)}
	for _, name := range p.others {
		report.tell(fmt.Sprintf("%s uses %s, but has no %s with that password, so it was left alone", name, p.Name, p.kind.variable))
	}
	if len(p.urls) > 0 {
		report.Result += fmt.Sprintf(" %s of %s has it too.", p.kind.variable, strings.Join(p.changed(), " and "))
	}
	return report
}
