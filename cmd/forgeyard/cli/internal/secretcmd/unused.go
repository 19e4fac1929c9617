// This file advises the user about secrets that no process will get.

package secretcmd

import (
	"fmt"
	"maps"
	"regexp"
	"slices"
	"strings"

	"github.com/forgeyard/forgeyard/cmd/forgeyard/cli/internal/servicecmd"
	"github.com/forgeyard/forgeyard/roles/secret/model"
	service "github.com/forgeyard/forgeyard/roles/service/model"
)

// These patterns recognize backup keys and site passwords by their names, because they are often stored before any setting refers to them.
var (
	backupKey    = regexp.MustCompile(`^(RESTIC|BACKUP)_`)
	storageKey   = regexp.MustCompile(`^(AWS|B2|AZURE|OS|ST)_`)
	sitePassword = regexp.MustCompile(`(?i)(^|_)(SITE|ACCESS|STAGING|PREVIEW|VISITOR|BASIC_?AUTH|HTTP_?AUTH)_?(PASSWORD|PASSWD|PASS|PW)$`)
)

// notesOnUnused returns notes about the environment's secrets that no process receives. Obvious backup keys are not reported. The notes
// suggest a command for passing the secrets to the application, but omit from it any secret that might be a backup key or a site password.
// The command also omits the names that the environment's settings reserve.
func notesOnUnused(settings service.Settings, secrets []model.Secret) []string {
	environment := settings.Name
	if slices.ContainsFunc(secrets, func(x model.Secret) bool { return isMisnamedPassword(settings, x.Name) }) {
		return []string{"warning: the backup does not get these values, because its secrets begin with BACKUP_; " +
			"to store them: forgeyard env backup " + environment + " --secrets FILE"}
	}
	var unused []string
	for _, x := range secrets {
		if len(x.UsedBy) == 0 && !backupKey.MatchString(x.Name) {
			unused = append(unused, x.Name)
		}
	}
	if environment == "" || len(unused) == 0 || environment == service.PreviewSecrets(settings.Project()) {
		return nil
	}
	notes := []string{fmt.Sprintf("no process will get %s, unless the next release's service.yaml has the name under secrets", strings.Join(unused, ", "))}
	pass := "forgeyard env var set " + environment + " --stored-secret "
	unused = slices.DeleteFunc(unused, func(name string) bool {
		reason := servicecmd.WhyReserved(settings, name, nil)
		if reason != "" {
			notes = append(notes, fmt.Sprintf("%s cannot be passed on: %s", name, reason))
		}
		return reason != ""
	})
	doubtful := func(name string) bool { return storageKey.MatchString(name) || sitePassword.MatchString(name) }
	if advised := slices.DeleteFunc(slices.Clone(unused), doubtful); len(advised) > 0 {
		notes = append(notes, "to pass what is meant for the application: "+pass+strings.Join(advised, ","))
	}
	if slices.ContainsFunc(unused, storageKey.MatchString) {
		notes = append(notes, "a backup's keys belong under backup.secrets; to pass a storage key of the application itself: "+pass+"NAME")
	}
	if i := slices.IndexFunc(unused, sitePassword.MatchString); i >= 0 {
		notes = append(notes, fmt.Sprintf("a site's password protects nothing until the environment's file has: access: {password_secret: %s}", unused[i]))
	}
	return notes
}

// isMisnamedPassword reports whether a secret is restic's password, under another name than the backup reads.
func isMisnamedPassword(settings service.Settings, name string) bool {
	isPrefixed := settings.Backup != nil && slices.Contains(settings.Backup.Secrets, "BACKUP_"+name)
	return isPrefixed && name == "RESTIC_PASSWORD"
}

// noteOnPlain returns a note if a file seems to be an application's .env, whose ordinary values the logs would mask. Otherwise it returns "".
func noteOnPlain(environment string, values map[string]string) string {
	plain := slices.DeleteFunc(slices.Sorted(maps.Keys(values)), func(name string) bool {
		return !servicecmd.IsPlainVariable(name, values[name]) || servicecmd.WhyReserved(service.Settings{}, name, values) != ""
	})
	if environment == "" || len(plain) == 0 {
		return ""
	}
	return fmt.Sprintf("note: logs mask the value of each secret that a service gets, also of %s; "+
		"to keep such values plain, remove these secrets, and use env var import",
		strings.Join(plain, ", "))
}
