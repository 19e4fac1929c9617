// This file finds sudo in a step. This catches habits, not attackers: a script can always hide a command.

package main

import (
	"path"
	"slices"
	"strings"
)

var (
	shells = []string{"sh", "bash", "dash", "zsh"}
	// prefixes are the shell words that can come before a command's name.
	prefixes = []string{"!", "{", "if", "then", "elif", "else", "while", "until", "do", "env", "exec", "nice", "nohup", "time", "timeout", "xargs"}
)

// usesSudo reports whether a command line runs sudo. It also looks inside scripts, because a `run:` step arrives as /bin/sh, -ec and the script.
func usesSudo(words []string) bool {
	for i, word := range words {
		switch name := path.Base(word); {
		case name == "sudo" && !strings.Contains(word, "="):
			return true
		case slices.Contains(shells, name):
			return slices.ContainsFunc(words[i+1:], func(script string) bool { return slices.ContainsFunc(commands(script), usesSudo) })
		case !slices.Contains(prefixes, name) && !strings.Contains(word, "=") && strings.IndexAny(word, "-0123456789") != 0:
			return false // The word is another program's name, and not a variable, an option or a number.
		}
	}
	return false
}

// commands splits a script into commands and their words, without quotes and comments.
func commands(script string) (all [][]string) {
	var words []string
	var word []byte
	var quote byte
	endWord := func() {
		if len(word) > 0 {
			words, word = append(words, string(word)), nil
		}
	}
	script += "\n"
	for i := 0; i < len(script); i++ {
		switch c := script[i]; {
		case c == '\\' && quote != '\'':
			if i++; script[i] != '\n' {
				word = append(word, script[i])
			}
		case quote != 0 && c == quote:
			quote = 0
		case quote == '"' && strings.HasPrefix(script[i:], "$("):
			inner, _, _ := strings.Cut(script[i+2:], ")")
			all = append(all, commands(inner)...)
			i += 1 + len(inner)
		case quote != 0:
			word = append(word, c)
		case c == '"' || c == '\'':
			quote = c
		case c == '#' && len(word) == 0:
			i += strings.IndexByte(script[i:], '\n') - 1
		case c == ' ' || c == '\t':
			endWord()
		case strings.IndexByte("\n;&|()`", c) >= 0:
			endWord()
			all, words = append(all, words), nil
		default:
			word = append(word, c)
		}
	}
	endWord()
	return append(all, words)
}
