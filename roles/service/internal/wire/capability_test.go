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

// fieldsOf maps each keeper capability to the fields of service.yaml that it introduced. The key "" has the fields that Forgeyard 0.3.0
// already supported. Never add a new field to an existing capability: older keepers announce that capability but do not know the field.
var fieldsOf = map[Capability]string{
	"":            "run unpack before activate check health.http health.within health.steady timeout drain secrets",
	CanProbe:      "health.host health.timeout health.interval",
	CanDeactivate: "deactivate",
	CanWritable:   "writable",
	CanSignalMain: "signal",
	CanStopFirst:  "switch",
	CanImage:      "image port",
	CanProcesses: `processes.run processes.count processes.hosts processes.port processes.health.http processes.health.within
		processes.health.steady processes.health.host processes.health.timeout processes.health.interval`,
	CanCommands:          "tasks.run tasks.cron tasks.zone tasks.timeout tasks.hosts",
	CanStatic:            "static",
	CanArgs:              "args processes.args tasks.args",
	CanVolumes:           "volumes",
	CanLimits:            "limits.memory limits.cpus processes.limits.memory processes.limits.cpus",
	CanProtocols:         "protocol processes.protocol",
	CanProxySettings:     "proxy.timeout proxy.keep_alive proxy.error_page proxy.single_page proxy.request_log",
	CanSinglePageExcept:  "proxy.single_page_except",
	CanCacheControl:      "proxy.cache_control",
	CanImageHealth:       "health.command health.front_page processes.health.command processes.health.front_page",
	CanCompress:          "proxy.compress",
	CanContainerSettings: "shm_size hostname init",
	CanBackups:           "backup.dump backup.load backup.volumes backup.stop",
	CanBackupKinds:       "backup.kind backup.size_varies backup.check",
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
