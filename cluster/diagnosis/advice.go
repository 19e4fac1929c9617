// This file finds the shell commands in a text of advice, so that they can be shown in a form that people can copy.

package diagnosis

import "regexp"

// AdvicePart is a command, or the prose between commands.
type AdvicePart struct {
	Text    string
	Command bool
}

// These patterns find a suggested shell command in a message. A command starts at the beginning of the
// text or of a clause, and extends to the end of that clause.
var (
	commandStart = regexp.MustCompile(`(?:^|: |\b(?:then|or|run|with) )((?:forgeyard|systemctl) [a-z]|sudo (?:rm|du|journalctl|apt-get clean)\b)`)
	commandEnd   = regexp.MustCompile(`[;,.:]\s| \(|\)|\n|\.?$`)
)

// SplitAdvice splits a finding's fix or evidence into prose and commands. Together the parts are the whole text.
func SplitAdvice(text string) (parts []AdvicePart) {
	for text != "" {
		match := commandStart.FindStringSubmatchIndex(text)
		if match == nil {
			return append(parts, AdvicePart{Text: text})
		}
		start := match[2]
		end := start + commandEnd.FindStringIndex(text[start:])[0]
		if start > 0 {
			parts = append(parts, AdvicePart{Text: text[:start]})
		}
		parts = append(parts, AdvicePart{Text: text[start:end], Command: true})
		text = text[end:]
	}
	return parts
}
