// This file observes a staging folder and the fleet, and decides whether and how the copies are refilled.

package recipe

import (
	"cmp"
	"context"
	"fmt"
	"maps"
	"os"
	"path/filepath"
	"regexp"
	"slices"
	"strings"

	"github.com/forgeyard/forgeyard/cmd/forgeyard/internal/envops"
	"github.com/forgeyard/forgeyard/roles/service/model"
	"github.com/forgeyard/forgeyard/transport/shellword"
	"github.com/forgeyard/forgeyard/transport/textfile"
)

// Refilling has the arguments of `forgeyard recipe refill`.
type Refilling struct {
	Dir string
	// Environment is the copy of the application.
	Environment string
	// Shared names the secrets for which it gets its original's values.
	Shared []string
	// OriginalDomain, unless it is "", is a domain that the original must have. It tells the right fleet from another.
	OriginalDomain string
	// WithRedis fills a copy of Redis from its original's backup, instead of emptying it.
	WithRedis bool
}

// sitePassword is the secret that the recipe's access rule names.
const sitePassword = model.SitePassword

type refillFacts struct {
	Refilling
	files copyFiles
	// fleet holds the copies, their originals, and whatever either uses, as far as they exist.
	fleet     map[string]model.Environment
	passwords map[string]string            // from the folder, by copy
	given     map[string]map[string]string // the secrets from the folder, by copy
	stored    map[string][]string          // the names of the stored secrets, by copy
	moved     map[string]string            // the new listen address of each copy whose port is taken
	// pointedAt is the one host to which the copy's domain leads, or "".
	pointedAt string
}

var assignsVariable = regexp.MustCompile(`(?m)^[^#\n]*=`)

func (f Fleet) observeRefill(ctx context.Context, in Refilling) (facts refillFacts, err error) {
	facts = refillFacts{Refilling: in, passwords: map[string]string{}, given: map[string]map[string]string{}, stored: map[string][]string{}}
	if facts.files, err = readCopies(in.Dir, in.Environment); err != nil {
		return facts, err
	}
	copies, originals := facts.files.names()
	if facts.fleet, err = f.read(ctx, slices.Concat(copies, originals)...); err != nil {
		return facts, err
	}
	all, err := f.ops().List(ctx)
	if err != nil {
		return facts, err
	}
	facts.moved = facts.files.freePorts(all)
	application := facts.files.application()
	facts.pointedAt = hostOfDomain(application.Domains, facts.fleet[application.CopyOf].Hosts, lookUp(ctx))
	for _, file := range facts.files {
		used, err := f.read(ctx, without(slices.Collect(maps.Values(facts.fleet[file.CopyOf].Settings.Uses)), originals)...)
		if err != nil {
			return facts, err
		}
		maps.Copy(facts.fleet, used)
		if facts.passwords[file.Name], err = readPassword(in.path(copyName(file.Name).PasswordFile())); err != nil {
			return facts, err
		}
		if facts.stored[file.Name], err = f.storedSecrets(ctx, file.Name); err != nil {
			return facts, err
		}
		// The recipe writes this file with nothing but comments.
		name := in.path(copyName(file.Name).secretsFile())
		if text, err := textfile.Read(name); assignsVariable.Match(text) || err != nil && !os.IsNotExist(err) {
			if facts.given[file.Name], err = f.CLI.ReadVariables(ctx, name); err != nil {
				return facts, err
			}
		}
	}
	return facts, nil
}

func (r Refilling) path(name string) string { return filepath.Join(r.Dir, name) }

// copyPlan says how one copy is refilled.
type copyPlan struct {
	EnvironmentFile
	original model.Environment
	kind     serverKind
	password string
	// snapshot is the original's newest, or nil if the copy gets none.
	snapshot *model.Snapshot
	// secrets holds the values to store, and passed names the secrets that the copy's processes get.
	secrets map[string]string
	passed  []string
}

func (c copyPlan) version() string { return c.original.Live.Version }

type refillPlan struct {
	refillFacts
	copies []copyPlan
}

func planRefill(facts refillFacts) (refillPlan, error) {
	plan := refillPlan{refillFacts: facts}
	for _, check := range []func() error{facts.checkFiles, func() error { return facts.files.checkNames(facts.fleet) }, facts.checkOriginals} {
		if err := check(); err != nil {
			return plan, err
		}
	}
	for _, file := range facts.files {
		c, err := plan.planCopy(file)
		if err != nil {
			return plan, err
		}
		plan.copies = append(plan.copies, c)
	}
	return plan, nil
}

func hasVolumes(e model.Environment) bool { return e.Data != nil && len(e.Data.Volumes) > 0 }

// hasData reports whether an environment has data that a copy must not share.
func hasData(e model.Environment) bool { return hasVolumes(e) || e.Settings.External != nil }

// checkFiles refuses a public copy, and one that is connected to production's data.
func (f refillFacts) checkFiles() error {
	if application := f.files.application(); application.Access == nil {
		return errFiles.Because("%s needs an access rule, because the copy has production's data; nothing was changed", application.Path)
	}
	if err := checkShared(f.Shared); err != nil {
		return errFiles.Because("%v; nothing was changed", err)
	}
	copies, originals := f.files.names()
	for _, file := range f.files {
		named := append(slices.Sorted(maps.Values(file.Uses)), file.Name)
		for _, b := range file.Rollout.Backups() {
			named = append(named, b.Environment)
		}
		for _, name := range named {
			if slices.Contains(originals, name) || !slices.Contains(copies, name) && hasData(f.fleet[name]) {
				return errFiles.Because("%s names %s, which a copy must not use; nothing was changed", file.Path, name)
			}
		}
	}
	return nil
}

func (f refillFacts) updateCommand() string {
	return fmt.Sprintf("forgeyard recipe staging %s --dir %s --update", f.Environment, shellword.Argument(f.Dir))
}

func (f refillFacts) checkOriginals() error {
	_, originals := f.files.names()
	for _, name := range originals {
		e, exists := f.fleet[name]
		switch {
		case !exists:
			return errMisfit.Because("this fleet has no %s; nothing was changed", name).Hinted("check that it is the right fleet:\n  forgeyard env list")
		case !envops.IsStarted(e):
			return errMisfit.Because("%s runs no version that could be copied; nothing was changed", name).Hinted("see:\n  forgeyard env status %s", name)
		}
		for _, used := range without(slices.Sorted(maps.Values(e.Settings.Uses)), originals) {
			if hasData(f.fleet[used]) {
				return errMisfit.Because("%s uses %s, of which %s has no copy; nothing was changed", name, used, f.Dir).
					Hinted("bring the file of %s up to date. Then write the missing files, and add the entry under uses that this command shows:\n  %s",
						name, f.updateCommand())
			}
		}
	}
	production := f.fleet[f.files.application().CopyOf]
	if f.OriginalDomain != "" && !slices.Contains(production.Settings.Domains, f.OriginalDomain) {
		return errMisfit.Because("%s of this fleet does not serve %s; nothing was changed", production.Name, f.OriginalDomain).
			Hinted("if this is the right fleet, correct --original-domain in %s", f.path("refill.sh"))
	}
	return nil
}

// planCopy plans a copy after those that it uses.
func (p refillPlan) planCopy(file EnvironmentFile) (copyPlan, error) {
	c := copyPlan{EnvironmentFile: file, original: p.fleet[file.CopyOf], password: p.passwords[file.Name], secrets: map[string]string{}}
	c.Listen = cmp.Or(p.moved[c.Name], c.Listen)
	c.passed = slices.Clone(c.original.Secrets)
	if x := c.original.Settings.External; x != nil {
		c.passed = append(without(c.passed, []string{x.URLSecret}), postgresKind.secret)
	}
	// The generated secrets are set last, so that no file can give the copy the address of production's database.
	maps.Copy(c.secrets, p.given[c.Name])
	var shared []string
	own := sitePassword
	if c.Name == p.Environment {
		shared, c.passed = p.Shared, append(c.passed, p.Shared...)
	} else {
		c.kind = kindOf(c.passed)
		own = c.kind.secret
	}
	if c.kind.secret != "" || own == sitePassword && c.Access.PasswordSecret == own {
		if c.secrets[own] = c.password; c.password == "" {
			return c, errFiles.Because("%s is missing; nothing was changed", p.path(copyName(c.Name).PasswordFile())).
				Hinted("write new passwords:\n  %s", p.updateCommand())
		}
	}
	kinds := map[string]serverKind{}
	for _, earlier := range p.copies {
		kinds[earlier.Name] = earlier.kind
	}
	for kind, host := range hostsByKind(c.Uses, kinds) {
		server := p.copies[slices.IndexFunc(p.copies, func(earlier copyPlan) bool { return earlier.Name == c.Uses[host] })]
		c.secrets[kind.variable], c.passed = kind.url(server.Settings, host, server.password), append(c.passed, kind.variable)
	}
	c.passed = slices.Compact(slices.Sorted(slices.Values(c.passed)))
	if missing := without(c.passed, slices.Concat(p.stored[c.Name], shared, slices.Collect(maps.Keys(c.secrets)))); len(missing) > 0 {
		hint := "write a value for each into " + p.path(copyName(c.Name).secretsFile()) + ", as NAME=value, and repeat the command. " +
			"Use test keys for mail and payments"
		if c.Name == p.Environment {
			hint += ". If a key must decrypt the copied data, add --share with its name to " + p.path("refill.sh") + " instead"
		}
		return c, errFiles.Because("nothing was changed, because %s gets secrets that %s lacks: %s", c.CopyOf, c.Name, strings.Join(missing, " ")).
			Hinted("%s", hint)
	}
	// The daemon refuses these too, but only after the settings and the secrets have been stored.
	if c.original.Settings.Backup != nil && (c.kind != redisKind || p.WithRedis) {
		if c.snapshot = lastBackup(c.original); c.snapshot == nil {
			return c, errMisfit.Because("this fleet has not backed up %s yet; nothing was changed", c.CopyOf).
				Hinted("take a backup:\n  forgeyard env backup %s", c.CopyOf)
		}
	} else if c.kind == redisKind && p.WithRedis {
		return c, errMisfit.Because("%s has no backup that --with-redis could copy; nothing was changed", c.CopyOf).
			Hinted("leave the flag out")
	}
	return c, nil
}

// show says what each copy gets, and what it loses.
func (p refillPlan) show(say envops.Note) {
	for _, c := range p.copies {
		switch replaces := hasVolumes(p.fleet[c.Name]); {
		case c.snapshot != nil && replaces:
			say("%s: replacing its data by the snapshot %s of %s", c.Name, c.snapshot.Summary(), c.CopyOf)
		case c.snapshot != nil:
			say("%s: filling it from the snapshot %s of %s", c.Name, c.snapshot.Summary(), c.CopyOf)
		case c.kind == redisKind:
			say("%s: emptying it, so that no waiting job of %s can run there", c.Name, c.CopyOf)
		case hasVolumes(c.original):
			say("%s: keeping its own files, because %s has no backup", c.Name, c.CopyOf)
		}
	}
}
