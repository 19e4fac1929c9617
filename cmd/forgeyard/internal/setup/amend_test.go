// This file tests how a repeated init --server adds to settings.ron.

package setup

import (
	"os"
	"path/filepath"
	"strings"
	"testing"

	"github.com/stretchr/testify/require"

	"github.com/forgeyard/forgeyard/transport/pki"
)

func TestRepeatedInitAddsOnlyMissingSettings(t *testing.T) {
	const own = `    notify: (receivers: [Slack(name: "team", url: "https://chat.example.org/own")]),` + "\n"
	for name, c := range map[string]struct{ edit, receiver string }{
		"as init wrote them": {"", "chat"},
		"with a comment":     {"    // notify: (receivers: []),\n", "chat"},
		"with a heartbeat":   {`    notify: (heartbeat: File("/etc/forgeyard/heartbeat.url")),` + "\r\n", "chat"},
		"with another chat":  {own, "team"},
	} {
		t.Run(name, func(t *testing.T) {
			dir := t.TempDir()
			ca, err := pki.NewAuthority(pkiDir(dir), pki.AuthorityOptions{})
			require.NoError(t, err)
			_, err = Database{Admin: "postgres://db", Name: "shop"}.SQL(dir)
			require.NoError(t, err)
			f := Init{Fleet: Fleet{Dir: dir, Hosts: []string{"server.example.org"}}, Name: "shop", Binary: ownerFile(dir), Amend: true}
			_, err = f.WriteFiles(ca, true)
			require.NoError(t, err)
			text, err := os.ReadFile(settingsFile(dir))
			require.NoError(t, err)
			require.NoError(t, os.WriteFile(settingsFile(dir), []byte(strings.Replace(string(text), "    log:", c.edit+"    log:", 1)), 0o600))

			f.ACMEEmail, f.ChatURL = "ops@example.org", "https://chat.example.org/hook"
			for _, f.HeartbeatURL = range []string{"https://monitor.example.org/typo", "https://monitor.example.org/ping"} {
				folder, err := f.WriteFiles(ca, false)
				require.NoError(t, err)
				cfg, err := Settings(folder)
				require.NoError(t, err)
				require.Equal(t, LetsEncrypt, cfg.ACME.Directory)
				require.Len(t, cfg.Notify.Receivers, 1)
				require.Equal(t, c.receiver, cfg.Notify.Receivers[0].Name)
				url, err := os.ReadFile(filepath.Join(dir, "files", "daemon", filepath.Base(cfg.Notify.Heartbeat.Name)))
				require.NoError(t, err)
				require.Equal(t, f.HeartbeatURL+"\n", string(url))
			}
		})
	}
}

func TestRepeatedInitRenamesTheConsoleAndKeepsItsAllowedAddresses(t *testing.T) {
	const name = `name: "new.example.org"`
	for before, want := range map[string]string{
		"(\n    cluster: (name: \"shop\"),\n)":                             "(\n    console: (" + name + "),\n    cluster: (name: \"shop\"),\n)",
		"(\n    // console: (name: \"old\"),\n)":                           "(\n    console: (" + name + "),\n    // console: (name: \"old\"),\n)",
		"(\n    console: (name: \"old\", addresses: [\"10.0.0.0/8\"]),\n)": "(\n    console: (" + name + ", addresses: [\"10.0.0.0/8\"]),\n)",
		"(\n    console: (),\n    cluster: (name: \"shop\"),\n)":           "(\n    console: (" + name + ", ),\n    cluster: (name: \"shop\"),\n)",

		"(\r\n  console : (\r\n    // name: \"older\" (2025)\r\n    addresses: [\"10.0.0.0/8\"],\r\n    name : \"old\",\r\n  ),\r\n)": "" +
			"(\r\n  console : (\r\n    // name: \"older\" (2025)\r\n    addresses: [\"10.0.0.0/8\"],\r\n    " + name + ",\r\n  ),\r\n)",
	} {
		f := Init{Console: "new.example.org"}
		require.Equal(t, want, f.amended(before))
		require.Equal(t, want, f.amended(want))
		require.Equal(t, before, Init{}.amended(before), "an omitted flag removes nothing")
	}
}
