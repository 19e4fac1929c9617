// This file updates an existing settings.ron when `forgeyard init` is run again. It can add an ACME
// account, a chat webhook, a heartbeat URL or the console's domain name.

package setup

import (
	"cmp"
	"errors"
	"path/filepath"
	"regexp"
	"strconv"
	"strings"

	"github.com/forgeyard/forgeyard/cluster/config"
	"github.com/forgeyard/forgeyard/cluster/config/userinput"
	"github.com/forgeyard/forgeyard/transport/textfile"
)

// LetsEncrypt is the default ACME directory.
const LetsEncrypt = "https://acme-v02.api.letsencrypt.org/directory"

// ACME returns the value of the setting acme.
func (f Init) ACME() string {
	return "(email: " + strconv.Quote(f.ACMEEmail) + ", directory: " + strconv.Quote(cmp.Or(f.ACMEDirectory, LetsEncrypt)) + ")"
}

// notifyFields gives the `notify` setting that reads each URL file. The files are those that urlFiles returns.
var notifyFields = []struct{ file, name, value string }{
	{"chat.url", "receivers", `[Slack(name: "chat", url_from: File("/etc/forgeyard/chat.url"))]`},
	{"heartbeat.url", "heartbeat", `File("/etc/forgeyard/heartbeat.url")`},
}

var (
	commentLine   = regexp.MustCompile(`(?m)^\s*//.*$`)
	settingsStart = regexp.MustCompile(`(?m)^\(`)
	notifyStart   = regexp.MustCompile(`(?m)^\s*notify\s*:\s*\(`)
	consoleStart  = regexp.MustCompile(`(?m)^\s*console\s*:\s*\(`)
	// consoleName finds the field `name` in the `console` section of settings.ron. Its capture group is
	// the text from the start of the section up to that field.
	consoleName = regexp.MustCompile(`(?m)(^\s*console\s*:\s*\((?://.*\n|[^)/]|/\d)*?)\bname\s*:\s*"[^"]*"`)
)

func hasField(text, name string) bool {
	return regexp.MustCompile(`\b` + name + `\s*:`).MatchString(commentLine.ReplaceAllString(text, ""))
}

// insertAfter inserts a text after the match of a pattern. It changes nothing if the pattern does not match.
func insertAfter(text string, pattern *regexp.Regexp, addition string) string {
	if at := pattern.FindStringIndex(text); at != nil {
		return text[:at[1]] + addition + text[at[1]:]
	}
	return text
}

// amended returns the settings text with the missing fields added. The only existing field that it changes is the console's name.
func (f Init) amended(text string) string {
	for _, field := range notifyFields {
		if f.urlFiles()[field.file] == "" || hasField(text, field.name) {
			continue
		}
		if !hasField(text, "notify") {
			text = insertAfter(text, settingsStart, "\n    notify: (\n    ),")
		}
		text = insertAfter(text, notifyStart, "\n        "+field.name+": "+field.value+",")
	}
	if f.ACMEEmail != "" && !hasField(text, "acme") {
		text = insertAfter(text, settingsStart, "\n    acme: "+f.ACME()+",")
	}
	return f.withConsole(text)
}

func (f Init) consoleField() string { return "name: " + strconv.Quote(f.Console) }

// withConsole returns the settings text with console.name set to f.Console. It keeps any existing console.addresses.
func (f Init) withConsole(text string) string {
	switch {
	case f.Console == "":
		return text
	case consoleName.MatchString(text):
		return consoleName.ReplaceAllString(text, "${1}"+f.consoleField())
	case hasField(text, "console"):
		return insertAfter(text, consoleStart, f.consoleField()+", ")
	}
	return insertAfter(text, settingsStart, "\n    console: ("+f.consoleField()+"),")
}

// amendSettings adds the missing fields to settings.ron. It also updates the files with the notification URLs that the settings refer to.
func (f Init) amendSettings() error {
	raw, err := textfile.Read(settingsFile(f.Dir))
	if err != nil {
		return err
	}
	before := string(userinput.Text(raw))
	after := f.amended(before)
	for name, url := range f.urlFiles() {
		if strings.Contains(after, `"/etc/forgeyard/`+name+`"`) {
			err = errors.Join(err, replace(filepath.Join(f.Dir, "files", "daemon", name), []byte(url+"\n"), 0o600))
		}
	}
	if err != nil || after == before {
		return err
	}
	return replace(settingsFile(f.Dir), []byte(after), 0o600)
}

// HasSettings reports whether `forgeyard init` has written the settings file into dir. If so, it has also prepared the database.
func HasSettings(dir string) bool { return exists(settingsFile(dir)) }

// Settings returns the settings of the folder's first daemon.
func Settings(f Fleet) (config.Config, error) {
	_, cfg, err := f.HostFiles().settingsOf(f.HostFiles().page(f.Hosts[0]))
	return cfg, err
}
