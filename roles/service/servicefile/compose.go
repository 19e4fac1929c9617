// This file handles Compose and Kamal syntax in service.yaml. Unambiguous forms are accepted, and the others get an
// error that says what to write.

package servicefile

import (
	"fmt"
	"slices"
	"strings"

	"github.com/forgeyard/forgeyard/cluster/config/ron"
	"github.com/forgeyard/forgeyard/roles/internal/yamlfile"
)

const onePort = "a service has only one port. Give the container's port as port, like port: 5672, and the public one as listen in the environment"

// composeAdvice tells a user who has put a Docker Compose field into service.yaml what to write
// instead. It returns "" if the field is not a known Compose field.
func composeAdvice(field string) string {
	switch field {
	case "ports", "expose":
		return onePort
	case "command":
		return "write args to keep the image's ENTRYPOINT, or run to replace it"
	case "entrypoint":
		return "write the whole command as run"
	case "environment", "env_file":
		return "variables belong in the env of the environment, and the names of secret ones in secrets"
	case "healthcheck":
		return "write a path as health, like health: /up, or a command as health.command"
	case "mem_limit", "cpus":
		return "write it like limits: {memory: 512MiB, cpus: 0.5}"
	case "stop_grace_period":
		return "use the field drain instead"
	case "user", "working_dir", "stop_signal":
		return "set it in the image, with USER, WORKDIR or STOPSIGNAL"
	case "restart":
		return "a service is always restarted, so remove it"
	case "services":
		return "a file describes one service, so write the fields of that service at the top"
	}
	return ""
}

// readCompose handles Docker Compose syntax in a service file. It converts the volumes in place, and
// rejects Compose-only fields. It returns a warning for each entry that has no effect.
func readCompose(service *ron.Value) (ignored []string, err error) {
	if err := refuseComposeFields(*service); err != nil {
		return nil, err
	}
	for i, f := range service.Fields {
		switch yamlfile.Key(f) {
		case "volumes":
			ignored, err = readVolumes(&service.Fields[i].Value)
		case "processes":
			for j := 0; j < len(f.Value.Fields) && err == nil; j++ {
				err = refuseComposeFields(f.Value.Fields[j].Value)
			}
		}
		if err != nil {
			return nil, err
		}
	}
	return ignored, nil
}

func refuseComposeFields(v ron.Value) error {
	for _, f := range v.Fields {
		switch key := yamlfile.Key(f); {
		case yamlfile.IsNull(f.Value): // Skip a field without a value, whatever its name.
		case composeAdvice(key) != "":
			return f.Key.Errorf("unknown field %q, which belongs to Docker Compose; %s", key, composeAdvice(key))
		case key == "port" && (f.Value.Kind == ron.List || strings.Contains(f.Value.Text, ":")):
			return f.Value.Errorf("port: %s", onePort)
		}
	}
	return nil
}

// readVolumes converts each accepted syntax of `volumes` into a map from names to paths. An entry that cannot be mounted is
// skipped with a warning. It is not an error, because files with such entries are already deployed and must keep working.
func readVolumes(v *ron.Value) (ignored []string, err error) {
	if v.Kind == ron.String {
		v.Kind, v.Items = ron.List, []ron.Value{*v}
	}
	if v.Kind == ron.List {
		for _, item := range v.Items {
			entry, err := readVolumeItem(item)
			if err != nil {
				return nil, err
			}
			v.Fields = append(v.Fields, entry)
		}
		v.Kind, v.Items = ron.Map, nil
	}
	var mounts []ron.Field
	last := map[string]int{} // the index in mounts of the entry that counts for each name
	for _, f := range v.Fields {
		name := yamlfile.Key(f)
		if yamlfile.IsNull(f.Value) {
			ignored = append(ignored, fmt.Sprintf("volumes.%.40s has no path, so nothing is kept in it; write it like volumes: {%.40[1]s: /app/storage}", name))
			continue
		} else if f.Value.Kind != ron.String {
			return nil, f.Value.Errorf("volumes.%.40s: a volume has only a path, and no driver or options; write it like {%.40[1]s: /app/storage}", name)
		} else if err := removeMountOptions(&f.Value); err != nil {
			return nil, err
		}
		if i, again := last[name]; again {
			if lost := mounts[i].Value.Text; lost != f.Value.Text {
				ignored = append(ignored, fmt.Sprintf(
					"volumes: %.200s is not kept, because its name %.40s is used again for %.200s; give each folder its own name", lost, name, f.Value.Text))
			}
		}
		last[name], mounts = len(mounts), append(mounts, f)
	}
	v.Fields = nil
	for i, f := range mounts {
		if last[yamlfile.Key(f)] == i {
			v.Fields = append(v.Fields, f)
		}
	}
	return ignored, nil
}

// readVolumeItem reads NAME:PATH, or Compose's long form with source and target.
func readVolumeItem(item ron.Value) (ron.Field, error) {
	name, path, _ := strings.Cut(item.Text, ":")
	for _, f := range item.Fields {
		switch key := yamlfile.Key(f); {
		case key == "source":
			name = f.Value.Text
		case key == "target":
			path = f.Value.Text
		case key == "type" && f.Value.Text == "volume", key == "read_only" && f.Value.Text == "false":
		default:
			return ron.Field{}, f.Key.Errorf("volumes: %.40s is not supported here; write NAME:PATH, or source and target with type: volume", key)
		}
	}
	if name == "" || path == "" || strings.ContainsAny(name, "/.~") {
		return ron.Field{}, item.Errorf("volumes: each volume needs a name and a path, like {storage: /app/storage}; a folder of the host cannot be mounted")
	}
	return yamlfile.Field(name, yamlfile.Like(item, ron.String, path)), nil
}

// removeMountOptions strips Docker mount options that make no difference here, such as :rw,z, from a
// volume's path. It returns an error for any other option, such as :ro.
func removeMountOptions(v *ron.Value) error {
	path, options, found := strings.Cut(v.Text, ":")
	// Only an absolute path inside a container can have mount options. A service without an image has a
	// relative path, in which a colon is an ordinary character.
	if !found || !strings.HasPrefix(path, "/") {
		return nil
	}
	for option := range strings.SplitSeq(options, ",") {
		if !slices.Contains([]string{"rw", "z", "Z", "cached", "delegated", "consistent"}, option) {
			return v.Errorf("volumes: the mount option %.20q is not supported, because a volume is always writable and starts with the image's files; "+
				"remove it, since %.200q is not a folder of the image", option, v.Text)
		}
	}
	v.Text = path
	return nil
}
