// This file finds the commit that is being shipped, which a CI job need not name.

package ship

import (
	"cmp"
	"context"
	"encoding/json"
	"fmt"
	"os"
	"os/exec"
	"strconv"
	"strings"
	"unicode"

	"github.com/forgeyard/forgeyard/cmd/forgeyard/cli/internal/shell"
	release "github.com/forgeyard/forgeyard/roles/release/model"
)

// NoCommit is the name for which FindCommit returns no commit, even if the CI system's variables have one.
const NoCommit = "none"

// FindCommit returns the given commit, or else the one that the CI system builds. It returns nil if there is neither.
func FindCommit(ctx context.Context, given string, getenv func(string) string) (*release.Commit, error) {
	return commitOf(given, getenv, func() string { return checkedOut(ctx, getenv) })
}

// commitOf is FindCommit with a function that returns the commit that is checked out.
func commitOf(given string, getenv func(string) string, head func() string) (*release.Commit, error) {
	var c release.Commit
	var pipeline string
	if id := getenv("CI_COMMIT_SHA"); id != "" {
		author, _, _ := strings.Cut(getenv("CI_COMMIT_AUTHOR"), " <")
		c = release.Commit{
			ID: id, Repository: getenv("CI_PROJECT_URL"),
			Title: oneLine(getenv("CI_COMMIT_TITLE")), Author: oneLine(author),
		}
		pipeline = getenv("CI_PIPELINE_ID")
	} else if id := getenv("GITHUB_SHA"); id != "" {
		repository := getenv("GITHUB_SERVER_URL") + "/" + getenv("GITHUB_REPOSITORY")
		c = release.Commit{ID: id, Repository: strings.Trim(repository, "/")}
		pipeline = getenv("GITHUB_RUN_ID") // This number stays the same when the job is rerun.
	}
	if c.ID != "" && given == "" {
		built, err := builtCommit(c.ID, getenv, head)
		if err != nil {
			return nil, err
		}
		given = built
	}
	// The error is ignored: without a valid number, ship does not check for a newer pipeline.
	c.Pipeline, _ = strconv.ParseInt(pipeline, 10, 64)
	if given != "" && given != c.ID {
		c.ID, c.Title, c.Author = given, "", ""
	}
	if c.ID == "" || given == NoCommit {
		return nil, nil
	}
	c.ID, c.Repository = strings.ToLower(strings.TrimSpace(c.ID)), oneLine(c.Repository)
	if c.Check() != nil {
		return nil, shell.Usagef("give --commit the output of git rev-parse HEAD, or "+NoCommit,
			"%.80q is not the full hash of a commit", c.ID)
	}
	return &c, nil
}

// builtCommit returns the commit that a CI job builds. It prefers the checked-out commit, because the CI system's
// variable names the head of the job's branch even if the job has checked out a tag.
func builtCommit(named string, getenv func(string) string, head func() string) (string, error) {
	// In these events GITHUB_SHA is the newest commit of the default or base branch, whatever has triggered the job.
	event := getenv("GITHUB_EVENT_NAME")
	indirect := event == "workflow_run" || event == "pull_request_target"
	hasWorkspace := workspace(getenv) != ""
	if !hasWorkspace && !indirect {
		return named, nil
	}
	switch checkedOut := head(); {
	case checkedOut == named, checkedOut != "" && hasWorkspace:
		return checkedOut, nil
	case !indirect:
		return named, nil
	}
	if trigger := triggeringCommit(getenv("GITHUB_EVENT_PATH")); trigger != "" {
		return trigger, nil
	}
	return "", shell.Usagef("name it with --commit, or write --commit "+NoCommit,
		"the commit of this %s job is not known", event)
}

// workspace returns the folder in which the CI system checks the repository out, or "".
func workspace(getenv func(string) string) string {
	return cmp.Or(getenv("CI_PROJECT_DIR"), getenv("GITHUB_WORKSPACE"))
}

// triggeringCommit reads the commit from GitHub's description of an event. It returns "" if that fails.
func triggeringCommit(file string) string {
	var event struct {
		Run struct {
			SHA string `json:"head_sha"`
		} `json:"workflow_run"`
		PullRequest struct{ Head struct{ SHA string } } `json:"pull_request"`
	}
	if text, err := os.ReadFile(file); err != nil || json.Unmarshal(text, &event) != nil {
		return ""
	}
	return cmp.Or(event.Run.SHA, event.PullRequest.Head.SHA)
}

// checkedOut returns the commit that the CI job has checked out. It looks for the job's repository in the working
// directory and in the CI workspace, and returns "" if neither has it. It ignores commits made by the job itself,
// because they differ each time the job runs.
func checkedOut(ctx context.Context, getenv func(string) string) string {
	named := cmp.Or(getenv("CI_COMMIT_SHA"), getenv("GITHUB_SHA"))
	repository := strings.ToLower(cmp.Or(getenv("CI_PROJECT_PATH"), getenv("GITHUB_REPOSITORY")))
	for _, dir := range []string{".", cmp.Or(workspace(getenv), ".")} {
		git := func(args ...string) string {
			// The error is ignored, because git prints nothing on standard output when it fails.
			out, _ := exec.CommandContext(ctx, "git", append([]string{"-C", dir}, args...)...).Output()
			return strings.TrimSpace(string(out))
		}
		head, origin := git("rev-parse", "--verify", "HEAD"), strings.ToLower(git("config", "remote.origin.url"))
		origin = strings.ReplaceAll(strings.TrimSuffix(strings.TrimSuffix(origin, "/"), ".git"), ":", "/")
		if head == "" || origin != "" && repository != "" && !strings.HasSuffix(origin, "/"+repository) {
			continue
		}
		for entry := range strings.Lines(git("reflog", "--no-show-signature", "--format=%H %gs")) {
			id, action, _ := strings.Cut(entry, " ")
			if id == named {
				return named
			}
			if !strings.HasPrefix(action, "commit") {
				break
			}
		}
		return head
	}
	return ""
}

// describeCommit adds the title and the author, if the working directory is a checkout that has the commit.
func describeCommit(ctx context.Context, c *release.Commit) {
	if c == nil || c.Title != "" {
		return
	}
	log := exec.CommandContext(ctx, "git", "log", "-1", "--no-show-signature", "--format=%an%n%s", c.ID, "--")
	if out, err := log.Output(); err == nil {
		author, title, _ := strings.Cut(string(out), "\n")
		c.Author, c.Title = oneLine(author), oneLine(title)
	}
}

func oneLine(text string) string {
	parts := strings.FieldsFunc(strings.ToValidUTF8(text, "?"), unicode.IsControl)
	return fmt.Sprintf("%.200s", strings.Join(parts, " "))
}
