// This file finds settings that name a used environment with the port of another one. A name under `uses` is only the
// address of a host, so such a setting reaches whichever environment has that port there, such as production's database
// from staging.

package wire

import (
	"fmt"
	"maps"
	"regexp"
	"slices"
	"strings"

	"github.com/forgeyard/forgeyard/roles/service/model"
)

// OtherPort is a port of another environment that a name under `uses` also leads to.
type OtherPort struct {
	Name     string `json:"name"` // the name under `uses`
	Used     string `json:"used"`
	UsedPort string `json:"used_port"`
	Other    string `json:"other"`
	Port     string `json:"port"`
}

func (o OtherPort) String() string {
	return fmt.Sprintf("%s:%s leads to %s, which shares a host with %s; to reach %[4]s, write %[1]s:%[5]s", o.Name, o.Port, o.Other, o.Used, o.UsedPort)
}

// defaultPorts are those that clients use if a URL names none, by a part of the URL's scheme.
var defaultPorts = map[string]string{
	"postg": "5432", "pgsql": "5432", "mysql": "3306", "mariadb": "3306", "redis": "6379", "valkey": "6379", "mongodb": "27017",
	"amqp": "5672", "memcache": "11211", "nats": "4222", "sqlserver": "1433",
}

var (
	portKeyword = regexp.MustCompile(`(?i)\bport["']?\s*[=:]\s*["']?(\d+)`)
	hostWord    = regexp.MustCompile(`HOST(NAME)?|SERVER`)
)

// CheckPorts fails if a variable or a secret names one of the ports. The error has the variable's name, and never its value.
func CheckPorts(others []OtherPort, r model.Revision, secrets map[string]string) error {
	all := r.UsedVariables()
	maps.Copy(all, r.Env)
	maps.Copy(all, secrets)
	for _, o := range others {
		for _, name := range slices.Sorted(maps.Keys(all)) {
			if o.namedBy(name, all) {
				return fmt.Errorf("%s names the wrong port: %s", name, o)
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
	if find(`(?:^|[^\w.-])`, `[:,]`+regexp.QuoteMeta(o.Port)+`(?:$|[^\w@])`) != nil { // db:5432
		return true
	}
	if value == o.Name && hostWord.MatchString(variable) { // PGHOST=db, with or without PGPORT
		if port, set := all[hostWord.ReplaceAllString(variable, "PORT")]; set {
			return port == o.Port
		}
		return variable == "PGHOST" && o.Port == defaultPorts["postg"]
	}
	url := find(`([a-z0-9+:]+)://(?:[^/]*@)?`, `(?:$|[/?;])`)                   // postgres://db/shop
	keyword := find(`\b(?:host|server)["']?\s*[=:]\s*["']?`, `(?:$|[^\w.:,-])`) // host=db port=5432
	switch port := portKeyword.FindStringSubmatch(value); {
	case url == nil && keyword == nil:
		return false
	case port != nil:
		return port[1] == o.Port
	case all["PGPORT"] == o.UsedPort:
		return false
	case url == nil: // the kind of server is unknown, so its default port is the used one's if that is a default port
		return isDefault && !slices.Contains(slices.Collect(maps.Values(defaultPorts)), o.UsedPort)
	}
	for scheme, port := range defaultPorts {
		if port == o.Port && strings.Contains(url[1], scheme) {
			return true
		}
	}
	return false
}
