// This file contains the command lines of restic.

package restic

import (
	"context"
	"encoding/json"
	"errors"
	"fmt"
	"io"
	"slices"
	"strings"
	"sync"
	"time"

	"github.com/forgeyard/forgeyard/roles/internal/restorepoint"
	"github.com/forgeyard/forgeyard/transport/tasks"
)

const (
	// openPatience is the timeout of a command that only opens the repository. Without it, restic 0.17 and later would retry for 15 minutes.
	openPatience = time.Minute
	// listPatience is the timeout for listing restic snapshots. It is long enough to list years of
	// snapshots without a cache. After an error, failingListPatience applies instead.
	listPatience, failingListPatience = time.Hour, 5 * time.Minute
	// stallPatience is how long an urgent backup may make no progress.
	stallPatience = time.Minute
	// incomplete is restic's exit status for a backup that has left files out.
	incomplete = 3
	// idsPerCall is the maximum number of snapshot ids per restic command. The whole command line is
	// passed to a helper process as a single argument, so it must fit the size limit of one argument.
	idsPerCall = 1000
)

var errStalled = errors.New("restic's backup has made no progress for a minute")

// Access holds what is needed to open a backup repository, and names whose snapshots to work on.
type Access struct {
	Address     string
	Secrets     map[string]string   // restic's variables, such as RESTIC_PASSWORD
	Of          string              // Of names what is backed up, such as an environment.
	Origin      restorepoint.Origin // Origin is recorded in new snapshots.
	InitCommand string              // the command with which an operator creates the repository
	Log         io.Writer           // gets restic's output; it must be safe for concurrent use
	Observer    Observer
}

// Observer is told about restic's work. Each function may be nil, and must be safe for concurrent use.
type Observer struct {
	// Spent receives the processor time of each run of restic, if Client.Run measures it.
	Spent func(time.Duration)
	// Progressed is called at least every few seconds while a backup or a check advances, and not while it waits.
	Progressed func()
}

// Client implements Repository.
type Client struct {
	Access
	Version Version
	Dir     string // an existing folder for the client's own records
	// Run starts restic and waits for its end. If restic fails, the error has the method ExitCode, as exec.ExitError does.
	Run func(context.Context, Call) error
	// Hostname is the host name that restic writes into its locks. It must be "" if another client could use the same name.
	Hostname string
	// LockPatience is how long a command waits while another restic process has locked the repository. The
	// default is long enough for a stale lock to expire.
	LockPatience time.Duration
}

// Init implements Repository.
func (c Client) Init(ctx context.Context) error {
	c.InitCommand = "" // A failure must not advise the command that has just failed.
	opening, cancel := context.WithTimeoutCause(ctx, openPatience, errSilent)
	defer cancel()
	said, err := c.run(opening, Call{Args: []string{"init"}})
	if err != nil && strings.Contains(said.fatal, "already") {
		_, _ = io.WriteString(c.Log, "the repository exists, so it is only opened\n")
		_, err = c.List(ctx)
	}
	return err
}

// Backup implements Repository.
func (c Client) Backup(ctx context.Context, contents Contents) (Snapshot, error) {
	args := []string{"backup", "--host", c.Of, "--tag", contents.tags(c.Origin)}
	if contents.Reread {
		args = append(args, "--force")
	} else if contents.Parent != "" {
		args = append(args, "--parent", contents.Parent)
	}
	for _, pattern := range contents.Exclude {
		args = append(args, "--exclude", pattern)
	}
	ctx, cancel := context.WithCancelCause(ctx)
	defer cancel(nil)
	output := &backupOutput{log: c.Log, progressed: func() {}}
	call, run := Call{Args: append(args, contents.Paths...), Read: contents.Paths, Output: &lineWriter{each: output.add}}, c.run
	call.Copies, call.SidecarNames = contents.Copies, contents.SidecarNames
	call.Root = contents.Root
	if contents.Input != nil { // A second run would lack what the first has read.
		call.Args = append(args, "--stdin", "--stdin-filename", contents.Paths[0])
		call.Input, run = contents.Input, c.once
	}
	if contents.Urgent {
		stall := time.AfterFunc(stallPatience, func() { cancel(errStalled) })
		defer stall.Stop()
		output.progressed = func() { stall.Reset(stallPatience) }
		call.Env, run = showProgress(), c.once
	}
	if observed := c.Observer.Progressed; observed != nil && !contents.Urgent {
		call.Env, output.progressed = showProgress(), observed
	}
	began := time.Now()
	said, err := run(ctx, call)
	if err == nil && said.problem != "" {
		err = fmt.Errorf("restic has left a file out of the backup: %s", said.problem)
	}
	switch leftOut := output.id != "" && (exitCode(err) == incomplete || said.problem != ""); {
	case leftOut && (contents.Partial || said.onlyVanished()):
	case leftOut:
		// Retag the incomplete snapshot even if ctx is cancelled. An urgent backup may instead just record its
		// id, and leave the retagging to the next backup.
		if !contents.Urgent {
			ctx = context.WithoutCancel(ctx)
		}
		return Snapshot{}, errors.Join(err, c.markIncomplete(ctx, output.id))
	case err != nil:
		return Snapshot{}, err
	case output.id == "":
		return Snapshot{}, errors.New("restic has succeeded, but reported no snapshot id")
	}
	return Snapshot{
		ID: output.id, Time: began.UTC(), Origin: c.Origin, Version: contents.Version, Dump: contents.Dump, Extra: contents.Extra, Bytes: output.bytes,
		DiscardedBy: contents.DiscardedBy, Base: contents.Base, Interim: contents.Interim, Database: contents.Database,
		Began: contents.Began,
	}, nil
}

// List implements Repository.
func (c Client) List(ctx context.Context) (Listing, error) {
	l, err := c.listByTags(ctx)
	// Retry once. Listing does not lock the restic repository, so a snapshot may seem unreadable only because it was deleted concurrently.
	if err == nil && l.Unreadable != "" {
		l, err = c.listByTags(ctx)
	}
	if err != nil {
		return l, err
	}
	ids, err := c.incompleteIDs()
	isIncomplete := func(s Snapshot) bool { return slices.ContainsFunc(ids, s.Is) }
	l.Complete, l.Interim = slices.DeleteFunc(l.Complete, isIncomplete), slices.DeleteFunc(l.Interim, isIncomplete)
	return l, err
}

// listByTags lists the backups, and classifies them by their tags alone. A backup that is tagged as
// complete is listed as complete, even if the client knows that it is not.
func (c Client) listByTags(ctx context.Context) (l Listing, err error) {
	ctx, cancel := context.WithCancelCause(ctx)
	defer cancel(nil)
	limit := time.AfterFunc(listPatience, func() { cancel(errSilent) })
	defer limit.Stop()
	shorten := sync.OnceFunc(func() { limit.Reset(failingListPatience) })

	answer, output := io.Pipe()
	var unread error
	var reading tasks.Children
	reading.Go(func() {
		defer answer.Close()
		l, unread = readListing(answer)
		_, _ = io.Copy(io.Discard, answer) // drain the output, or restic would block on the pipe
	})
	said, err := c.once(ctx, Call{
		Args: []string{
			"snapshots", "--no-lock", "--host", c.Of, "--tag", completeTag, "--tag", partialTag, "--tag", baseTag,
			"--tag", interimTag, "--json", "--quiet",
		},
		Output: output, Errors: &lineWriter{each: func(string) { shorten() }},
	})
	_ = output.Close() // Closing this pipe never fails.
	reading.Wait()
	if err == nil && unread != nil {
		err = fmt.Errorf("restic's list of snapshots cannot be read: %w", unread)
	}
	l.Unreadable = said.unreadable
	return l, err
}

// Size implements Repository.
func (c Client) Size(ctx context.Context, id string) (int64, error) {
	return c.measure(ctx, id, "restore-size")
}

// LeastSpace implements Repository. A snapshot does not record the holes in sparse files, so
// LeastSpace uses the snapshot's size in the backup repository, where holes take no space.
func (c Client) LeastSpace(ctx context.Context, id string, size int64) (int64, error) {
	if !c.Version.has(sparseRestores) {
		return size, nil
	}
	return c.measure(ctx, id, "raw-data")
}

func (c Client) measure(ctx context.Context, id, mode string) (int64, error) {
	var stats struct {
		Bytes int64 `json:"total_size"`
	}
	answer, err := c.ask(ctx, "stats", id, "--mode", mode, "--json")
	if err == nil && json.Unmarshal(answer, &stats) != nil {
		err = fmt.Errorf("restic does not report the size of the snapshot %.8s", id)
	}
	return stats.Bytes, err
}

// Forget implements Repository.
func (c Client) Forget(ctx context.Context, snapshots []Snapshot) error {
	// Tag incomplete snapshots as incomplete before deleting any snapshot. Otherwise another host could
	// take an incomplete snapshot for a good backup that replaces a deleted one.
	if err := c.retagIncomplete(ctx); err != nil {
		return err
	}
	for batch := range slices.Chunk(snapshots, idsPerCall) {
		args := []string{"forget"}
		for _, s := range batch {
			args = append(args, s.ID)
		}
		if _, err := c.run(ctx, Call{Args: args}); err != nil {
			return err
		}
	}
	return nil
}

// Check implements Repository.
func (c Client) Check(ctx context.Context, readAll bool) error {
	retagErr := c.retagIncomplete(ctx) // check the repository even if retagging fails
	listing, err := c.List(ctx)
	if err != nil {
		return err
	}
	args := []string{"check", "--read-data-subset", "5%"}
	if readAll {
		args = []string{"check", "--read-data"}
	}
	// The check comes first, because pruning a damaged repository could make the damage worse.
	if _, err = c.run(ctx, c.observed(args...)); exitCode(err) != 0 && !errors.Is(err, ErrLocked) {
		return fmt.Errorf("%w: %w", ErrDamaged, err)
	}
	if err != nil {
		return err
	}
	if err = retagErr; err == nil {
		err = c.Forget(ctx, owned(c.Origin, listing.Partial))
	}
	if err == nil {
		_, err = c.run(ctx, c.observed("prune"))
	}
	if err != nil {
		return fmt.Errorf("%w: %w", ErrNotFreed, err)
	}
	return nil
}

// ReadFile implements Repository.
func (c Client) ReadFile(ctx context.Context, id, path string) ([]byte, error) {
	return c.ask(ctx, "dump", id, "/"+path)
}

// CopyFile implements Repository.
func (c Client) CopyFile(ctx context.Context, id, path string, w io.Writer) error {
	said, err := c.once(ctx, Call{Args: []string{"dump", id, "/" + path, "--no-lock", "--quiet"}, Output: w})
	return said.blameLostData(ctx, err)
}

// Restore implements Repository. It takes no lock, so the lock of a machine that has died cannot delay it.
func (c Client) Restore(ctx context.Context, id, dir string) error {
	return c.RestoreFolder(ctx, id, "", dir)
}

// RestoreFolder writes one of a snapshot's folders, such as /volumes, into dir. An empty folder name restores the whole snapshot.
func (c Client) RestoreFolder(ctx context.Context, id, folder, dir string) error {
	args := []string{"restore", id, "--no-lock"}
	if folder != "" {
		args = append(args, "--include", folder)
	}
	if c.Version.has(sparseRestores) {
		args = append(args, "--sparse")
	}
	if c.Version.has(xattrFilters) { // Skip security labels, such as those of SELinux, because they belong to the machine that had the files.
		args = append(args, "--exclude-xattr", "security.*", "--exclude-xattr", "!security.capability", "--exclude-xattr", "trusted.*")
	}
	said, err := c.run(ctx, Call{Args: args, Target: dir})
	if err == nil && said.problem != "" {
		err = fmt.Errorf("restic has not restored every file: %s", said.problem)
	}
	return said.blameLostData(ctx, err)
}
