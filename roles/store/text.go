// This file sanitizes untrusted text for PostgreSQL and JSON.

package store

import "github.com/forgeyard/forgeyard/transport/storable"

// Text truncates s to at most limit bytes without splitting a rune. It replaces NUL and invalid UTF-8, which PostgreSQL
// refuses, with U+FFFD.
func Text(s string, limit int) string { return storable.Text(s, limit) }
