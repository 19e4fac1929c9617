// Package masking masks the secrets of jobs and services in their output, and reads their values from files.
package masking

import (
	"errors"
	"fmt"
	"os"
	"strings"
	"unicode/utf8"

	"github.com/forgeyard/forgeyard/cluster/config/userinput"
)

// maxSize is the maximum size of a secret's file, in bytes. Linux allows at most 128 KiB in one environment variable.
const maxSize = 64 << 10

// Read returns the value in a secret's file, without its final line breaks.
func Read(file string) (string, error) {
	info, err := os.Stat(file)
	if err != nil {
		return "", err
	}
	if !info.Mode().IsRegular() || info.Size() > maxSize {
		return "", fmt.Errorf("the secret must be a regular file of at most %d bytes", maxSize)
	}
	raw, err := os.ReadFile(file)
	if err != nil {
		return "", err
	}
	value := strings.TrimRight(string(userinput.Text(raw)), "\n")
	if value == "" || !utf8.ValidString(value) || strings.ContainsRune(value, 0) {
		return "", errors.New("the value is empty or not text; store binary data in base64")
	}
	return value, nil
}
