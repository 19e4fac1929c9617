// Package manual holds the tests of README.md and docs/: every link resolves, and the pages of
// docs/reference match the code. `make reference` rewrites those pages.
package manual
