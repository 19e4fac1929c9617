// This file tests that every field of service.yaml is tied to a keeper capability. That prevents a
// field from being sent to an older keeper, which would ignore it.

package wire

import (
	"cmp"
	"encoding/json"
	"reflect"
	"strconv"
	"strings"
	"testing"

	"github.com/stretchr/testify/assert"

	"github.com/forgeyard/forgeyard/roles/service/model"
)

// fieldsOf maps each keeper capability to the fields of service.yaml that it introduced. The key "" has the fields that
// every keeper at the floor knows. Never add a new field to an existing capability: older keepers announce that
// capability but do not know the field.
var fieldsOf = map[Capability]string{
	"": `run unpack before activate check timeout drain secrets deactivate writable signal switch image port static
		args volumes protocol shm_size hostname init limits.memory limits.cpus
		health.http health.within health.steady health.host health.timeout health.interval health.command
		health.front_page
		processes.run processes.args processes.count processes.hosts processes.port processes.protocol
		processes.limits.memory processes.limits.cpus processes.health.http processes.health.within
		processes.health.steady processes.health.host processes.health.timeout processes.health.interval
		processes.health.command processes.health.front_page
		tasks.run tasks.args tasks.cron tasks.zone tasks.timeout tasks.hosts
		proxy.timeout proxy.keep_alive proxy.error_page proxy.single_page proxy.single_page_except proxy.request_log
		proxy.cache_control proxy.compress
		backup.dump backup.load backup.volumes backup.stop backup.kind backup.size_varies backup.check`,
	Journal: "backup.continuous",
}

// examples returns one JSON document for each field of type t, including nested fields. Each document sets only that field.
func examples(t reflect.Type, path string) map[string]string {
	all := map[string]string{}
	wrap := func(inner reflect.Type, path, before, after string) {
		for field, value := range examples(inner, path) {
			all[field] = before + value + after
		}
	}
	switch t.Kind() {
	case reflect.Struct:
		for field := range t.Fields() {
			if name, _, _ := strings.Cut(field.Tag.Get("json"), ","); name != "-" {
				wrap(field.Type, strings.TrimPrefix(path+"."+name, "."), `{"`+name+`":`, "}")
			}
		}
	case reflect.Map:
		wrap(t.Elem(), path, `{"web":`, "}")
	case reflect.Slice:
		wrap(t.Elem(), path, "[", "]")
	case reflect.Pointer:
		wrap(t.Elem(), path, "", "")
	case reflect.Bool:
		all[path] = "true"
	case reflect.Int:
		all[path] = "1"
	default: // a text or a duration
		choices := map[string]string{"signal": string(model.SignalMain), "switch": string(model.StopFirst), "limits.cpus": "1"}
		all[path] = strconv.Quote(cmp.Or(choices[strings.TrimPrefix(path, "processes.")], "1m"))
	}
	return all
}

func TestEveryServiceFieldMapsToAKeeperCapability(t *testing.T) {
	unlisted := examples(reflect.TypeFor[model.Service](), "")
	unlisted["port"] = `{"port": 1, "image": "shop"}` // a port is valid only together with an image
	for capability, fields := range fieldsOf {
		for field := range strings.FieldsSeq(fields) {
			var s model.Service
			assert.NoError(t, json.Unmarshal([]byte(unlisted[field]), &s), field)
			delete(unlisted, field)
			if needs := Needs(model.NewRevision("1", nil, s, model.Settings{})); capability == "" {
				assert.Empty(t, needs, field)
			} else {
				assert.Contains(t, needs, capability, field)
			}
		}
	}
	assert.Empty(t, unlisted, "give these fields a capability, in Needs and in fieldsOf")
}
