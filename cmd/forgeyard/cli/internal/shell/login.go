// This file saves logins in one private file for each endpoint, so that a token is only sent where it came from.

package shell

import (
	"errors"
	"fmt"
	"io/fs"
	"os"
	"path/filepath"
	"strings"

	"github.com/forgeyard/forgeyard/roles/client"
)

// LoginFiles returns the path of the saved-token file for each endpoint that needs a token. It returns none if there is no home directory.
func (a *App) LoginFiles() (files []string) {
	for _, endpoint := range a.EndpointNames() {
		if file := a.endpointFile("logins", endpoint); file != "" && !strings.HasPrefix(endpoint, "unix:") {
			files = append(files, file)
		}
	}
	return files
}

// SavedLogin returns the token saved by `forgeyard login` or `forgeyard connect`. It returns "" unless the same token is saved for every endpoint.
func (a *App) SavedLogin() (saved client.Token) {
	for _, file := range a.LoginFiles() {
		token, err := ReadToken(file, "")
		if err != nil || saved != "" && token != saved {
			return ""
		}
		saved = token
	}
	return saved
}

// SaveLogin replaces the saved token of every endpoint.
func (a *App) SaveLogin(token string) error {
	for _, file := range a.LoginFiles() {
		if err := replacePrivate(file, token+"\n"); err != nil {
			return fmt.Errorf("save the login: %w", err)
		}
	}
	return nil
}

// ForgetLogin deletes the saved token of every endpoint.
func (a *App) ForgetLogin() error {
	for _, file := range a.LoginFiles() {
		if err := os.Remove(file); err != nil && !errors.Is(err, fs.ErrNotExist) {
			return fmt.Errorf("delete the login: %w", err)
		}
	}
	return nil
}

func replacePrivate(file, text string) error {
	if err := os.MkdirAll(filepath.Dir(file), 0o700); err != nil {
		return err
	}
	f, err := os.CreateTemp(filepath.Dir(file), ".new") // CreateTemp uses mode 0600, which keeps the token private.
	if err != nil {
		return err
	}
	defer os.Remove(f.Name()) // After a successful rename there is nothing left to remove.
	_, err = f.WriteString(text)
	if err := errors.Join(err, f.Close()); err != nil {
		return err
	}
	return os.Rename(f.Name(), file)
}
