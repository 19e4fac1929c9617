// This file makes sure that each parameter about TLS is obeyed or refused.

package pgurl

import (
	"fmt"
	"maps"
	"slices"
	"strings"
)

// modes lists libpq's values of sslmode, from the weakest to the strongest.
var modes = []string{"disable", "allow", "prefer", "require", "verify-ca", "verify-full"}

// libpqTLS lists libpq's own keys that mention TLS.
var libpqTLS = []string{
	"sslmode", "sslnegotiation", "sslcompression", "sslcert", "sslkey", "sslpassword", "sslcertmode", "sslrootcert",
	"sslcrl", "sslcrldir", "sslsni", "ssl_min_protocol_version", "ssl_max_protocol_version",
}

// modeWords maps the words with which other drivers choose a mode, after fold, to libpq's.
var modeWords = map[string]string{
	"true": "require", "1": "require", "on": "require", "yes": "require", "required": "require",
	"noverify": "require", "skipverify": "require", "false": "disable", "0": "disable", "off": "disable",
	"no": "disable", "disabled": "disable", "preferred": "prefer", "verifyidentity": "verify-full",
}

// nonValidating is the value of JDBC's sslfactory that turns the check of the certificate off.
const nonValidating = "org.postgresql.ssl.NonValidatingFactory"

func mentionsTLS(key string) bool {
	return strings.Contains(fold(key), "ssl") || strings.Contains(fold(key), "tls")
}

// fold removes the differences between spellings such as ssl-mode, ssl_mode and sslMode.
func fold(word string) string {
	return strings.NewReplacer("-", "", "_", "").Replace(strings.ToLower(word))
}

// modeOf returns the mode that a parameter asks for, or "" if it asks for none. The result known is false if the
// parameter cannot be translated.
func modeOf(key, value string) (mode string, known bool) {
	switch fold(key) {
	case "sslmode", "ssl", "tls", "tlsmode", "usessl", "requiressl":
		if i := slices.IndexFunc(modes, func(m string) bool { return fold(m) == fold(value) }); i >= 0 {
			return modes[i], true
		}
		if value == "" {
			return "require", true
		}
		mode, known = modeWords[fold(value)]
		return mode, known
	case "sslaccept": // Prisma
		if value == "strict" {
			return "verify-full", true
		}
		return "", value == "accept_invalid_certs"
	case "sslfactory": // JDBC
		return "", value == nonValidating
	}
	return "", false
}

// Mode returns the strongest sslmode that any parameter asks for, or "". It skips those that it cannot translate.
func (p Parameters) Mode() (strongest string) {
	for key, value := range p {
		if mode, _ := modeOf(key, value); slices.Index(modes, mode) > slices.Index(modes, strongest) {
			strongest = mode
		}
	}
	if strongest == "" && p["sslrootcert"] == "system" {
		return "verify-full"
	}
	return strongest
}

// applyJDBCDefaults spells out that ssl=true makes JDBC's driver check the certificate and the host's name.
func (p Parameters) applyJDBCDefaults() {
	if p["ssl"] == "true" && p["sslmode"] == "" && p["sslfactory"] != nonValidating {
		p["sslmode"] = "verify-full"
	}
}

func (p Parameters) translateTLS() error {
	mode := p.Mode()
	for _, key := range slices.Sorted(maps.Keys(p)) {
		if !mentionsTLS(key) || key != "sslmode" && slices.Contains(libpqTLS, key) {
			continue
		}
		if _, known := modeOf(key, p[key]); !known {
			return fmt.Errorf("its parameter %.40q cannot be obeyed; ask for TLS with sslmode=require, "+
				"sslmode=verify-ca or sslmode=verify-full", key)
		}
		delete(p, key)
	}
	if mode != "" {
		p["sslmode"] = mode
	}
	return nil
}
