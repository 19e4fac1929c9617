// Package examples embeds what a newcomer can try.
package examples

import "embed"

// Pipeline is a run that takes this Go module as its source: it vets and builds it, and tries what was built. Its jobs need GOCACHE and GOMODCACHE, or HOME. ¶
//
//go:embed pipeline.ron
var Pipeline []byte

// Hello is a small web service with its build file, in the folder hello.
//
//go:embed all:hello
var Hello embed.FS
