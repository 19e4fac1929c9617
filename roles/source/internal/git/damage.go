// This file detects damaged Git mirrors. A mirror is only a cache, so a damaged one is deleted and fetched again.

package git

import (
	"context"
	"errors"
	"os"
	"regexp"
)

var (
	// unusable matches git's fetch errors for a mirror that was damaged by a killed process. It must not
	// match "unable to read askpass response", which means that the credential was rejected.
	unusable = regexp.MustCompile(
		`\.lock': File exists|cannot lock ref|not a git repository: '|bad object|bad config|did not send all necessary objects|unresolved delta`)
	// damagedObject matches git's errors for an object that a power cut or a bad disk has corrupted.
	damagedObject = regexp.MustCompile(`object file \S+ is empty|\) is corrupt|corrupt loose object|inflate: |unable to (read|unpack) (tree|[0-9a-f]{40})|` +
		`not a tree object|bad tree object|Could not read [0-9a-f]{40}|` +
		`(packfile|index file|packed-refs) \S+ (cannot be|does not match|is too small|claims)|too short to be a packfile`)

	errLostObject = errors.New("the mirror is damaged, and will be fetched anew: it lacks the content of")
)

// run runs one command in the commit's mirror.
func (c Commit) run(ctx context.Context, cmd command) ([]byte, error) {
	out, err := c.mirror.run(ctx, cmd)
	return out, c.noteDamage(err)
}

// noteDamage returns err. If err shows that the mirror is damaged, the mirror is rebuilt at its next use.
func (c Commit) noteDamage(err error) error {
	if errors.Is(err, errLostObject) || says(err, damagedObject) {
		c.mirror.condemn(c.generation)
	}
	return err
}

// condemn marks the Git mirror as damaged, so that it gets deleted. The caller passes the value that
// m.generation had before its failed read. If the mirror has been deleted since then, that value is outdated
// and condemn does nothing. The deletion may have caused the failure, and the new mirror should be kept.
func (m *Mirror) condemn(generation int64) {
	if generation == m.generation.Load() {
		m.condemned.Store(generation + 1)
	}
}

func (m *Mirror) isDamaged() bool { return m.generation.Load() < m.condemned.Load() }

// discard deletes the mirror. The caller must hold the lock m.writing.
func (m *Mirror) discard() error {
	err := os.RemoveAll(m.dir)
	if err == nil {
		m.generation.Add(1)
	}
	return err
}
