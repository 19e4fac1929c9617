// This file handles the artifact store's settings in a fleet folder, including the S3 keys that the daemons use.

package setup

import (
	"fmt"
	"net/url"
	"path/filepath"
	"strconv"
	"strings"

	"github.com/forgeyard/forgeyard/cluster/config/userinput"
	"github.com/forgeyard/forgeyard/transport/textfile"
)

// StoreURL returns the daemons' setting cas.url.
func StoreURL(f Fleet) string {
	_, cfg, _ := f.HostFiles().settingsOf(f.HostFiles().page(f.Hosts[0])) // The error is ignored, because Open has validated the settings.
	return cfg.CAS.URL
}

// MoveStore changes cas.url in settings.ron, and keeps the rest of that file as it is.
func MoveStore(f Fleet, address string) error {
	if StoreURL(f) == address {
		return nil
	}
	old := strconv.Quote(StoreURL(f))
	for _, host := range f.Hosts {
		for _, file := range f.HostFiles().Overrides(host) {
			if err := replaceText(file, old, strconv.Quote(address)); err != nil {
				return err
			}
		}
	}
	if err := replaceText(settingsFile(f.Dir), old, strconv.Quote(address)); err != nil {
		return err
	}
	if StoreURL(f) != address {
		return errFolder.Because("cas.url cannot be changed, because settings.ron does not have the text %s exactly once", old).
			Hinted("write the setting in that form, and take a new backup")
	}
	return nil
}

// replaceText replaces old by text in a file, which must contain old exactly once.
func replaceText(file, old, text string) error {
	raw, err := textfile.Read(file)
	content := string(userinput.Text(raw))
	if err != nil || strings.Count(content, old) != 1 {
		return err
	}
	return replace(file, []byte(strings.Replace(content, old, text, 1)), 0o600)
}

func environmentFile(f Fleet) string { return filepath.Join(f.Dir, "files", "daemon", "environment") }

// DaemonVariables returns the variables of files/daemon/environment that have single-line values.
func DaemonVariables(f Fleet) map[string]string {
	// The error is ignored, because the file is optional and Open has already read it.
	text, _ := textfile.Read(environmentFile(f))
	variables := map[string]string{}
	for line := range strings.Lines(string(userinput.Text(text))) {
		if name, value, found := strings.Cut(line, "="); found {
			variables[strings.TrimSpace(name)] = strings.Trim(strings.TrimSpace(value), `"'`)
		}
	}
	return variables
}

var bucketVariables = []string{
	"AWS_ACCESS_KEY_ID", "AWS_SECRET_ACCESS_KEY", "AWS_SESSION_TOKEN", "AWS_REGION", "AWS_DEFAULT_REGION",
}

// BucketVariables returns the S3 credentials that the daemons will have after ShareBackupKeys.
func BucketVariables(f Fleet, r Recovery) map[string]string {
	have, variables := DaemonVariables(f), map[string]string{}
	for _, name := range bucketVariables {
		if variables[name] = have[name]; have[name] == "" && have["AWS_ACCESS_KEY_ID"] == "" {
			variables[name] = r.Secrets[name]
		}
	}
	return variables
}

// ShareBackupKeys gives the daemons the S3 credentials of the fleet's backup, unless they already have their own. It reports whether it has done so.
func ShareBackupKeys(f Fleet, r Recovery) (bool, error) {
	have := DaemonVariables(f)
	if have["AWS_ACCESS_KEY_ID"] != "" || r.Secrets["AWS_ACCESS_KEY_ID"] == "" {
		return false, nil
	}
	// The error is ignored, because the file is optional and Open has already read it.
	text, _ := textfile.Read(environmentFile(f))
	text = append(userinput.Text(text), "\n# The keys of the artifact store, copied from the fleet's backup.\n"...)
	for _, name := range bucketVariables {
		if value := r.Secrets[name]; value != "" && have[name] == "" {
			text = fmt.Appendf(text, "%s='%s'\n", name, value)
		}
	}
	return true, replace(environmentFile(f), text, 0o600)
}

// Store returns the directory of the daemons' artifact store, or "" if they use a bucket or no store.
func (f Fleet) Store() string { return directoryOf(StoreURL(f)) }

func directoryOf(storeURL string) string {
	if u, err := url.Parse(storeURL); err == nil && u.Scheme == "file" && len(u.Path) > 1 {
		return filepath.Clean(u.Path)
	}
	return ""
}
