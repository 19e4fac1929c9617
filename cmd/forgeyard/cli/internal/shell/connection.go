// This file saves a fleet's address for later commands, on a machine that does not have the fleet folder.

package shell

import (
	"cmp"
	"context"
	"errors"
	"fmt"
	"io/fs"
	"net/url"
	"os"
	"path/filepath"
	"strings"

	"github.com/forgeyard/forgeyard/cmd/forgeyard/cli/internal/fleetchoice"
	"github.com/forgeyard/forgeyard/roles/client"
	"github.com/forgeyard/forgeyard/transport/textfile"
)

// Connection holds a fleet's address and token, as saved by `forgeyard connect`.
type Connection struct {
	Address string // an https:// URL, or an http:// URL on loopback
	Cluster string // the cluster's id; empty if Token lacks permission to read it
	Token   client.Token
}

// ClientOf returns an API client for an address and token that have not been saved yet. The client
// sends no certificate, so a successful call proves that the token is valid.
func (a *App) ClientOf(ctx context.Context, c Connection) (*client.Client, error) {
	shown := credentials{ca: a.Shown.ca}
	security, err := UntilInterrupted(ctx, func() (client.Security, error) { return shown.read(IO{}) })
	if err != nil {
		return nil, err
	}
	security.Token = c.Token
	return client.NewSecured([]string{c.Address}, security)
}

// GivenToken returns the token from --token-file, or "". It ignores environment variables, because a token there may belong to another fleet.
func (a *App) GivenToken() (client.Token, error) { return ReadToken(a.Shown.TokenFile, "") }

// RememberConnection saves c and the CA certificate from --ca as the default for this user's commands.
// If a different fleet was the default before, it returns that fleet.
func (a *App) RememberConnection(c Connection) (replaced string, err error) {
	if a.configPath("fleet") == "" {
		return "", errors.New("HOME is not set")
	}
	if before := cmp.Or(a.RememberedFleet(), a.rememberedConnection().Address); before != c.Address {
		replaced = before
	}
	if err := a.storeAuthority(c.Address); err != nil {
		return "", fmt.Errorf("store the CA certificate: %w", err)
	}
	if err := replacePrivate(a.endpointFile("logins", c.Address), string(c.Token)+"\n"); err != nil {
		return "", fmt.Errorf("store the token: %w", err)
	}
	return replaced, replacePrivate(a.configPath("fleet"), strings.TrimSpace(c.Address+" "+c.Cluster)+"\n")
}

func (a *App) storeAuthority(address string) error {
	file := a.endpointFile("authorities", address)
	if a.Shown.ca == "" {
		if err := os.Remove(file); !errors.Is(err, fs.ErrNotExist) {
			return err
		}
		return nil
	}
	text, err := textfile.Read(a.Shown.ca)
	if err != nil {
		return err
	}
	return replacePrivate(file, string(text))
}

// rememberedConnection returns the connection that `forgeyard connect` has saved, without its token. It returns
// the zero value if nothing is saved, or if the saved default is a fleet folder rather than an address.
func (a *App) rememberedConnection() (c Connection) {
	if text := a.remembered(); isAddress(text) {
		c.Address, c.Cluster, _ = strings.Cut(text, " ")
	}
	return c
}

func isAddress(remembered string) bool {
	return strings.HasPrefix(remembered, "https://") || strings.HasPrefix(remembered, "http://")
}

func (c Connection) fleet() fleetchoice.Fleet {
	return fleetchoice.Fleet{Source: fleetchoice.Remembered, Endpoints: []string{c.Address}, Cluster: c.Cluster, ByName: true}
}

// storedAuthority returns the path of the CA certificate that forgeyard connect has stored for an address, or "".
func (a *App) storedAuthority(address string) string {
	file := a.endpointFile("authorities", address)
	if _, err := os.Stat(file); err != nil {
		return ""
	}
	return file
}

// endpointFile returns the path of the file in which the CLI saves data about an API endpoint. The file is in
// the given subfolder of the user's configuration directory. It returns "" if the user has no home directory.
func (a *App) endpointFile(folder, endpoint string) string {
	dir := a.configPath(folder)
	if dir == "" {
		return ""
	}
	return filepath.Join(dir, url.QueryEscape(strings.ToLower(strings.TrimRight(endpoint, "/"))))
}

// Overrides lists the environment variables that are set and would override the connection that `forgeyard connect` has saved.
func (a *App) Overrides() (names []string) {
	for _, name := range []string{"FORGEYARD_ENDPOINTS", "FORGEYARD_TOKEN", "FORGEYARD_TOKEN_FILE", "FORGEYARD_CA", "FORGEYARD_CERT", "FORGEYARD_CERT_KEY"} {
		if a.IO.Getenv(name) != "" {
			names = append(names, name)
		}
	}
	return names
}
