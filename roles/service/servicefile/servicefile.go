// Package servicefile reads the two files that describe a service: a release's service.yaml, and an environment.
package servicefile

import (
	"cmp"
	"errors"
	"fmt"
	"io"
	"slices"
	"strings"

	"github.com/forgeyard/forgeyard/cluster/config/ron"
	"github.com/forgeyard/forgeyard/roles/internal/yamlfile"
	"github.com/forgeyard/forgeyard/roles/service/model"
	"github.com/forgeyard/forgeyard/transport/textfile"
)

// ReadService reads a service.yaml, and validates it by calling check. Errors include the file name and, if known, the line.
func ReadService(path string, r io.Reader, check func(model.Service) error) (model.Service, error) {
	var ignored []string
	kind := yamlfile.Document{Noun: "service", Needs: "a service needs run, or activate if it consists only of files"}
	s, err := readDocument(path, r, kind, func(v *ron.Value) (err error) {
		expandBackupKind(v)
		ignored, err = readCompose(v)
		return err
	}, check)
	s.Ignored = ignored
	return s, err
}

// expandBackupKind expands the shorthand `backup: postgres` of a service.
func expandBackupKind(service *ron.Value) {
	for i, f := range service.Fields {
		if v := &service.Fields[i].Value; yamlfile.Key(f) == "backup" && v.Kind == ron.String {
			v.Kind, v.Fields = ron.Map, []ron.Field{yamlfile.Field("kind", f.Value)}
		}
	}
}

// ReadEnvironment reads and checks an environment's settings; path is "-" for standard input.
func ReadEnvironment(path string, r io.Reader) (model.Settings, error) {
	file, err := ReadEnvironmentFile(path, r)
	return file.Settings, err
}

// readDocument parses and decodes a file. It calls prepare after parsing, and check after decoding.
func readDocument[T any](path string, r io.Reader, kind yamlfile.Document, prepare func(*ron.Value) error, check func(T) error) (out T, err error) {
	src, err := textfile.ReadAll(path, r)
	if errors.Is(err, textfile.ErrTooLarge) {
		return out, err
	} else if err != nil {
		return out, fmt.Errorf("%s cannot be read: %w", path, err)
	}
	v, err := yamlfile.Parse(path, src, kind) // The YAML parser also reads JSON.
	if err != nil {
		return out, err
	}
	// Ignore extension fields (x-…), so that they can hold YAML anchors.
	v.Fields = slices.DeleteFunc(v.Fields, func(f ron.Field) bool { return strings.HasPrefix(yamlfile.Key(f), "x-") })
	var places ron.Places
	err = prepare(&v)
	if err == nil {
		err = loosenService("", &v)
	}
	if err == nil {
		places, err = ron.Decode(v, &out)
	}
	if located := (*ron.Error)(nil); errors.As(err, &located) {
		return out, yamlfile.Explain(located, src)
	}
	if err == nil {
		if err = check(out); err != nil {
			err = yamlfile.Locate(err, path, places)
		}
	}
	return out, err
}

// checkAsWritten checks an environment's file before it is decoded, for mistakes that are not visible afterwards, such as an empty `access`.
func checkAsWritten(environment *ron.Value) error {
	for _, f := range environment.Fields {
		if yamlfile.Key(f) == "access" && f.Value.Kind != ron.Map { // Refuse an empty `access`, which would otherwise leave the site open to everybody.
			return f.Value.Errorf("access: write it like access: {password_secret: SITE_PASSWORD, addresses: [203.0.113.7]}, or access: none to open the site")
		}
		if yamlfile.Key(f) == "routes" {
			if err := checkRoutesAsWritten(f.Value); err != nil {
				return err
			}
		}
	}
	return checkLimitsHaveProcesses(environment)
}

// checkRoutesAsWritten checks the shape of `routes`, and spells each "none" in lower case.
func checkRoutesAsWritten(routes ron.Value) error {
	const advice = "routes: write it like routes: {/api: api/production}; none removes one route, or all"
	if routes.Kind != ron.Map {
		return routes.Errorf(advice)
	}
	for i := range routes.Fields {
		target := &routes.Fields[i].Value
		if target.Kind != ron.String {
			return target.Errorf(advice)
		}
		if strings.EqualFold(target.Text, model.NoRoute) {
			target.Text = model.NoRoute
		}
	}
	return nil
}

// checkLimitsHaveProcesses returns an error if an environment's `limits` are not nested under a
// process name. That is an easy mistake, because service.yaml needs no such nesting.
func checkLimitsHaveProcesses(environment *ron.Value) error {
	for _, f := range environment.Fields {
		for _, entry := range f.Value.Fields {
			if key := yamlfile.Key(entry); yamlfile.Key(f) == "limits" && entry.Value.Kind == ron.String {
				return entry.Value.Errorf("limits: an environment must name the process, like limits: {web: {%s: %s}}", key, entry.Value.Text)
			}
		}
	}
	return nil
}

// loosenService expands the unambiguous shorthand forms of the named field in place.
func loosenService(name string, v *ron.Value) error {
	if name == "processes" || name == "tasks" || name == "count" && v.Kind == ron.Map {
		return loosenNamed(name, v)
	}
	if name == "backup" {
		return loosenBackup(v)
	}
	if name == "limits" || name == "uses" || name == "routes" { // The user chooses these keys, which are no fields.
		return nil
	}
	v.Fields = slices.DeleteFunc(v.Fields, func(f ron.Field) bool { return name != "env" && f.Value.Kind == ron.Variant && f.Value.Name == "null" })
	word := func(text string) ron.Value {
		w := *v
		w.Text = text
		return w
	}
	switch text := v.Kind == ron.String; name {
	case "env":
		for i, f := range v.Fields {
			if f.Value.Kind == ron.Variant { // A key without a value, such as `DEBUG:`, means the empty string.
				v.Fields[i].Value.Kind, v.Fields[i].Value.Name = ron.String, ""
			}
		}
		return nil
	case "run", "before", "activate", "deactivate", "check", "command", "seed":
		if text && strings.TrimSpace(v.Text) != "" {
			v.Kind, v.Items = ron.List, []ron.Value{word("/bin/sh"), word("-ec"), *v}
		}
	case "args":
		if text && strings.ContainsAny(v.Text, "\"'\\$") {
			return v.Errorf("args: the arguments are not split by a shell; write them as a list, like [serve, --port, \"8000\"]")
		} else if text {
			var words []ron.Value
			for argument := range strings.FieldsSeq(v.Text) {
				if err := v.Spend(1, 0); err != nil {
					return err
				}
				words = append(words, word(argument))
			}
			v.Kind, v.Items = ron.List, words
		}
	case "volumes": // readVolumes has already rewritten the volumes, and their names are not field names
		return nil
	case "static":
		if text { // This is the shorthand `static: public`.
			v.Kind, v.Fields = ron.Map, []ron.Field{yamlfile.Field("/", *v)}
		}
		return nil
	case "hosts", "secrets", "writable", "domains", "addresses", "origins", "single_page_except", "keep_volumes":
		if text {
			v.Kind, v.Items = ron.List, []ron.Value{*v}
		}
		if v.Kind == ron.Map && name == "hosts" { // This is the shorthand `hosts: {env: production}`.
			for _, f := range v.Fields {
				label := f.Value
				label.Text = yamlfile.Key(f) + "=" + label.Text
				v.Items = append(v.Items, label)
			}
			v.Kind, v.Fields = ron.List, nil
		}
	case "health":
		if text { // This is the shorthand `health: /up`.
			v.Kind, v.Fields = ron.Map, []ron.Field{yamlfile.Field("http", *v)}
		}
	case "keep_alive", "single_page", "front_page", "request_log", "compress", "init", "home", "stop", "background",
		"size_varies", "continuous", "drill", "outbound":
		yamlfile.AsBool(v)
	case "listen":
		if yamlfile.WholeNumber.MatchString(v.Text) {
			v.Text = ":" + v.Text
		}
	case "canary", "absent", "count", "port", "last", "hourly", "daily", "weekly", "monthly", "yearly", "max":
		if yamlfile.WholeNumber.MatchString(v.Text) {
			v.Kind, v.Text = ron.Number, strings.TrimSuffix(v.Text, ".0")
		}
	case "within", "steady", "timeout", "drain", "soak", "watch", "interval", "expire":
		if v.Text != "0" && yamlfile.BareNumber.MatchString(v.Text) {
			return v.Errorf("%s: a duration needs a unit: write %q or %q", name, v.Text+"s", v.Text+"m")
		}
	}
	for i, f := range v.Fields {
		if err := loosenService(yamlfile.Key(f), &v.Fields[i].Value); err != nil {
			return err
		}
	}
	return nil
}

// loosenNamed expands shorthand forms in a map with user-chosen keys. It never treats such a key as a field name.
func loosenNamed(name string, v *ron.Value) error {
	for i := range v.Fields {
		entry, field := &v.Fields[i].Value, ""
		switch {
		case name == "count":
			field = name
		case entry.Kind == ron.Variant && entry.Name == "null": // an empty `web:` entry runs the image's default command
			entry.Kind, entry.Name = ron.Map, ""
		case entry.Kind == ron.String, entry.Kind == ron.List: // `worker: celery worker`, as in a Procfile
			run := yamlfile.Field("run", *entry)
			entry.Kind, entry.Items, entry.Fields = ron.Map, nil, []ron.Field{run}
		}
		if err := loosenService(field, entry); err != nil {
			return err
		}
	}
	return nil
}

// loosenBackup expands the shorthand forms in the `backup` section of service.yaml or an environment's file. It uses the same rules as loosenService.
func loosenBackup(v *ron.Value) error {
	v.Fields = slices.DeleteFunc(v.Fields, func(f ron.Field) bool { return f.Value.Kind == ron.Variant && f.Value.Name == "null" })
	for i, f := range v.Fields {
		like := map[string]string{"dump": "run", "load": "run", "volumes": "secrets"}[yamlfile.Key(f)]
		if err := loosenService(cmp.Or(like, yamlfile.Key(f)), &v.Fields[i].Value); err != nil {
			return err
		}
	}
	return nil
}
