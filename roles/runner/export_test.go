// This file exposes internals to the external tests.

package runner

import "github.com/forgeyard/forgeyard/roles/runner/internal/journal"

// EncodeLine encodes one line of the journal.
var EncodeLine = journal.EncodeLine
