// Package parsers tests the limits of the readers of users' files. It has only tests.
package parsers
