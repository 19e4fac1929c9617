// Command embedding is forgeyard with one more module: a counter that exactly one daemon increments.
// It uses only public packages, so it can be copied into a module of your own. See docs/embedding.md.
package main

import "github.com/forgeyard/forgeyard/cmd/forgeyard/program"

func main() { program.Main(counterModule) }
