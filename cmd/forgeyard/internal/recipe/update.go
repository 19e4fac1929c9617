// This file brings the files of an older recipe up to date. It recognizes those that their user has not edited.

package recipe

import (
	"cmp"
	"crypto/sha256"
	_ "embed"
	"fmt"
	"os"
	"path/filepath"
	"regexp"
	"slices"
	"strings"

	"github.com/aymanbagabas/go-udiff"
)

// released has a line with the fingerprint of each file that a release has written, and that a later one has changed.
//
//go:embed released.txt
var released string

// generated matches what a release has filled into a file, apart from the names. Each of these values is either read back
// from the folder before an update, or found out by the commands that have replaced the scripts.
var generated = regexp.MustCompile(`(?m)` + strings.Join([]string{
	`^hosts: \[.*\]$`, `^listen: private:\d+$`, `^  repository: ".*"$`, `@(db|redis):\d+/`, `^application_file=(\$here/'.*')?$`,
	// These lines are in the staging scripts of 0.10.0.
	`^(shared_secrets|copies)=\([\w /.-]*\)$`, `^original_(domain|uses)='[^']*'$`, `\n\t\[[\w/.-]+\]=[\w/.-]+$`,
	`\n\tstore [\w/.-]+ (POSTGRES_PASSWORD|REDISCLI_AUTH) "\$\(password_of [\w/.-]+\)"$`,
	`\n\tstore [\w/.-]+ (DATABASE|REDIS)_URL "\w+://[\w%.-]*:\$\(password_of [\w/.-]+\)@[\w-]+:\$\{port_of\[[\w/.-]+\]\}/[\w%.-]+"$`,
	`^for copy in [\w /.-]+; do password_of`, `\nfill [\w/.-]+$`,
	`\n# The keys of its last run .*\nhas [\w/.-]+ backup \|\| quietly forgeyard env exec [\w/.-]+ -- redis-cli -e -s /data/redis.sock flushall$`,
}, "|"))

// fingerprint is the same for all files that one template has produced. names lists the names that were filled in, in a fixed order.
func fingerprint(content []byte, names []string) string {
	text := generated.ReplaceAllString(strings.ReplaceAll(string(content), "\r\n", "\n"), "")
	var pairs []string
	for _, name := range slices.SortedFunc(slices.Values(names), func(a, b string) int { return len(b) - len(a) }) {
		pairs = append(pairs, name, fmt.Sprint("\x00", slices.Index(names, name)))
	}
	return fmt.Sprintf("%.12x", sha256.Sum256([]byte(strings.NewReplacer(pairs...).Replace(text))))
}

// named is a recipe whose files contain names that its user has chosen.
type named interface{ names() []string }

func (p Postgres) names() []string { return []string{p.Environment, p.Application} }
func (r Redis) names() []string    { return []string{r.Environment, r.Application} }
func (s Staging) names() []string {
	return []string{s.Application().Name, s.Application().Original.Name}
}

// stagingLibrary is the file that both staging scripts of 0.10.0 read. It is deleted once neither needs it.
const stagingLibrary = "copies.sh"

// Update is like Write, but also replaces the files that an earlier release has written, unless they have been edited.
// The outcome of each file that it keeps has the differences.
func Update(dir string, r Recipe) ([]Outcome, error) {
	var names []string
	if n, ok := r.(named); ok {
		names = n.names()
	}
	isUnedited := func(name string) bool {
		info, err := os.Lstat(name)
		content, _ := os.ReadFile(name) // The error is ignored, because no release has written an empty file.
		return err == nil && info.Mode().IsRegular() && strings.Contains(released, fingerprint(content, names))
	}
	library := filepath.Join(dir, stagingLibrary)
	_, isStaging := r.(Staging)
	hasLibrary := isStaging && exists(library)
	outcomes, err := writeFiles(dir, r, func(name string) bool { return isUnedited(name) && (!hasLibrary || isUnedited(library)) })
	if err != nil {
		return nil, err
	}
	for i, o := range outcomes {
		if o.State == Kept {
			present, _ := os.ReadFile(o.Path) // The error is ignored, so all lines of an unreadable file count as missing.
			outcomes[i].Diff = udiff.Unified(o.Path, "the recipe", strings.ReplaceAll(string(present), "\r\n", "\n"), string(o.content))
		}
	}
	keepsScript := slices.ContainsFunc(outcomes, func(o Outcome) bool { return o.State == Kept && filepath.Ext(o.Path) == ".sh" })
	if hasLibrary && !keepsScript && isUnedited(library) {
		if err := os.Remove(library); err != nil {
			return nil, errFolder.Wrap(err, "%s cannot be deleted", library)
		}
		outcomes = append(outcomes, Outcome{Path: library, State: Removed})
	}
	return outcomes, nil
}

// AfterUpdate returns the steps that follow an update. dir is already quoted for a shell.
func AfterUpdate(dir string, r Recipe, outcomes []Outcome) []Step {
	has := func(states ...State) bool {
		return slices.ContainsFunc(outcomes, func(o Outcome) bool { return slices.Contains(states, o.State) })
	}
	var report Report
	if has(Kept) {
		report.tell("The files that were kept have your edits. Make the changes shown above that you want, or delete such a file and repeat this command")
	}
	switch r.(type) {
	case Postgres, ExternalPostgres, Redis:
		if has(Kept, Replaced, Written) {
			report.tell("Apply the files. If the server changes, it is backed up and restarted", dir+"/install.sh")
		}
	}
	return append([]Step{}, report.Next...)
}

func exists(name string) bool {
	_, err := os.Lstat(name)
	return err == nil
}

// The first alternative of each of these patterns is for today's scripts, and the second for those of 0.10.0.
var (
	applicationInScript = regexp.MustCompile(`(?:--app |(?m:^)\w+=\S+ application=)([\w/.-]+)`)
	sharedInScript      = regexp.MustCompile(`(?m)(?:^exec .*--share[ =]|^shared_secrets=\()([\w,]+(?: \w+)*)`)
)

func findIn(pattern *regexp.Regexp, files ...string) string {
	for _, name := range files {
		text, _ := os.ReadFile(name) // The error is ignored, because the caller's flags can replace the file.
		if match := pattern.FindSubmatch(text); match != nil {
			return string(match[1])
		}
	}
	return ""
}

// StoreIn returns the parameters with which a folder's files were written, so that an update needs no flags, and loses no setting without them.
func StoreIn(dir, environment string) (Store, error) {
	e, err := readEnvironment(filepath.Join(dir, settingsTemplate))
	if err != nil {
		return Store{}, fmt.Errorf("--update needs the recipe's folder; name it with --dir: %w", err)
	} else if e.Name != environment {
		return Store{}, fmt.Errorf("--dir: %s describes %s; name the folder of %s", e.Path, e.Name, environment)
	}
	s := Store{Environment: e.Name, Application: findIn(applicationInScript, filepath.Join(dir, "install.sh")), Labels: e.Hosts, Port: portOf(e.Listen)}
	if x := e.External; x != nil {
		s.External, s.Authority = true, strings.TrimSpace(x.Authority)
	}
	s.Patroni = findIn(patroniFlag, filepath.Join(dir, "install.sh")) != ""
	if e.Backup != nil {
		s.Repository, s.present = e.Backup.Repository, e.Backup.Repository
		s.presentSecrets = e.Backup.Secrets
	}
	return s, nil
}

// CompleteFrom fills in the parameters that the request lacks from an existing staging folder.
func (in StagingRequest) CompleteFrom(dir string) (StagingRequest, error) {
	e, err := readEnvironment(filepath.Join(dir, copyName(in.Environment).File()))
	if err != nil {
		return in, fmt.Errorf("--update needs the recipe's folder; name it with --dir: %w", err)
	}
	originals := FindNeighbours(".", filepath.Join(dir, "..")).named(e.CopyOf)
	if len(in.From) == 0 && len(originals) == 1 {
		in.From = []string{originals[0].Path}
	}
	if len(in.Labels) == 0 && len(originals) == 1 && !slices.Equal(originals[0].Hosts, e.Hosts) {
		in.Labels = e.Hosts
	}
	if len(in.Shared) == 0 {
		shared := findIn(sharedInScript, filepath.Join(dir, "refill.sh"), filepath.Join(dir, stagingLibrary))
		in.Shared = strings.Fields(strings.ReplaceAll(shared, ",", " "))
	}
	in.Domain = cmp.Or(in.Domain, cmp.Or(e.Domains...))
	return in, nil
}
