// This file evaluates the disks of hosts. For a disk that is low on space, it says what uses the space and how to free it.

package judge

import (
	"cmp"
	"fmt"
	"path"
	"regexp"
	"slices"
	"strings"

	"github.com/forgeyard/forgeyard/roles/service/internal/daemon/record"
	"github.com/forgeyard/forgeyard/roles/service/model"
	"github.com/forgeyard/forgeyard/transport/units"
)

const (
	// mostContents and mostSteps limit how many uses of disk space and how many cleanup steps are listed, so that the text fits into a chat message.
	mostContents = 5
	mostSteps    = 2
	// notableShare is the minimum fraction of a disk that a group of files must occupy to be listed, or to be suggested for deletion.
	notableShare = 0.01
	// When a disk is full, the operator is advised to shrink the systemd journal to journalSize. That advice is omitted for a
	// journal smaller than minJournalSize. It would free little space, because systemd never deletes the journal files in use.
	journalSize    = "100M"
	minJournalSize = 256 << 20
)

// Disk is the health of one file system of a host.
type Disk struct {
	model.Disk
	Host     string
	Users    []string  // the live environments that depend on the disk
	Problems []Problem // at most one
}

// Disks assesses the disks of the hosts that are present. A disk is assessed once, even if several environments use it.
func Disks(s record.Snapshot) (all []Disk) {
	for _, h := range s.Hosts {
		for _, d := range h.Disks {
			judged := Disk{Disk: d, Host: h.Name}
			for _, e := range s.Environments {
				if (Place{e, s}).live() && e.Member(h) && d.Concerns(e.Name) {
					judged.Users = append(judged.Users, e.Name)
				}
			}
			if p, found := diskProblem(h.Name, d); found {
				p.Detail, p.Fix = p.Detail+describeContents(d), judged.advice(s)
				judged.Problems = []Problem{p}
			}
			all = append(all, judged)
		}
	}
	return all
}

func diskProblem(host string, d model.Disk) (_ Problem, found bool) {
	p := Problem{Code: CodeDiskLow, About: host, Topic: TopicDisks, Detail: host + ": " + d.String()}
	if d.Full() {
		p.Code = CodeDiskFull
	}
	return p, d.Full() || d.Low()
}

// judgeDisks adds a problem to j for each of the environment's disks that is low on space. The
// messages do not list the disk's contents, which could reveal other environments to the caller.
func (p Place) judgeDisks(j *Judgement) {
	for _, h := range p.members() {
		for _, d := range h.DisksOf(p.Name) {
			if problem, found := diskProblem(h.Name, d); found {
				problem.Fix = "see what uses the disk: forgeyard cluster doctor"
				j.add(problem)
			}
		}
	}
}

var contentNames = map[model.ContentKind]string{
	model.ContentVolumes:   "volumes",
	model.ContentSetAside:  "set-aside volumes",
	model.ContentLogs:      "logs",
	model.ContentRevisions: "revisions and caches",
	model.ContentImages:    "images and containers",
	model.ContentStore:     "the artifact store",
	model.ContentPostgres:  "PostgreSQL",
	model.ContentDaemon:    "the daemon",
	model.ContentAgent:     "the agent",
	model.ContentJournal:   "the system's journal",
	model.ContentPackages:  "apt's cache",
	model.ContentOther:     "files outside Forgeyard's folders",
}

// notable returns the disk's contents that are large enough to mention, the largest first.
func notable(d model.Disk) []model.DiskContent {
	return slices.DeleteFunc(slices.Clone(d.Contents), func(c model.DiskContent) bool { return d.Share(c) < notableShare })
}

// describeContents returns a phrase that lists what takes the most space on d. The list always includes
// the space that other programs use. It returns "" if the host has not measured the disk's contents.
func describeContents(d model.Disk) string {
	var list []string
	for i, c := range notable(d) {
		if i >= mostContents && c.Kind != model.ContentOther {
			continue
		}
		name, amount := cmp.Or(contentNames[c.Kind], string(c.Kind)), units.Bytes(c.Bytes)
		if c.Environment != "" {
			name += " of " + c.Environment
		}
		if d.LacksOnlyInodes() {
			amount = fmt.Sprint(c.Files, " inodes")
		}
		if c.Partial && c.Kind == model.ContentOther {
			name = "other or unmeasured files"
		} else if c.Partial {
			amount = "at least " + amount
		}
		list = append(list, name+" "+amount)
	}
	if list == nil {
		return ""
	}
	return "; used by: " + strings.Join(list, ", ")
}

// advice names the steps that free space on the disk. It proposes to delete data only when no cache or system log is left to delete.
func (d Disk) advice(s record.Snapshot) string {
	var harmless, steps []string
	for _, c := range notable(d.Disk) {
		switch {
		case c.Kind == model.ContentPackages:
			harmless = append(harmless, "empty apt's cache: sudo apt-get clean")
		case c.Kind == model.ContentJournal && c.Bytes >= minJournalSize:
			harmless = append(harmless, "shorten the system's journal: sudo journalctl --rotate --vacuum-size="+journalSize)
		default:
			if step := d.stepFor(c, s); step != "" {
				steps = append(steps, step)
			}
		}
	}
	switch {
	case harmless != nil:
		return fmt.Sprintf("on %s, %s; if that is not enough, see what is left: forgeyard cluster doctor", d.Host, strings.Join(harmless, "; and "))
	case steps == nil:
		steps = []string{d.search()}
	}
	return fmt.Sprintf("enlarge the disk; or, on %s, %s", d.Host, strings.Join(steps[:min(len(steps), mostSteps)], "; or "))
}

// plainPath matches an absolute path that needs no quotes in a shell. The paths come from a host's report.
var plainPath = regexp.MustCompile(`^(/[\w.@+-]+)+$`)

// stepFor returns how an operator can free the space that c uses, or "" if the fleet limits that space by itself.
func (d Disk) stepFor(c model.DiskContent, s record.Snapshot) string {
	if c.Kind == model.ContentVolumes && strings.HasPrefix(d.Path, c.Path+"/") { // The volume is mounted as a separate file system.
		c.Path = d.Path
	}
	switch {
	case c.Kind == model.ContentOther:
		return d.search()
	case c.Kind == model.ContentStore:
		return "list the releases that could be deleted; garbage collection then frees their files: forgeyard release prune PROJECT --keep 3 --dry-run"
	case !plainPath.MatchString(c.Path) || path.Clean(c.Path) != c.Path:
		return ""
	case c.Kind == model.ContentSetAside && strings.HasSuffix(path.Dir(c.Path), "/environments/"+c.Environment+"/set-aside") && !isRestoring(s, c.Environment):
		return "delete the data that a restore has replaced, if you no longer need it: sudo rm -r " + c.Path
	case c.Kind == model.ContentVolumes && !slices.Contains(d.Users, c.Environment):
		return fmt.Sprintf("look at the data of %s, which does not run there: %s", c.Environment, d.du(c.Path))
	case c.Kind == model.ContentVolumes, c.Kind == model.ContentImages, c.Kind == model.ContentAgent, c.Kind == model.ContentPostgres:
		return "see what has grown: " + d.du(c.Path)
	}
	return ""
}

// isRestoring reports whether the environment may have a restore that can still be undone. Undoing it
// needs the old volumes, which the restore has moved aside.
func isRestoring(s record.Snapshot, environment string) bool {
	return s.Unreadable[environment] != nil || slices.ContainsFunc(s.Environments, func(e *record.Environment) bool {
		unconfirmed := e.Newest != nil && e.Newest.Restore != nil && e.Newest.State == model.Failed
		return e.Name == environment && (unconfirmed || slices.ContainsFunc(e.Open(), func(r record.Rollout) bool { return r.Restore != nil }))
	})
}

// search returns a hint on how to find the largest folders on the disk with du.
func (d Disk) search() string {
	root := d.Path // A host lists the contents only while the disk is low.
	if i := slices.IndexFunc(d.Contents, func(c model.DiskContent) bool { return c.Kind == model.ContentOther }); i >= 0 {
		root = d.Contents[i].Path
	}
	if root != "/" && !plainPath.MatchString(root) {
		return "look for large files with du"
	}
	return "find the large folders: " + d.du(root)
}

// du returns a command that lists the folders below dir which take a notable share of the disk.
func (d Disk) du(dir string) string {
	if d.LacksOnlyInodes() {
		return fmt.Sprintf("sudo du -xH -d 3 --inodes -t %d %s", max(1, int64(float64(d.Inodes)*notableShare)), dir)
	}
	return fmt.Sprintf("sudo du -xhH -d 3 -t %dM %s", max(1, int64(float64(d.Size)*notableShare)>>20), dir)
}
