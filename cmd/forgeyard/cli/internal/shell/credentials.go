// This file reads credentials from files and environment variables. No flag takes the secret itself.

package shell

import (
	"crypto/x509"
	"encoding/pem"
	"errors"
	"io/fs"
	"strings"

	"github.com/spf13/pflag"

	"github.com/forgeyard/forgeyard/cluster/access/token"
	"github.com/forgeyard/forgeyard/cluster/config/userinput"
	"github.com/forgeyard/forgeyard/roles/client"
	"github.com/forgeyard/forgeyard/transport/pki"
	"github.com/forgeyard/forgeyard/transport/textfile"
)

// credentials holds the paths of the credential files that the flags name.
type credentials struct{ TokenFile, ca, cert, certKey string }

func (c *credentials) flags(f *pflag.FlagSet) {
	f.StringVar(&c.TokenFile, "token-file", "", "`file` with an API token (default $FORGEYARD_TOKEN_FILE, or the token itself in $FORGEYARD_TOKEN)")
	f.StringVar(&c.ca, "ca", "", "`file` with the cluster's ca.crt, or the authority of an ordinary certificate (default $FORGEYARD_CA, then the system's)")
	f.StringVar(&c.cert, "cert", "", "`file` with an admin certificate (default $FORGEYARD_CERT)")
	f.StringVar(&c.certKey, "cert-key", "", "`file` with its key (default $FORGEYARD_CERT_KEY)")
}

// read loads the credentials that the flags name, or else those from the environment variables.
func (c *credentials) read(in IO) (s client.Security, err error) {
	or := func(flag, env string) string {
		if flag != "" {
			return flag
		}
		return userinput.Path(strings.TrimSpace(in.Getenv(env)))
	}
	if s.Token, err = ReadToken(or(c.TokenFile, "FORGEYARD_TOKEN_FILE"), in.Getenv("FORGEYARD_TOKEN")); err != nil {
		return s, err
	}
	if file := or(c.ca, "FORGEYARD_CA"); file != "" {
		text, err := textfile.Read(file)
		if err != nil {
			return s, Usagef(Readable(err, "give the cluster's ca.crt"), "--ca: %s", err.Error())
		}
		if s.Authorities, s.Roots, err = parseAuthorities(userinput.Text(text)); err != nil {
			return s, Usagef("give either the cluster's ca.crt or ordinary authorities; in a CI job, check the variable from which the file is written",
				"--ca: %s: %v", file, err)
		}
	}
	cert, key := or(c.cert, "FORGEYARD_CERT"), or(c.certKey, "FORGEYARD_CERT_KEY")
	switch {
	case cert == "" && key == "":
		return s, nil
	case cert == "" || key == "":
		return s, Usagef("give both", "--cert and --cert-key must be given together")
	}
	pair, err := textfile.ReadKeyPair(cert, key)
	if err != nil {
		return s, Usagef(Readable(err, "issue one with: forgeyard pki issue admin NAME"), "--cert: %s", err.Error())
	}
	s.Certificate = &pair
	return s, nil
}

// parseAuthorities parses PEM-encoded CA certificates. If any of them is a Forgeyard cluster CA, the
// whole file must pass the stricter pki.ParseAuthorities. Otherwise they are returned as an ordinary
// certificate pool. Appending an ordinary CA to a cluster's ca.crt therefore cannot weaken verification.
func parseAuthorities(text []byte) (*pki.Authorities, *x509.CertPool, error) {
	ofCluster := false
	for block, rest := pem.Decode(text); block != nil && !ofCluster; block, rest = pem.Decode(rest) {
		_, err := pki.ParseAuthorities(pem.EncodeToMemory(block))
		ofCluster = err == nil
	}
	if roots := x509.NewCertPool(); !ofCluster && roots.AppendCertsFromPEM(text) {
		return nil, roots, nil
	}
	authorities, err := pki.ParseAuthorities(text)
	return authorities, nil, err
}

// Readable returns the hint to show for an error from reading a file. For a permission error, the hint
// is to fix the file's permissions. For any other error, it is the `otherwise` argument.
func Readable(err error, otherwise string) string {
	if errors.Is(err, fs.ErrPermission) {
		return "let this user read the file, or run as the one it belongs to"
	}
	return otherwise
}

// ReadToken reads the token from a file, or else takes it from the environment. Its errors never quote the token.
func ReadToken(file, env string) (client.Token, error) {
	text := env
	if file != "" {
		b, err := textfile.Read(file)
		if err != nil {
			return "", Usagef(Readable(err, "write one with: forgeyard token create"), "--token-file: %s", err.Error())
		}
		text = string(b)
		if userinput.Token(b) == "" {
			return "", Usagef("write one with: forgeyard token create", "--token-file: %s is empty", file)
		}
	}
	text = strings.TrimPrefix(userinput.Token([]byte(text)), "Bearer ")
	if len(text) > token.MaxSize || strings.ContainsFunc(text, func(r rune) bool { return r <= ' ' || r > '~' }) {
		return "", Usagef("get one with: forgeyard token create", "the given text is not a token: it is too long, or has spaces or special characters")
	}
	return client.Token(text), nil
}
