// This file reads the folder of a staging copy, and asks the daemon to remove the copies that it describes.

package recipe

import (
	"context"
	"errors"
	"fmt"
	"maps"
	"os"
	"path"
	"path/filepath"
	"slices"
	"strings"

	"github.com/forgeyard/forgeyard/cmd/forgeyard/internal/envops"
	"github.com/forgeyard/forgeyard/cmd/forgeyard/internal/operation"
	secrets "github.com/forgeyard/forgeyard/roles/secret/model"
	"github.com/forgeyard/forgeyard/roles/service/model"
)

// copyFiles lists the settings files of a staging folder. Each comes after those that it uses, and the application's is last.
type copyFiles []EnvironmentFile

// readCopies reads every file in dir that is named after a copy. The files of the application and of what a copy uses must be valid.
func readCopies(dir, application string) (files copyFiles, err error) {
	wanted := []string{application}
	for _, name := range yamlFiles(dir, 0) {
		if e, err := readEnvironment(name); err == nil && e.CopyOf != "" && filepath.Base(name) == copyName(e.Name).File() {
			wanted = append(wanted, e.Name)
		}
	}
	byName, unordered := map[string]EnvironmentFile{}, []model.Environment{}
	for i := 0; i < len(wanted); i++ {
		name, path := wanted[i], filepath.Join(dir, copyName(wanted[i]).File())
		if _, err := os.Lstat(path); byName[name].Name != "" || err != nil && name != application {
			continue
		}
		e, err := readEnvironment(path)
		if err != nil {
			return nil, errFiles.Because("%v", err).Hinted("nothing was changed; correct that file, or name the copy's folder with --dir")
		} else if e.Name != name || e.CopyOf == "" {
			return nil, errFiles.Because("%s needs the lines name: %s and copy_of; nothing was changed", path, name)
		}
		byName[name], wanted = e, append(wanted, slices.Sorted(maps.Values(e.Uses))...)
		unordered = append(unordered, model.Environment{Name: name, Settings: e.Settings})
	}
	for _, e := range envops.UsedFirst(unordered[1:]) {
		files = append(files, byName[e.Name])
	}
	return append(files, byName[application]), nil
}

func (c copyFiles) application() EnvironmentFile { return c[len(c)-1] }

func (c copyFiles) names() (copies, originals []string) {
	for _, file := range c {
		copies, originals = append(copies, file.Name), append(originals, file.CopyOf)
	}
	return copies, originals
}

// checkNames refuses if the name of a copy belongs to an environment of the fleet that is no such copy.
func (c copyFiles) checkNames(fleet map[string]model.Environment) error {
	for _, file := range c {
		if e, exists := fleet[file.Name]; exists && e.Settings.CopyOf != file.CopyOf {
			return errMisfit.Because("%s exists in this fleet, and is not a copy of %s; nothing was changed", file.Name, file.CopyOf).
				Hinted("give the recipe another name, or check that this is the right fleet:\n  forgeyard env list")
		}
	}
	return nil
}

// follow makes a request about a staging copy, and waits until the daemon has taken its steps.
func (f Fleet) follow(
	ctx context.Context, request func(context.Context) (model.StagingCopy, error),
) (model.StagingCopy, error) {
	asked, err := envops.Ask(ctx, request)
	if err != nil {
		return asked, err
	}
	read := func(ctx context.Context) (model.StagingCopy, error) { return f.API.StagingCopy(ctx, asked.Name) }
	status, err := envops.Await(ctx, f.Progress, read, func(c model.StagingCopy) (bool, string, error) {
		if c.Serial != asked.Serial {
			return true, "", errors.New("a later refill or removal has taken this one's place")
		}
		return c.IsAtRest(), c.Doing, nil
	})
	for _, warning := range status.Warnings {
		f.Say("warning: %s", warning)
	}
	return status, err
}

// removal is what Remove has observed, and also its plan.
type removal struct {
	files copyFiles
	fleet map[string]model.Environment
}

// findCopies returns the copies that were made for an application, by their settings in the fleet. It leaves out those
// that are named for another application, or that another environment needs.
func findCopies(all []model.Environment, application string) (files copyFiles, err error) {
	byName := map[string]model.Environment{}
	for _, e := range all {
		byName[e.Name] = e
	}
	if byName[application].Settings.CopyOf == "" {
		return nil, errMisfit.Because("the fleet has no copy named %s; nothing was changed", application).
			Hinted("see: forgeyard env list")
	}
	chosen, suffix := []model.Environment{byName[application]}, path.Base(application)
	isChosen := func(e model.Environment) bool {
		return slices.ContainsFunc(chosen, func(c model.Environment) bool { return c.Name == e.Name })
	}
	for _, e := range slices.Backward(envops.UsedFirst(all)) { // Each comes after its users.
		users := slices.DeleteFunc(slices.Clone(all), func(u model.Environment) bool { return !envops.Uses(u, e.Name) })
		isOwn := e.Settings.CopyOf != "" && strings.HasPrefix(path.Base(e.Name)+"-", suffix+"-")
		if isOwn && len(users) > 0 && !isChosen(e) && len(slices.DeleteFunc(users, isChosen)) == 0 {
			chosen = append(chosen, e)
		}
	}
	for _, e := range slices.Backward(chosen) {
		e.Settings.Name = e.Name
		files = append(files, EnvironmentFile{Settings: e.Settings})
	}
	return files, nil
}

// Remove stops and deletes the copies that a staging folder describes, with their secrets.
// If dir is "", it finds the copies in the fleet.
func Remove(ctx context.Context, f Fleet, dir, application string) (report Report, err error) {
	lock, find := lockFolder(dir), func(context.Context) (copyFiles, error) { return readCopies(dir, application) }
	if dir == "" {
		lock = nil
		find = func(ctx context.Context) (copyFiles, error) {
			all, err := f.ops().List(ctx)
			if err != nil {
				return nil, err
			}
			return findCopies(all, application)
		}
	}
	err = operation.Operation[removal, removal]{
		Lock: lock,
		Observe: func(ctx context.Context) (r removal, err error) {
			if r.files, err = find(ctx); err != nil {
				return r, err
			}
			copies, _ := r.files.names()
			r.fleet, err = f.read(ctx, copies...)
			return r, err
		},
		Plan: func(r removal) (removal, error) { return r, r.files.checkNames(r.fleet) },
		Steps: func(r removal) []operation.Step {
			report = r.report()
			return f.deleteSteps(r)
		},
	}.Run(ctx)
	return report, err
}

func (f Fleet) deleteSteps(r removal) []operation.Step {
	application := r.files.application().Name
	steps := []operation.Step{{Name: "delete", Target: application, Do: func(ctx context.Context) error {
		copies, _ := r.files.names()
		_, err := f.follow(ctx, func(ctx context.Context) (model.StagingCopy, error) {
			return f.API.DeleteCopy(ctx, application, model.CopyDeletion{Copies: copies})
		})
		return f.explain(ctx, application, err)
	}}}
	// The daemon leaves the secrets of a copy with a backup, and those that a refill stored before it failed.
	for _, file := range slices.Backward(r.files) {
		steps = append(steps, operation.Step{Name: "remove-secrets", Target: file.Name, Do: func(ctx context.Context) error {
			names, err := f.storedSecrets(ctx, file.Name)
			if err == nil && len(names) > 0 {
				_, err = envops.Ask(ctx, func(ctx context.Context) (secrets.Change, error) {
					return f.API.RemoveSecrets(ctx, secrets.RemoveRequest{Scope: secrets.Scope{Environment: file.Name}, Names: names})
				})
			}
			return err
		}})
	}
	return steps
}

func (r removal) report() Report {
	copies, _ := r.files.names()
	report := Report{Environment: r.files.application().Name, Next: []Step{}, Result: "The fleet no longer has " + strings.Join(copies, ", ") + "."}
	for _, name := range copies {
		if data := r.fleet[name].Data; data != nil && len(data.Volumes) > 0 && !r.fleet[name].Settings.IsDisposable() {
			where := "its hosts"
			if data.Home != "" {
				where = data.Home
			}
			report.tell(fmt.Sprintf("The volumes of %s stay on %s below environments/%[1]s, with the copied data", name, where))
		}
	}
	return report
}
