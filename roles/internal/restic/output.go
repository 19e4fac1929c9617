// This file reads what restic writes. Version 0.14 exits with 1 for most failures, so only its messages tell the causes apart.

package restic

import (
	"cmp"
	"context"
	"errors"
	"fmt"
	"io"
	"regexp"
	"strconv"
	"strings"
)

var errSilent = errors.New("the backup repository does not answer")

// lineWriter calls its callback for each non-empty line that is written to it. Long lines are truncated.
type lineWriter struct {
	each func(line string)
	line []byte // the unfinished line
}

func (w *lineWriter) Write(p []byte) (int, error) {
	const maxLine = 2000
	for _, b := range p {
		if b == '\n' {
			w.flush()
		} else if len(w.line) < maxLine {
			w.line = append(w.line, b)
		}
	}
	return len(p), nil
}

func (w *lineWriter) flush() {
	if line := strings.TrimSpace(string(w.line)); line != "" {
		w.each(line)
	}
	w.line = w.line[:0]
}

// messages keeps the few lines of restic's standard error that say why it has failed.
type messages struct {
	fatal      string // the first line that begins with "Fatal:"
	last       string
	problem    string // problem is restic's first error about reading or writing a file. It excludes the harmless errors that the next two fields count.
	deleted    int    // files that were deleted between the listing of their folder and their reading
	labels     int    // the number of extended attributes that could not be set, because only the machine's root may set them
	unreadable string // the first snapshot that restic has skipped
	undeleted  string // the first file that restic failed to delete from the backup repository
	retried    string // the latest error after which restic tried again to open the repository
	rejections int    // how often opening the repository failed: wrong keys or no bucket
	lostData   string // the first line about a pack that is missing or corrupt
	locked     bool
	full       bool
}

var (
	labelRefused = regexp.MustCompile(`xattr\.L?(Set|Remove) .* (security|trusted)\.\S+: (operation not permitted|permission denied)$`)
	openRetried  = regexp.MustCompile(`<config/.* returned error, retrying after \S+ (.*)`)
	// packLost matches what restic says about a pack that the repository lacks, or whose content is wrong.
	packLost = regexp.MustCompile(`(?i)<data/\w+>.*(does not exist|no such (file|key))|` +
		`ciphertext verification failed|` +
		`not found in (index|repository)`)
	passedOver = regexp.MustCompile(`^(Ignoring "|could not load snapshot)`)
)

func (m *messages) add(line string) {
	m.last = line
	if retry := openRetried.FindStringSubmatch(line); retry != nil {
		m.addRetry(retry[1])
	}
	if m.lostData == "" && packLost.MatchString(line) {
		m.lostData = line
	}
	m.full = m.full || strings.Contains(line, "no space left on device") || strings.Contains(line, "disk quota exceeded")
	switch reading, writing := strings.HasPrefix(line, "error: "), strings.HasPrefix(line, "ignoring error"); {
	case reading && strings.HasSuffix(line, "no such file or directory"):
		m.deleted++
	case writing && labelRefused.MatchString(line):
		m.labels++
	case reading, writing:
		m.problem = cmp.Or(m.problem, strings.TrimPrefix(line, "error: "))
	case passedOver.MatchString(line):
		m.unreadable = cmp.Or(m.unreadable, line)
	case strings.HasPrefix(line, "unable to remove "):
		m.undeleted = cmp.Or(m.undeleted, line)
	case strings.Contains(line, "repository is already locked"):
		m.locked, m.fatal = true, strings.TrimPrefix(line, "Fatal: ")
	case strings.HasPrefix(line, "Fatal: "):
		m.fatal = cmp.Or(m.fatal, strings.TrimPrefix(line, "Fatal: "))
	case strings.HasPrefix(line, `{"message_type":"exit_error"`): // restic 0.18 and later report a fatal error in this form when they run with --json.
		m.fatal = cmp.Or(m.fatal, messageOf(line))
	}
}

// addRetry records a failed attempt to open the repository.
func (m *messages) addRetry(cause string) {
	m.retried = cause
	if isRejection(cause) {
		if m.rejections++; m.rejected() {
			m.fatal = cause
		}
	}
}

func isRejection(cause string) bool {
	return (noRepository.MatchString(cause) || refused.MatchString(cause)) && !unreachable.MatchString(cause)
}

// blameLostData returns [ErrLostData] if that is why a download has failed, and else the given error.
func (m messages) blameLostData(ctx context.Context, err error) error {
	if err == nil || ctx.Err() != nil || m.lostData == "" {
		return err
	}
	return failure{fmt.Sprintf("%v: %s", ErrLostData, m.lostData), errors.Join(ErrLostData, err)}
}

// rejected reports whether restic should be stopped, because it has repeatedly found the backup
// repository missing or been denied access. Left alone, restic 0.18 would keep retrying for many minutes.
func (m messages) rejected() bool { return m.rejections >= 3 }

// failure is an error with a readable cause. It unwraps to restic's exit status.
type failure struct {
	cause string
	error
}

func (f failure) Error() string { return f.cause }
func (f failure) Unwrap() error { return f.error }

var jsonMessage = regexp.MustCompile(`"message":"(?:Fatal: )?((?:[^"\\]|\\[^n])*)`)

// messageOf extracts the first line of the message from a line of restic's JSON output, even if the
// JSON is truncated. It returns other lines unchanged.
func messageOf(line string) string {
	if m := jsonMessage.FindStringSubmatch(line); m != nil {
		return strings.ReplaceAll(m[1], `\"`, `"`)
	}
	return line
}

// onlyLabels reports whether a restore has failed only to set security labels, such as those of SELinux, which restic 0.17 cannot skip.
func (m messages) onlyLabels() bool {
	return m.labels > 0 && m.fatal == fmt.Sprintf("There were %d errors", m.labels)
}

// onlyVanished reports whether every file that a backup skipped was skipped because it had been deleted. Such a snapshot counts as complete.
func (m messages) onlyVanished() bool { return m.deleted > 0 && m.problem == "" && m.fatal == "" }

var (
	noRepository = regexp.MustCompile(`(?i)(specified (key|bucket)|repository|<config/>) does not exist|NoSuch(Key|Bucket)`)
	unreachable  = regexp.MustCompile(`(?i)connection refused|no such host|no route to host|network is unreachable|timeout|connection reset|server misbehaving`)
	refused      = regexp.MustCompile(`(?i)access denied|access key|signature|unauthorized|forbidden|\b40[13]\b`)
)

// explain turns restic's failure into a message for operators.
func (c Client) explain(ctx context.Context, m messages, err error) error {
	said := cmp.Or(m.problem, m.fatal, m.last)
	because := func(format string, args ...any) error { return failure{fmt.Sprintf(format, args...), err} }
	switch {
	case m.undeleted != "": // If a file cannot be deleted, restic 0.17 and 0.18 still exit with 0, and 0.19 exits with 3.
		return fmt.Errorf("%w; if the repository is append-only, remove the setting `keep`, and delete old snapshots on its server: %s",
			ErrAppendOnly, m.undeleted)
	case err == nil:
		return nil
	case m.rejected():
		return errors.New(c.describeRejection(m.fatal))
	case ctx.Err() != nil && m.retried != "" && strings.HasPrefix(m.fatal, "unable to open config file"):
		// restic was interrupted between two attempts, so its fatal error says only "context canceled".
		return fmt.Errorf("%w; the repository %s cannot be reached: %s", context.Cause(ctx), c.Address, m.retried)
	case ctx.Err() != nil && said != "":
		return fmt.Errorf("%w; restic said: %s", context.Cause(ctx), said)
	case ctx.Err() != nil:
		return context.Cause(ctx)
	case exitCode(err) == 0 || said == "":
		return fmt.Errorf("restic: %w", err)
	case m.full:
		return because("the host's disk is full: %s", said)
	case exitCode(err) == incomplete && m.problem != "":
		return because("some files cannot be read, so the snapshot is incomplete: %s", said)
	case strings.Contains(m.fatal, "wrong password"):
		return fmt.Errorf("%w %w", ErrPassword, because("%s: %s", c.Address, m.fatal))
	case m.locked:
		return fmt.Errorf("%w: %w", ErrLocked, because("%s", m.fatal))
	case unreachable.MatchString(m.fatal):
		return because("the repository %s cannot be reached: %s", c.Address, m.fatal)
	case isRejection(m.fatal):
		return failure{c.describeRejection(m.fatal), err}
	}
	return because("restic: %s", said)
}

func (c Client) describeRejection(cause string) string {
	if noRepository.MatchString(cause) && c.InitCommand == "" {
		return fmt.Sprintf("no repository can be created at %s: %s; %s", c.Address, strings.TrimSuffix(cause, "."), addressAdvice(c.Address))
	}
	if noRepository.MatchString(cause) {
		return fmt.Sprintf("there is no repository at %s; correct the address, or create it with: %s", c.Address, c.InitCommand)
	}
	return fmt.Sprintf("the repository %s refuses the credentials: %s", c.Address, cause)
}

// bucketInHost matches an address in the form in which providers print a bucket's endpoint.
var bucketInHost = regexp.MustCompile(`^(s3:(?:https?://)?)([a-z0-9-]+)\.([a-z][^./]*\.[^./]+\.[^/]+)(/.*)?$`)

// addressAdvice says how to write the address of a repository that could not be created.
func addressAdvice(address string) string {
	switch m := bucketInHost.FindStringSubmatch(address); {
	case m != nil && m[2] != "s3":
		return fmt.Sprintf("the server's name must not contain the bucket, so if that is %s, write %s%s/%[1]s%[4]s", m[2], m[1], m[3], m[4])
	case strings.HasPrefix(address, "s3:"):
		return "write the server, an existing bucket and a folder, like s3:https://s3.example.org/backups/shop"
	}
	return "correct the address"
}

var (
	savedLine     = regexp.MustCompile(`^snapshot ([0-9a-f]{8}) saved`)
	processedLine = regexp.MustCompile(`^processed \d+ files, ([0-9.]+) ([KMGT]i)?B in`)
	progressLine  = regexp.MustCompile(`^\[[\d:]+\] +(?:[\d.]+% +)?(\d+ files,? [^,]+)`)
)

// backupOutput reads the standard output of a backup. It is text, because the JSON of restic 0.14 omits the causes of errors.
type backupOutput struct {
	log        io.Writer
	progressed func()

	progress string
	id       string // the id of the saved snapshot
	bytes    int64  // the total size of its files
}

func (o *backupOutput) add(line string) {
	if m := progressLine.FindStringSubmatch(line); m != nil {
		if m[1] != o.progress {
			o.progress = m[1]
			o.progressed()
		}
		return
	}
	if m := savedLine.FindStringSubmatch(line); m != nil {
		o.id = m[1]
	}
	if m := processedLine.FindStringSubmatch(line); m != nil {
		n, _ := strconv.ParseFloat(m[1], 64) // ParseFloat cannot fail, because the pattern matches only numbers.
		o.bytes = int64(n * map[string]float64{"": 1, "Ki": 1 << 10, "Mi": 1 << 20, "Gi": 1 << 30, "Ti": 1 << 40}[m[2]])
	}
	if !strings.HasPrefix(line, "/") { // skip the paths of the files being read, which follow each progress line
		_, _ = fmt.Fprintln(o.log, line)
	}
}

// showProgress returns the variables that make restic print its progress every two seconds.
func showProgress() map[string]string { return map[string]string{"RESTIC_PROGRESS_FPS": "0.5"} }

// counterLine matches the progress of a check or a prune, such as "[0:04] 50.00%  5 / 10 packs".
var counterLine = regexp.MustCompile(`^\[[\d:]+\] +(.*)`)

// observed returns a call that reports its progress to the Observer, and leaves it out of the log.
func (c Client) observed(args ...string) Call {
	if c.Observer.Progressed == nil {
		return Call{Args: args}
	}
	var count string
	return Call{Args: args, Env: showProgress(), Output: &lineWriter{each: func(line string) {
		switch m := counterLine.FindStringSubmatch(line); {
		case m == nil:
			_, _ = fmt.Fprintln(c.Log, line)
		case m[1] != count:
			count = m[1]
			c.Observer.Progressed()
		}
	}}}
}
