// This file finds the shell commands in a message, so that they can be shown in a form that people can copy.
//
// Messages travel as text, also from older daemons. So a command is marked by its place in the sentence, and a test
// checks every message of the product against these rules:
//
//   - It begins the message or a line, or follows a colon or a word such as "run" or "see".
//   - It extends to the end of its clause, or to a word such as "again" or "and". Quoted text belongs to it.

package diagnosis

import (
	"regexp"
	"slices"
	"strings"
)

// AdvicePart is a command, or the prose between commands.
type AdvicePart struct {
	Text    string
	Command bool
}

var (
	// explicitLead ends the prose before a command of any program, and verbalLead that before one which is hard to mistake for prose.
	explicitLead = regexp.MustCompile(`(^ *|: +|\n *)$`)
	verbalLead   = regexp.MustCompile("\\b([Tt]hen|or|[Rr]un|with|[Ss]ee|[Rr]epeat|use) `?$")
	// listLead is all the prose between two commands of a list.
	listLead = regexp.MustCompile("^`?(;|,? and) `?$")

	ownProgram   = regexp.MustCompile(`^((forgeyard|systemctl|journalctl) -*[a-z]|sudo \w)`)
	otherProgram = regexp.MustCompile(`^(\. \S+/env\b|restic -|getent |openssl [a-z]|(podman|docker) (save|network|system) |` +
		`echo \S+ \| |\S*/\w[\w-]*\.sh( |$|[;,.]))`)
	sudoIsSubject = regexp.MustCompile(`^sudo (without|has)\b`)
)

// proseWords end a command of forgeyard. No command has them as a name, except for env maintenance on.
var proseWords = strings.Fields(`after again also and are as at but by can cannot deletes describes does finds first for from has have here
	if in instead is may must needs on once or prints shows so still takes tells that then there to until when which while with without writes wrote`)

// SplitAdvice splits a message into prose and commands. Together the parts are the whole text.
func SplitAdvice(text string) (parts []AdvicePart) {
	prose := 0 // where the present prose begins
	for i := 0; i < len(text); i++ {
		if i > 0 && !strings.ContainsRune(" \n`", rune(text[i-1])) {
			continue
		}
		length := commandAt(text[prose:i], text[i:], prose > 0)
		if length == 0 {
			continue
		}
		if i > prose {
			parts = append(parts, AdvicePart{Text: text[prose:i]})
		}
		parts = append(parts, AdvicePart{Text: text[i : i+length], Command: true})
		prose = i + length
		i = prose
	}
	if prose < len(text) {
		parts = append(parts, AdvicePart{Text: text[prose:]})
	}
	return parts
}

// commandAt returns the length of the command with which text begins, or 0. The lead is the prose since the last command, if there was one.
func commandAt(lead, text string, followsCommand bool) int {
	own := ownProgram.MatchString(text) && !sudoIsSubject.MatchString(text)
	if !own && !otherProgram.MatchString(text) {
		return 0
	}
	explicit := explicitLead.MatchString(lead) && (!followsCommand || strings.Trim(lead, " ") != "")
	if !explicit && !(own && verbalLead.MatchString(lead)) && !(followsCommand && listLead.MatchString(lead)) {
		return 0
	}
	if strings.HasSuffix(lead, "`") {
		text, _, _ = strings.Cut(text, "`")
	}
	// The rule of a firewall has words such as "on" and "to".
	stopsAtProse := strings.HasPrefix(text, "forgeyard ") || !explicit && !strings.HasPrefix(text, "sudo ")
	length, atProse := commandLength(text, stopsAtProse)
	isSubject := strings.TrimSpace(lead) == "" && (atProse || strings.HasPrefix(text[length:], ":"))
	if isSubject || !strings.Contains(text[:length], " ") && own {
		return 0
	}
	return length
}

// commandLength returns the length of a command, and whether a word of prose has ended it.
func commandLength(text string, stopsAtProse bool) (length int, atProse bool) {
	var quote byte
	depth := 0 // of $( )
	for i := 0; i < len(text); i++ {
		c, rest := text[i], text[i+1:]
		endsWord := rest == "" || rest[0] == ' ' || rest[0] == '\n'
		switch {
		case c == '\n':
			return i, false
		case quote != 0:
			if c == quote {
				quote = 0
			}
		case (c == '\'' || c == '"') && strings.IndexByte(rest, c) >= 0:
			quote = c
		case c == '(' && i > 0 && strings.IndexByte("$<", text[i-1]) >= 0:
			depth++
		case c == ')' && depth > 0:
			depth--
		case c == ')', c == ' ' && (endsWord || rest[0] == '('):
			return i, false
		case strings.IndexByte(";,:", c) >= 0 && endsWord, c == '.' && endsWord && i > 0 && text[i-1] != ' ':
			return i, false
		case c == ' ' && strings.HasPrefix(rest, "-- "):
			stopsAtProse = false
		case c == ' ' && stopsAtProse && isProse(text[:i], rest):
			return i, true
		}
	}
	return len(text), false
}

func isProse(command, rest string) bool {
	word, _, _ := strings.Cut(rest, " ")
	word = strings.TrimRight(word, ";,.:")
	return slices.Contains(proseWords, word) && (word != "on" || !strings.HasSuffix(command, " maintenance"))
}
