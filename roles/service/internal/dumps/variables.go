// This file turns the URL of a database elsewhere into the variables of its scripts.

package dumps

import (
	"encoding/pem"
	"errors"
	"fmt"
	"os"
	"strconv"

	"github.com/forgeyard/forgeyard/cluster/config/pgurl"
)

// Linux limits each variable to 128 KiB, and a bundle of authorities is larger. The scripts join three parts.
const authorityPart, maxAuthority = 120 << 10, 3 * authorityPart

func variables(login pgurl.Parameters, authority string) (map[string]string, error) {
	if login["host"]+login["hostaddr"] == "" || login["user"] == "" {
		return nil, errors.New("it lacks the host or the role; write postgres://ROLE:PASSWORD@HOST:PORT/DATABASE")
	}
	env, err := login.Variables()
	if err != nil {
		return nil, err
	}
	if authority == "" && login.TrustsSystem() {
		if authority, err = publicAuthorities(); err != nil {
			return nil, err
		}
	}
	for i, rest := 1, authority; rest != ""; i++ {
		n := min(len(rest), authorityPart)
		env["AUTHORITY_"+strconv.Itoa(i)], rest = rest[:n], rest[n:]
	}
	env["PGDATABASE"] = login.Database()
	env["STEM"] = stem(login.Database())
	return env, nil
}

// publicAuthorities returns the host's certificates without their comments. The official image of PostgreSQL has none.
func publicAuthorities() (string, error) {
	path, err := pgurl.SystemAuthorities()
	if err != nil {
		return "", err
	}
	bundle, err := os.ReadFile(path)
	if err != nil {
		return "", err
	}
	var certificates []byte
	for block, rest := pem.Decode(bundle); block != nil; block, rest = pem.Decode(rest) {
		certificates = append(certificates, pem.EncodeToMemory(block)...)
	}
	if len(certificates) > maxAuthority {
		return "", fmt.Errorf("%s is too large; put the server's own authority into external.authority", path)
	}
	return string(certificates), nil
}
