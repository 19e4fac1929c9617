// This file reads a file that a user has named, up to a limit on its size.

package textfile

import (
	"crypto/tls"
	"fmt"
	"io"
	"os"
)

// MaxSize is the maximum size of a text file, in bytes.
const MaxSize = 1 << 20

// ErrTooLarge refuses a file of more than MaxSize bytes.
var ErrTooLarge = fmt.Errorf("the file is too large; it may have at most %d MiB (%s)", MaxSize>>20, "FY-INPUT-001")

// Read is like os.ReadFile, but returns ErrTooLarge for a file, pipe or device with more than MaxSize bytes.
func Read(path string) ([]byte, error) {
	f, err := os.Open(path)
	if err != nil {
		return nil, err
	}
	defer f.Close()
	return ReadAll(path, f)
}

// ReadAll is like Read for an open file, which its error calls name. It reads at most one byte more than MaxSize.
func ReadAll(name string, r io.Reader) ([]byte, error) {
	content, err := io.ReadAll(io.LimitReader(r, MaxSize+1))
	if len(content) > MaxSize {
		return nil, fmt.Errorf("%s: %w", name, ErrTooLarge)
	}
	return content, err
}

// ReadKeyPair is like tls.LoadX509KeyPair, with the limit of Read on both files.
func ReadKeyPair(certFile, keyFile string) (tls.Certificate, error) {
	cert, err := Read(certFile)
	if err != nil {
		return tls.Certificate{}, err
	}
	key, err := Read(keyFile)
	if err != nil {
		return tls.Certificate{}, err
	}
	return tls.X509KeyPair(Normalize(cert), Normalize(key))
}
