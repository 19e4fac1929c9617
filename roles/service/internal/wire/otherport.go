// This file finds variables that combine the host name of a used environment with the port of a different environment. A name under `uses` resolves only to a
// host's address, so such a variable reaches whichever environment has that port there. Staging could thus reach production's database.

package wire

import (
	"fmt"
	"maps"
	"regexp"
	"slices"
	"strings"

	"github.com/forgeyard/forgeyard/roles/service/model"
)

// OtherPort describes an unintended route: a host name in the `uses` setting also reaches a port of an unrelated environment.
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

// CheckPorts fails if a variable or a secret refers to one of the other environments' ports. The error has the variable's name, and never its value.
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
	case url == nil: // The kind of server is unknown. Flag any well-known default port, unless the environment in `uses` also listens on a well-known port.
		return isDefault && !slices.Contains(slices.Collect(maps.Values(defaultPorts)), o.UsedPort)
	}
	for scheme, port := range defaultPorts {
		if port == o.Port && strings.Contains(url[1], scheme) {
			return true
		}
	}
	return false
}
