// This file checks that an artifact store has the files of the releases that were live at the time of
// a backup. It parses the backup's database dump, so it needs no running database.

package fleetbackup

import (
	"bufio"
	"context"
	"errors"
	"io"
	"regexp"
	"slices"
	"strings"

	"github.com/forgeyard/forgeyard/roles/artifact"
	"github.com/forgeyard/forgeyard/transport/tasks"
)

// IncompleteReleases checks the releases that were in use when the backup was taken: those live in an environment
// or current in a channel. It returns how many it checked, and the names of those with a file missing from store.
func (s Snapshot) IncompleteReleases(ctx context.Context, store artifact.Kept) (checked int, incomplete []string, err error) {
	// The dump is only read, not loaded into a server, so any sufficiently new pg_restore will do.
	tools, err := s.loader(max(s.PostgreSQL, transactionTimeouts))
	if err != nil {
		return 0, nil, err
	}
	live, err := liveReleases(func(table string, each func(dumpRow)) error {
		return tools.readTable(ctx, s.path(dumpFile), table, each)
	})
	if err != nil {
		return 0, nil, err
	}
	incomplete, err = lackingFiles(ctx, store, live)
	return len(live), incomplete, err
}

// dumpRow maps the columns of a table to their values in the text format of COPY.
type dumpRow map[string]string

func (r dumpRow) release() string { return r["project"] + "/" + r["version"] }

var fileDigest = regexp.MustCompile(`"digest": "([^"]*)"`)

func liveReleases(read func(table string, each func(dumpRow)) error) (live []release, err error) {
	rollouts, names := map[string]bool{}, map[string]bool{}
	for _, step := range []struct {
		table string
		each  func(dumpRow)
	}{
		{"environments", func(r dumpRow) { rollouts[r["live"]] = r["deleted"] == "f" }},
		{"rollouts", func(r dumpRow) { names[r.release()] = names[r.release()] || rollouts[r["id"]] }},
		{"channels", func(r dumpRow) { names[r.release()] = true }},
		{"releases", func(r dumpRow) {
			if names[r.release()] {
				found := release{Name: r.release()}
				for _, match := range fileDigest.FindAllStringSubmatch(r["files"], -1) {
					found.Digests = append(found.Digests, match[1])
				}
				live = append(live, found)
			}
		}},
	} {
		if err := read(step.table, step.each); err != nil {
			return nil, err
		}
	}
	slices.SortFunc(live, func(a, b release) int { return strings.Compare(a.Name, b.Name) })
	return live, nil
}

// readTable reads one table of the schema "forge" from a dump, and calls the callback for every row.
func (t clientTools) readTable(ctx context.Context, dump, table string, each func(dumpRow)) error {
	script, writing := io.Pipe()
	restored := tasks.Async(func() error {
		defer writing.Close()
		return t.run(ctx, "", nil, writing, "pg_restore", "--data-only", "--schema=forge", "--table="+table, "--file=-", dump)
	})
	err := readCopy(script, each)
	_ = script.Close() // Closing this pipe never fails.
	return errors.Join(err, <-restored)
}

// readCopy calls the given function for every row of the COPY statements in an SQL script.
func readCopy(script io.Reader, each func(dumpRow)) error {
	lines := bufio.NewScanner(script)
	lines.Buffer(nil, 1<<30)
	var columns []string // columns is nil outside of a COPY statement.
	for lines.Scan() {
		switch line := lines.Text(); {
		case columns == nil && strings.HasPrefix(line, "COPY "):
			_, list, _ := strings.Cut(strings.TrimSuffix(line, ") FROM stdin;"), "(")
			columns = strings.Split(strings.ReplaceAll(list, `"`, ""), ", ")
		case line == `\.`:
			columns = nil
		case columns != nil:
			row := dumpRow{}
			for i, value := range strings.SplitN(line, "\t", len(columns)) {
				row[columns[i]] = value
			}
			each(row)
		}
	}
	return lines.Err()
}
