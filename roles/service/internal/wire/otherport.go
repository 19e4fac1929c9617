// This file detects variables that combine one environment's host name with another environment's port. A name listed under `uses` resolves only to a
// host's IP address, so the port decides which environment gets the connection. With the wrong port, staging could connect to production's database.

package wire

import (
	"fmt"
	"maps"
	"regexp"
	"slices"
	"strings"

	"github.com/forgeyard/forgeyard/roles/service/model"
)

// OtherPort describes a side effect of the `uses` setting. The host name for the dependency Used also
// gives access to a port of the unrelated environment Other.
type OtherPort struct {
	Name     string `json:"name"` // the host name, as listed in the setting `uses`
	Used     string `json:"used"`
	UsedPort string `json:"used_port"`
	Other    string `json:"other"`
	Port     string `json:"port"`
}

func (o OtherPort) String() string {
	return fmt.Sprintf("%s:%s leads to %s, which shares a host with %s; to reach %[4]s, write %[1]s:%[5]s", o.Name, o.Port, o.Other, o.Used, o.UsedPort)
}

// defaultPorts maps a substring of a URL scheme to that scheme's default port.
var defaultPorts = map[string]string{
	"postg": "5432", "pgsql": "5432", "mysql": "3306", "mariadb": "3306", "redis": "6379", "valkey": "6379", "mongodb": "27017",
	"amqp": "5672", "memcache": "11211", "nats": "4222", "sqlserver": "1433",
}

var (
	portKeyword = regexp.MustCompile(`(?i)\bport["']?\s*[=:]\s*["']?(\d+)`)
	hostWord    = regexp.MustCompile(`HOST(NAME)?|SERVER`)
)

// CheckPorts returns an error if a variable or secret combines a dependency's host name with a port that
// belongs to another environment (see OtherPort). The error names the variable, but never shows its value.
func CheckPorts(others []OtherPort, r model.Revision, secrets map[string]string) error {
	all := r.UsedVariables()
	maps.Copy(all, r.Env)
	maps.Copy(all, secrets)
	for _, o := range others {
		for _, name := range slices.Sorted(maps.Keys(all)) {
			if o.namedBy(name, all) {
				return fmt.Errorf("the variable %s names the wrong port: %s", name, o)
			}
		}
	}
	return nil
}

func (o OtherPort) namedBy(variable string, all map[string]string) bool {
	value := all[variable]
	find := func(before, after string) []string {
		return regexp.MustCompile(`(?i)` + before + regexp.QuoteMeta(o.Name) + after).FindStringSubmatch(value)
	}
	isDefault := slices.Contains(slices.Collect(maps.Values(defaultPorts)), o.Port)
	if find(`(?:^|[^\w.-])`, `[:,]`+regexp.QuoteMeta(o.Port)+`(?:$|[^\w@])`) != nil { // This matches a value such as db:5432.
		return true
	}
	if value == o.Name && hostWord.MatchString(variable) { // This matches a variable such as PGHOST=db, with or without PGPORT.
		if port, set := all[hostWord.ReplaceAllString(variable, "PORT")]; set {
			return port == o.Port
		}
		return variable == "PGHOST" && o.Port == defaultPorts["postg"]
	}
	url := find(`([a-z0-9+:]+)://(?:[^/]*@)?`, `(?:$|[/?;])`)                   // This matches a URL such as postgres://db/shop.
	keyword := find(`\b(?:host|server)["']?\s*[=:]\s*["']?`, `(?:$|[^\w.:,-])`) // This matches a value such as "host=db port=5432".
	switch port := portKeyword.FindStringSubmatch(value); {
	case url == nil && keyword == nil:
		return false
	case port != nil:
		return port[1] == o.Port
	case all["PGPORT"] == o.UsedPort:
		return false
	case url == nil:
		// Without a URL scheme, the client's default port is unknown. So assume that it may use any well-known
		// port, unless the used environment listens on such a port itself.
		return isDefault && !slices.Contains(slices.Collect(maps.Values(defaultPorts)), o.UsedPort)
	}
	for scheme, port := range defaultPorts {
		if port == o.Port && strings.Contains(url[1], scheme) {
			return true
		}
	}
	return false
}
