// This file decides which variables of an application's .env file are secrets, and which must not reach the service at all.

package servicecmd

import (
	"net/url"
	"slices"
	"strings"

	"github.com/forgeyard/forgeyard/roles/service/model"
	"github.com/forgeyard/forgeyard/transport/lazyregexp"
)

var (
	secretName = lazyregexp.New(`(?i)KEY|SECRET|TOKEN|PASS|PWD|CRED|SALT|PEPPER|PRIVATE|SIGN|AUTH$|AUTHORIZ|HOOK|DSN|LICEN[CS]E|HASH|HMAC|SEED|` +
		`MNEMONIC|PHRASE|COOKIE$|JWT$|(^|_)(AUTH|PW|PSK|PIN|OTP|CODE|SK|PAT)(_|$)`)
	// settingName matches the name of a setting about a secret, such as TOKEN_TTL.
	settingName = lazyregexp.New(`(?i)_(TTL|EXPIRES_IN|EXPIRY|LIFETIME|TIMEOUT|LENGTH|ROUNDS|ALGORITHM|DRIVER|PROVIDER|ENABLED|FILE|PATH)$`)
	plainText   = lazyregexp.New(`^[[:alnum:][:^ascii:] _.,:/@<>*'()+-]{0,200}$`)
	word        = lazyregexp.New(`[\pL\pN]+`)
	// ordinaryWord matches words such as production, CamelCase, 5432, 30d and web01, but not random characters.
	ordinaryWord = lazyregexp.New(`^(\p{Ll}{1,14}|\p{Lu}{1,14}|(\p{Lu}\p{Ll}{1,13}){1,2}|\d{1,9}|\d{1,5}\pL{1,3}|\pL{1,10}\d{1,2}|\pL{1,4}|\p{Lo}+)$`)
	localAddress = lazyregexp.New(`(?i)(^|[/@=])(localhost|127\.0\.0\.1)([:/; ]|$)`)
)

// IsPlainVariable reports whether a variable can be shown to everybody who may read its environment. In doubt it is a secret.
func IsPlainVariable(name, value string) bool {
	if slices.Contains([]string{"true", "false", "yes", "no", "on", "off", "null", "0", "1"}, strings.ToLower(value)) {
		return true
	}
	if secretName.MatchString(name) && !settingName.MatchString(name) || !plainText.MatchString(value) {
		return false
	}
	// Credentials precede an @, also in addresses that are no URLs, as in user:password@tcp(db)/shop.
	if user, _, found := strings.Cut(value, "@"); found && strings.ContainsAny(user, ":/") {
		return false
	}
	// The path of a URL often is the secret, as with a monitor's or a chat's.
	if u, err := url.Parse(value); err == nil && u.Host != "" && len(u.Path) > 24 {
		return false
	}
	return !slices.ContainsFunc(word().FindAllString(value, -1), func(w string) bool { return !ordinaryWord.MatchString(w) })
}

var (
	backupName  = lazyregexp.New(`^(BACKUP_)?RESTIC_|^BACKUP_(AWS|B2|AZURE|OS|ST)_`)
	storageName = lazyregexp.New(`^(AWS|B2|AZURE|OS|ST)_`)
)

// WhyReserved says why a variable of a file must not be passed to an environment's service, or returns "". file holds all the file's variables.
func WhyReserved(s model.Settings, name string, file map[string]string) string {
	for host := range s.Uses {
		if prefix := strings.ToUpper(strings.ReplaceAll(host, "-", "_")); name == prefix+"_HOST" || name == prefix+"_PORT" {
			return "uses." + host + " in the environment's file sets it"
		}
	}
	switch ofBackup := s.Backup != nil && slices.Contains(s.Backup.Secrets, name); {
	case name == "PORT" || strings.HasPrefix(name, "FORGEYARD_"):
		return "the host sets it"
	case ofBackup && storageName.MatchString(name):
		return "the backup has a key of that name; if the application needs its own, rename the backup's to BACKUP_" + name
	case ofBackup || backupName.MatchString(name):
		return "the name belongs to the backup, whose keys must not reach the application"
	case storageName.MatchString(name) && file["RESTIC_PASSWORD"] != "":
		return "the file has RESTIC_PASSWORD, so this may be a key of the backup"
	case s.Access != nil && s.Access.PasswordSecret == name:
		return "the secret of that name is the site's password"
	}
	return ""
}
