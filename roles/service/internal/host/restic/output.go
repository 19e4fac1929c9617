// Reading what restic writes. Version 0.14 exits with 1 for most failures, so only its messages tell the causes apart.

package restic

import (
	"cmp"
	"context"
	"errors"
	"fmt"
	"regexp"
	"slices"
	"strconv"
	"strings"
	"time"

	"github.com/forgeyard/forgeyard/roles/service/internal/host/process"
	"github.com/forgeyard/forgeyard/roles/service/model"
)

var errSilent = errors.New("the repository does not answer")

// messages keeps the few lines of restic's standard error that say why it has failed.
type messages struct {
	line    []byte // that has not ended yet
	fatal   string // the first line that begins with "Fatal:"
	last    string
	problem string // the first file that could not be read or written, other than one that was deleted meanwhile
	deleted int    // files that were deleted between the listing of their folder and their reading
	locked  bool
	full    bool
}

func (m *messages) Write(p []byte) (int, error) {
	const maxLine = 600
	for _, b := range p {
		if b == '\n' {
			m.flush()
		} else if len(m.line) < maxLine {
			m.line = append(m.line, b)
		}
	}
	return len(p), nil
}

func (m *messages) flush() {
	line := strings.TrimSpace(string(m.line))
	m.line = m.line[:0]
	if line == "" {
		return
	}
	m.last = line
	m.full = m.full || strings.Contains(line, "no space left on device") || strings.Contains(line, "disk quota exceeded")
	switch aboutFile := strings.HasPrefix(line, "error: ") || strings.HasPrefix(line, "ignoring error"); {
	case aboutFile && strings.HasSuffix(line, "no such file or directory"):
		m.deleted++
	case aboutFile:
		m.problem = cmp.Or(m.problem, strings.TrimPrefix(line, "error: "))
	case strings.Contains(line, "repository is already locked"):
		m.locked, m.fatal = true, strings.TrimPrefix(line, "Fatal: ")
	case strings.HasPrefix(line, "Fatal: "):
		m.fatal = cmp.Or(m.fatal, strings.TrimPrefix(line, "Fatal: "))
	case strings.HasPrefix(line, `{"message_type":"exit_error"`): // with --json, from version 0.18 on
		m.fatal = cmp.Or(m.fatal, messageOf(line))
	}
}

var jsonMessage = regexp.MustCompile(`"message":"(?:Fatal: )?((?:[^"\\]|\\[^n])*)`)

// messageOf returns the first line of a JSON message, which may have been cut off.
func messageOf(line string) string {
	if m := jsonMessage.FindStringSubmatch(line); m != nil {
		return strings.ReplaceAll(m[1], `\"`, `"`)
	}
	return line
}

// onlyVanished reports whether all files that a backup has left out had been deleted. Such a snapshot is complete.
func (m messages) onlyVanished() bool { return m.deleted > 0 && m.problem == "" && m.fatal == "" }

// failure is an error with a readable cause. It unwraps to restic's exit status.
type failure struct {
	cause string
	error
}

func (f failure) Error() string { return f.cause }
func (f failure) Unwrap() error { return f.error }

var (
	noRepository = regexp.MustCompile(`(?i)(specified (key|bucket)|repository|<config/>) does not exist|NoSuch(Key|Bucket)`)
	unreachable  = regexp.MustCompile(`(?i)connection refused|no such host|no route to host|network is unreachable|timeout|connection reset|server misbehaving`)
	refused      = regexp.MustCompile(`(?i)access denied|access key|signature|unauthorized|forbidden|\b40[13]\b`)
)

// explain returns nil if err is nil.
func (c Client) explain(ctx context.Context, m messages, err error) error {
	said := cmp.Or(m.problem, m.fatal, m.last)
	because := func(format string, args ...any) error { return failure{fmt.Sprintf(format, args...), err} }
	switch exit := (process.ExitError{}); {
	case err == nil:
		return nil
	case ctx.Err() != nil && said != "":
		return fmt.Errorf("%w; restic said: %s", context.Cause(ctx), said)
	case ctx.Err() != nil:
		return context.Cause(ctx)
	case !errors.As(err, &exit) || said == "":
		return fmt.Errorf("restic: %w", err)
	case m.full:
		return because("the host's disk is full: %s", said)
	case exit.Code == incomplete:
		return because("some files cannot be read, so the snapshot is incomplete: %s", said)
	case strings.Contains(m.fatal, "wrong password"):
		return because("RESTIC_PASSWORD does not open the repository %s: %s", c.Address, m.fatal)
	case m.locked:
		return because("another restic keeps the repository locked: %s", m.fatal)
	case unreachable.MatchString(m.fatal):
		return because("the repository %s cannot be reached: %s", c.Address, m.fatal)
	case noRepository.MatchString(m.fatal):
		return because("there is no repository at %s; correct the address, or create it with: forgeyard env backup %s --init", c.Address, c.Of)
	case refused.MatchString(m.fatal):
		return because("the repository %s refuses the credentials: %s", c.Address, m.fatal)
	}
	return because("restic: %s", said)
}

var (
	savedLine     = regexp.MustCompile(`(?m)^snapshot ([0-9a-f]{8}) saved`)
	processedLine = regexp.MustCompile(`(?m)^processed \d+ files, ([0-9.]+) ([KMGT]i)?B in`)
)

// parseBackup returns the id of the snapshot that a backup has saved, or "", and the size of its files.
func parseBackup(output string) (id string, bytes int64) {
	if m := savedLine.FindStringSubmatch(output); m != nil {
		id = m[1]
	}
	if m := processedLine.FindStringSubmatch(output); m != nil {
		n, _ := strconv.ParseFloat(m[1], 64) // the pattern admits only numbers
		bytes = int64(n * map[string]float64{"": 1, "Ki": 1 << 10, "Mi": 1 << 20, "Gi": 1 << 30, "Ti": 1 << 40}[m[2]])
	}
	return id, bytes
}

// snapshot is an entry of restic's JSON.
type snapshot struct {
	ID      string `json:"short_id"`
	Time    time.Time
	Tags    []string
	Summary struct { // from version 0.17 on
		Bytes int64 `json:"total_bytes_processed"`
	}
}

func newestFirst(listed []snapshot) (all []model.Snapshot) {
	for _, s := range listed {
		entry := model.Snapshot{ID: s.ID, Time: s.Time.UTC(), Dump: slices.Contains(s.Tags, dumpTag), Bytes: s.Summary.Bytes}
		for _, tag := range s.Tags {
			if version, found := strings.CutPrefix(tag, versionTag); found {
				entry.Version = version
			}
		}
		all = append(all, entry)
	}
	slices.SortFunc(all, func(a, b model.Snapshot) int { return b.Time.Compare(a.Time) })
	return all
}
