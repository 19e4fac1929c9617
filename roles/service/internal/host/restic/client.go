// The command lines of restic, and the handling of its locks.

package restic

import (
	"context"
	"encoding/json"
	"errors"
	"fmt"
	"io"
	"slices"
	"strconv"
	"strings"
	"time"

	"github.com/forgeyard/forgeyard/roles/internal/tail"
	"github.com/forgeyard/forgeyard/roles/service/internal/host/process"
	"github.com/forgeyard/forgeyard/roles/service/model"
	"github.com/forgeyard/forgeyard/transport/backoff"
)

// The tags of snapshots.
const completeTag, partialTag, dumpTag, versionTag = "forgeyard", "forgeyard-partial", "dump", "version="

const (
	// lockPatience is longer than the 30 minutes after which restic treats an unrenewed lock as stale.
	lockPatience = 35 * time.Minute
	// openPatience bounds a command that only opens the repository. restic 0.17 and later retry for 15 minutes.
	openPatience = time.Minute
	// incomplete is the exit status of a backup that has left files out.
	incomplete = 3
	maxOutput  = 16 << 20
)

// Call is one run of restic.
type Call struct {
	Args           []string
	Read           []string // the folders that it backs up, relative to the environment's folder
	Target         string   // the folder that it restores into; the machine adds the option
	Output, Errors io.Writer
}

// Client implements Repository.
type Client struct {
	Access
	Run func(context.Context, Call) error
	// Hostname is the name in the locks that Run leaves, if only this environment has that name. Otherwise it is "".
	Hostname string
}

// result is what one run has written.
type result struct {
	output string
	errors messages
}

// once runs restic. It logs the standard output too, unless that is data.
func (c Client) once(ctx context.Context, call Call, data bool) (result, error) {
	output, errs := tail.New(maxOutput), &messages{}
	call.Output, call.Errors = output, io.MultiWriter(errs, c.Log)
	if !data {
		call.Output = io.MultiWriter(output, c.Log)
	}
	err := c.Run(ctx, call)
	errs.flush()
	return result{string(output.Bytes()), *errs}, err
}

// run runs restic, and waits for the repository's locks.
func (c Client) run(ctx context.Context, call Call, data bool) (result, error) {
	pause, began := backoff.Pause{First: 100 * time.Millisecond, Limit: 30 * time.Second}, time.Now()
	for {
		r, err := c.once(ctx, call, data)
		if err == nil || !r.errors.locked || time.Since(began) > lockPatience || pause.Sleep(ctx) != nil {
			return r, c.explain(ctx, r.errors, err)
		}
		c.removeStaleLocks(ctx)
	}
}

// removeStaleLocks removes the locks that restic considers stale, and this environment's own. An environment runs one restic
// at a time, so a lock with its name was left by a killed process. If the removal fails, the caller finds the repository still locked.
func (c Client) removeStaleLocks(ctx context.Context) {
	unlock := []string{"unlock"}
	if c.Hostname != "" && c.ownsAllLocks(ctx) {
		unlock = append(unlock, "--remove-all")
	}
	_, _ = c.once(ctx, Call{Args: unlock}, false)
}

func (c Client) ownsAllLocks(ctx context.Context) bool {
	listed, err := c.once(ctx, Call{Args: []string{"list", "locks", "--no-lock", "--quiet"}}, true)
	ids := strings.Fields(listed.output)
	return err == nil && len(ids) > 0 && !slices.ContainsFunc(ids, func(id string) bool {
		var lock struct{ Hostname string }
		r, err := c.once(ctx, Call{Args: []string{"cat", "lock", id, "--no-lock", "--quiet"}}, true)
		return err != nil || json.Unmarshal([]byte(r.output), &lock) != nil || lock.Hostname != c.Hostname
	})
}

// Init implements Repository.
func (c Client) Init(ctx context.Context) error {
	opening, cancel := context.WithTimeoutCause(ctx, openPatience, errSilent)
	defer cancel()
	r, err := c.run(opening, Call{Args: []string{"init"}}, false)
	if err != nil && strings.Contains(r.errors.fatal, "already") {
		_, _ = io.WriteString(c.Log, "the repository exists, so it is only opened\n")
		_, err = c.List(ctx)
	}
	return err
}

// Backup implements Repository.
func (c Client) Backup(ctx context.Context, contents Contents) (model.Snapshot, error) {
	tags := []string{completeTag, versionTag + contents.Version}
	if contents.Partial {
		tags[0] = partialTag
	} else if contents.Dump {
		tags = append(tags, dumpTag)
	}
	args := []string{"backup", "--host", c.Of, "--tag", strings.Join(tags, ",")}
	if contents.Reread {
		args = append(args, "--force")
	}
	began := time.Now()
	r, err := c.run(ctx, Call{Args: append(args, contents.Paths...), Read: contents.Paths}, false)
	id, size := parseBackup(r.output)
	var exit process.ExitError
	switch leftOut := errors.As(err, &exit) && exit.Code == incomplete && id != ""; {
	case leftOut && (contents.Partial || r.errors.onlyVanished()):
	case leftOut:
		return model.Snapshot{}, errors.Join(err, c.markIncomplete(context.WithoutCancel(ctx), id))
	case err != nil:
		return model.Snapshot{}, err
	case id == "":
		return model.Snapshot{}, errors.New("restic has succeeded, but names no snapshot")
	}
	return model.Snapshot{ID: id, Time: began.UTC(), Dump: contents.Dump, Version: contents.Version, Bytes: size}, nil
}

// List implements Repository.
func (c Client) List(ctx context.Context) ([]model.Snapshot, error) {
	tagged, err := c.list(ctx, completeTag)
	if err != nil {
		return nil, err
	}
	ids, err := c.incompleteIDs()
	return slices.DeleteFunc(tagged, func(s model.Snapshot) bool { return slices.Contains(ids, s.ID) }), err
}

func (c Client) list(ctx context.Context, tag string) ([]model.Snapshot, error) {
	ctx, cancel := context.WithTimeoutCause(ctx, 5*openPatience, errSilent)
	defer cancel()
	var listed []snapshot
	err := c.decode(ctx, []string{"snapshots", "--no-lock", "--host", c.Of, "--tag", tag}, &listed)
	return newestFirst(listed), err
}

// Retain implements Repository.
func (c Client) Retain(ctx context.Context, keep model.Keep) ([]model.Snapshot, error) {
	if keep == (model.Keep{}) {
		return c.List(ctx)
	}
	if err := c.retagIncomplete(ctx); err != nil { // restic would keep an incomplete snapshot in place of a complete one
		return nil, err
	}
	args := []string{"forget", "--host", c.Of, "--tag", completeTag, "--group-by", "host"}
	for period, n := range map[string]int{
		"last": keep.Last, "hourly": keep.Hourly, "daily": keep.Daily, "weekly": keep.Weekly, "monthly": keep.Monthly, "yearly": keep.Yearly,
	} {
		args = append(args, "--keep-"+period, strconv.Itoa(n))
	}
	var groups []struct{ Keep []snapshot }
	if err := c.decode(ctx, args, &groups); err != nil || len(groups) == 0 {
		return nil, err
	}
	return newestFirst(groups[0].Keep), nil
}

// decode runs a command whose answer is JSON.
func (c Client) decode(ctx context.Context, args []string, answer any) error {
	r, err := c.run(ctx, Call{Args: append(args, "--json", "--quiet")}, true)
	if err != nil {
		return err
	}
	if err := json.NewDecoder(strings.NewReader(r.output)).Decode(answer); err != nil && !errors.Is(err, io.EOF) {
		return fmt.Errorf("the answer of restic %s cannot be read: %w", args[0], err)
	}
	return nil
}

// Check implements Repository.
func (c Client) Check(ctx context.Context) error {
	retagErr := c.retagIncomplete(ctx) // the repository is checked all the same
	partial, err := c.list(ctx, partialTag)
	if err != nil {
		return err
	}
	// The check comes first, because pruning a damaged repository could make the damage worse.
	commands := [][]string{{"check", "--read-data-subset", "5%"}, {"prune"}}
	if len(partial) > 0 {
		commands[1] = []string{"forget", "--prune"}
		for _, s := range partial {
			commands[1] = append(commands[1], s.ID)
		}
	}
	for _, args := range commands {
		if _, err := c.run(ctx, Call{Args: args}, false); err != nil {
			return err
		}
	}
	return retagErr
}

// Restore implements Repository. It takes no lock, so the lock of a host that has died cannot delay it.
func (c Client) Restore(ctx context.Context, snapshot, dir string) error {
	_, err := c.run(ctx, Call{Args: []string{"restore", snapshot, "--no-lock"}, Target: dir}, false)
	return err
}
