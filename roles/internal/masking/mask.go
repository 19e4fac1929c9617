// This file masks secrets in a stream of output.

package masking

import (
	"bytes"
	"fmt"
	"io"
	"maps"
	"slices"
	"strings"
	"sync"
)

const (
	mask = "***"
	// minMaskedLine is the minimum length at which a single line of a multi-line secret is masked. Masking
	// shorter lines, such as the braces of a JSON key file, would hide much of the log.
	minMaskedLine = 8
	// minMasked is the length of the shortest value that is masked. A shorter value occurs in ordinary text so often that the masks would reveal it.
	minMasked = 4
)

// Masker replaces secrets in a stream, also where they overlap or span writes. It holds back only
// bytes that may be the start of one.
type Masker struct {
	w       io.Writer
	secrets [][]byte

	mu      sync.Mutex
	held    []byte
	covered int  // how many leading bytes of `held` are the remainder of a secret
	masking bool // whether the most recently processed byte was part of a secret
}

// NewMasker returns a writer that passes output on to w with the values masked.
func NewMasker(w io.Writer, values map[string]string) *Masker {
	m := &Masker{w: w}
	for _, value := range values {
		if len(strings.TrimSpace(value)) < minMasked {
			continue
		}
		m.secrets = append(m.secrets, []byte(value))
		for line := range strings.Lines(value) {
			if line = strings.TrimSpace(line); line != value && len(line) >= minMaskedLine {
				m.secrets = append(m.secrets, []byte(line))
			}
		}
	}
	return m
}

// Warnings returns one sentence for each secret whose value is too short to be masked well.
func Warnings(values map[string]string) (warnings []string) {
	for _, name := range slices.Sorted(maps.Keys(values)) {
		switch n := len(strings.TrimSpace(values[name])); {
		case n < minMasked:
			warnings = append(warnings,
				fmt.Sprintf("the secret %s has fewer than %d bytes and is not masked; if it is not secret, put it in env", name, minMasked))
		case n < minMaskedLine:
			warnings = append(warnings, fmt.Sprintf(
				"the secret %s has fewer than %d bytes, so %s may also hide ordinary text; if it is not secret, put it in env", name, minMaskedLine, mask))
		}
	}
	return warnings
}

func (m *Masker) Write(p []byte) (int, error) {
	if len(m.secrets) == 0 {
		return m.w.Write(p)
	}
	m.mu.Lock()
	defer m.mu.Unlock()
	m.held = append(m.held, p...)
	return len(p), m.pass(m.decided())
}

// Flush writes out any buffered bytes. Call it after the last write.
func (m *Masker) Flush() {
	m.mu.Lock()
	defer m.mu.Unlock()
	_ = m.pass(len(m.held)) // Writing to a log never fails. If the log has to drop output, it records that itself.
}

// Hide masks a complete text.
func (m *Masker) Hide(text string) string {
	var out strings.Builder
	once := Masker{w: &out, secrets: m.secrets, held: []byte(text)}
	once.Flush()
	return out.String()
}

// decided returns how many held-back bytes can be written now. The bytes after those may be the start of a secret.
func (m *Masker) decided() int {
	n := len(m.held)
	for _, s := range m.secrets {
		for i := max(0, len(m.held)-len(s)+1); i < n; i++ {
			if bytes.HasPrefix(s, m.held[i:]) {
				n = i
			}
		}
	}
	return n
}

// pass writes out the first n buffered bytes, replacing each contiguous range of secret bytes with one mask.
func (m *Masker) pass(n int) error {
	if n == 0 {
		return nil
	}
	// Fast path: almost all output contains no secret, and is written unchanged.
	if m.covered == 0 && !slices.ContainsFunc(m.secrets, func(s []byte) bool { return bytes.Contains(m.held, s) }) {
		_, err := m.w.Write(m.held[:n])
		m.held, m.masking = append(m.held[:0], m.held[n:]...), false
		return err
	}
	ends := make([]int32, n) // the end of the longest secret that starts at each byte
	for _, s := range m.secrets {
		for from := 0; from < n; from++ {
			i := bytes.Index(m.held[from:], s)
			if from += i; i < 0 || from >= n {
				break
			}
			ends[from] = max(ends[from], int32(from+len(s)))
		}
	}
	out := make([]byte, 0, n)
	for i, b := range m.held[:n] {
		m.covered = max(m.covered, int(ends[i]))
		switch {
		case i >= m.covered:
			out = append(out, b)
		case !m.masking:
			out = append(out, mask...)
		}
		m.masking = i < m.covered
	}
	m.held, m.covered = append(m.held[:0], m.held[n:]...), max(0, m.covered-n)
	_, err := m.w.Write(out)
	return err
}
