// Secrets: read from the agent's disk for each attempt, and masked in its output.

package agent

import (
	"bytes"
	"errors"
	"fmt"
	"io"
	"io/fs"
	"os"
	"path/filepath"
	"strings"
	"sync"
	"unicode/utf8"

	"github.com/forgeyard/forgeyard/cluster/config/userinput"
	"github.com/forgeyard/forgeyard/roles/runner/model"
)

// maxSecret bounds a secret's file, in bytes. Linux takes at most 128 KiB in one variable.
const maxSecret = 64 << 10

func checkSecretsDir(dir string) error {
	if _, err := os.ReadDir(dir); err != nil {
		return fmt.Errorf("the directory of secrets cannot be read: %w", err)
	}
	return nil
}

// readSecrets returns the values of the named secrets.
func readSecrets(dir string, names []string) (map[string]string, error) {
	values := map[string]string{}
	for _, name := range names {
		if !model.ValidSecretName(name) {
			return nil, errors.New("the job names a secret with an invalid name")
		}
		value, err := "", fs.ErrNotExist
		if dir != "" {
			value, err = readSecret(filepath.Join(dir, name))
		}
		switch {
		case errors.Is(err, fs.ErrNotExist):
			return nil, fmt.Errorf("this agent has no secret %s: add a file of that name to its --secrets-dir, or give the job a label of the agents that have it", name)
		case err != nil:
			return nil, fmt.Errorf("the secret %s cannot be used: %w", name, err)
		}
		values[name] = value
	}
	return values, nil
}

func readSecret(file string) (string, error) {
	info, err := os.Stat(file)
	if err != nil {
		return "", err
	}
	if !info.Mode().IsRegular() || info.Size() > maxSecret {
		return "", fmt.Errorf("it is not a file of at most %d bytes", maxSecret)
	}
	raw, err := os.ReadFile(file)
	if err != nil {
		return "", err
	}
	value := strings.TrimRight(string(userinput.Text(raw)), "\n")
	if value == "" || !utf8.ValidString(value) || strings.ContainsRune(value, 0) {
		return "", errors.New("it is empty or not text; store binary data in base64")
	}
	return value, nil
}

const (
	mask = "***"
	// minMaskedLine is the shortest line of a multi-line secret that is masked by itself. Shorter ones,
	// such as the braces of a JSON key file, would blot out much of the log.
	minMaskedLine = 8
)

// masker replaces secrets in a stream, also where they overlap or span writes. It holds back only
// bytes that may be the start of one.
type masker struct {
	w       io.Writer
	secrets [][]byte

	mu      sync.Mutex
	held    []byte
	covered int  // leading bytes of held that belong to a secret which began earlier
	masking bool // the last byte that was passed on belonged to a secret
}

func newMasker(w io.Writer, values map[string]string) *masker {
	m := &masker{w: w}
	for _, value := range values {
		m.secrets = append(m.secrets, []byte(value))
		for line := range strings.Lines(value) {
			if line = strings.TrimSpace(line); line != value && len(line) >= minMaskedLine {
				m.secrets = append(m.secrets, []byte(line))
			}
		}
	}
	return m
}

func (m *masker) Write(p []byte) (int, error) {
	if len(m.secrets) == 0 {
		return m.w.Write(p)
	}
	m.mu.Lock()
	defer m.mu.Unlock()
	m.held = append(m.held, p...)
	return len(p), m.pass(m.decided())
}

// flush passes on what is held back, once no more will be written.
func (m *masker) flush() {
	m.mu.Lock()
	defer m.mu.Unlock()
	_ = m.pass(len(m.held)) // a log never fails a write; it drops output and says so
}

// hide masks a complete text.
func (m *masker) hide(text string) string {
	var out strings.Builder
	once := masker{w: &out, secrets: m.secrets, held: []byte(text)}
	once.flush()
	return out.String()
}

// decided is the number of held bytes before the first that may begin an incomplete secret.
func (m *masker) decided() int {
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

// pass writes the first n held bytes, with one mask for each run of secret bytes.
func (m *masker) pass(n int) error {
	if n == 0 {
		return nil
	}
	ends := make([]int32, n) // of the longest secret that starts at each byte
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
