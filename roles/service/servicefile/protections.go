// This file lists the settings that protect an environment. It also parses the value "none", which removes such a setting.

package servicefile

import (
	"encoding/json"
	"io"
	"reflect"
	"slices"
	"strings"

	"github.com/forgeyard/forgeyard/cluster/config/ron"
	"github.com/forgeyard/forgeyard/roles/internal/yamlfile"
	"github.com/forgeyard/forgeyard/roles/service/model"
)

// Protection describes a safety-related setting of an environment. Applying a settings file that omits the setting must not silently remove it.
type Protection struct {
	Field string // its path in the file, with dots between the levels
	Loss  string // the consequence of removing the setting
	// IsSet reports whether the protection is set in the settings.
	IsSet func(model.Settings) bool
	// Copy copies this protection's setting from one Settings value to another. If it is unset in `from`, it becomes unset in `to`.
	Copy func(to *model.Settings, from model.Settings)
	// omits reports whether the next settings fail to mention the stored protection. It is needed only for a field
	// within another protection, and for one with several entries.
	omits func(stored, next model.Settings) bool
}

// IsLost reports whether the protection is set in stored, and next does not mention it.
func (p Protection) IsLost(stored, next model.Settings) bool {
	if p.omits != nil {
		return p.IsSet(stored) && p.omits(stored, next)
	}
	var mentioned model.Settings
	p.Copy(&mentioned, next)
	return p.IsSet(stored) && reflect.ValueOf(mentioned).IsZero()
}

// These protections are on by default, so that "none" must be stored: as an empty list, and as false.
const backupFirstField, drillField = "rollout.backup_first", "backup.drill"

// Protections lists the environment settings that are dangerous to remove, such as `access` and `backup`.
func Protections() []Protection {
	return []Protection{{
		Field: "access", Loss: "everybody may visit the site",
		IsSet: func(s model.Settings) bool { return s.Access != nil },
		Copy:  func(to *model.Settings, from model.Settings) { to.Access = from.Access },
	}, {
		Field: "backup", Loss: "its data is no longer backed up",
		IsSet: func(s model.Settings) bool { return s.Backup != nil },
		Copy:  func(to *model.Settings, from model.Settings) { to.Backup = from.Backup },
	}, {
		Field: drillField, Loss: "no weekly restore proves its backups",
		IsSet: func(s model.Settings) bool { return s.Backup.NamesDrills() },
		Copy:  copyDrill,
		omits: func(_, s model.Settings) bool { return s.Backup != nil && s.Backup.Drill == nil },
	}, {
		Field: "follow", Loss: "versions no longer come through the channel, with its gate and approvals",
		IsSet: func(s model.Settings) bool { return s.Follow != "" },
		Copy:  func(to *model.Settings, from model.Settings) { to.Follow = from.Follow },
	}, {
		Field: backupFirstField, Loss: "migrations get only the backups that are the default",
		IsSet: func(s model.Settings) bool { return len(s.Rollout.Backups()) > 0 },
		Copy:  func(to *model.Settings, from model.Settings) { to.Rollout.BackupFirst = from.Rollout.BackupFirst },
	}, {
		Field: "copy_of", Loss: "its workers and scheduled tasks run, unless it has background: false",
		IsSet: func(s model.Settings) bool { return s.CopyOf != "" },
		Copy:  func(to *model.Settings, from model.Settings) { to.CopyOf = from.CopyOf },
	}, {
		Field: "scrub", Loss: "a restore gives it the original's data as it is",
		IsSet: func(s model.Settings) bool { return s.Scrub != "" },
		Copy:  func(to *model.Settings, from model.Settings) { to.Scrub = from.Scrub },
	}, {
		Field: "background", Loss: "its workers and scheduled tasks run, unless it has copy_of",
		IsSet: func(s model.Settings) bool { return s.Background != nil && !*s.Background },
		Copy:  func(to *model.Settings, from model.Settings) { to.Background = from.Background },
	}, {
		Field: "routes", Loss: "it gets the requests for all paths of its domains",
		IsSet: func(s model.Settings) bool { return len(s.Routes) > 0 },
		Copy:  copyRoutes,
		omits: func(stored, next model.Settings) bool {
			return len(model.MergeRoutes(stored.Routes, next.Routes)) > len(model.MergeRoutes(nil, next.Routes))
		},
	}}
}

// copyRoutes copies the routes whose paths `to` does not mention.
func copyRoutes(to *model.Settings, from model.Settings) {
	if len(from.Routes) == 0 {
		to.Routes = nil
		return
	}
	to.Routes = model.MergeRoutes(from.Routes, to.Routes)
}

// copyDrill replaces the Backup of `to`, because other settings may share it.
func copyDrill(to *model.Settings, from model.Settings) {
	if to.Backup == nil {
		return
	}
	to.Backup = new(*to.Backup)
	to.Backup.Drill = nil
	if from.Backup != nil {
		to.Backup.Drill = from.Backup.Drill
	}
}

// EnvironmentFile is the content of an environment's file.
type EnvironmentFile struct {
	Settings model.Settings
	// Removes lists the protective settings, such as the access rule, that the file explicitly turns off with the value "none".
	Removes []string
}

// ReadEnvironmentFile is like [ReadEnvironment], but also reports which of the settings in
// [Protections] the file explicitly removes with the value "none".
func ReadEnvironmentFile(path string, r io.Reader) (file EnvironmentFile, err error) {
	kind := yamlfile.Document{Noun: "environment", Needs: "an environment needs name and hosts"}
	file.Settings, err = readDocument(path, r, kind, func(v *ron.Value) error {
		for _, p := range Protections() {
			if deleteIfNone(v, p.Field) {
				file.Removes = append(file.Removes, p.Field)
			}
		}
		return checkAsWritten(v)
	}, model.Settings.Validate)
	file.KeepNone()
	return file, err
}

// KeepNone turns the removal of a protection that is on by default into the setting that turns it off.
func (f *EnvironmentFile) KeepNone() {
	if slices.Contains(f.Removes, backupFirstField) {
		f.Settings.Rollout.BackupFirst = &[]string{}
	}
	if slices.Contains(f.Removes, drillField) && f.Settings.Backup != nil {
		f.Settings.Backup.Drill = new(false)
	}
}

// JSONFields holds the fields of an environment's settings in JSON, before they are decoded.
type JSONFields map[string]json.RawMessage

// WithoutNone deletes the protections whose value is "none". It returns the JSON of the rest, and their paths.
func (fields JSONFields) WithoutNone() (rest []byte, removes []string) {
	for _, p := range Protections() {
		if fields.deleteIfNone(p.Field) {
			removes = append(removes, p.Field)
		}
	}
	rest, _ = json.Marshal(fields) // The error is ignored, because each value has been valid JSON.
	return rest, removes
}

func (fields JSONFields) deleteIfNone(path string) bool {
	key, rest, nested := strings.Cut(path, ".")
	var inner JSONFields
	switch {
	case !nested && strings.EqualFold(string(fields[key]), `"none"`):
		delete(fields, key)
	case nested && json.Unmarshal(fields[key], &inner) == nil && inner.deleteIfNone(rest):
		fields[key], _ = json.Marshal(inner) // The error is ignored, because each value has been valid JSON.
	default:
		return false
	}
	return true
}

// deleteIfNone deletes the field at a path if its value is "none", and reports whether it did.
func deleteIfNone(v *ron.Value, path string) bool {
	key, rest, nested := strings.Cut(path, ".")
	i := slices.IndexFunc(v.Fields, func(f ron.Field) bool { return yamlfile.Key(f) == key })
	if i < 0 {
		return false
	}
	value := &v.Fields[i].Value
	if nested {
		return deleteIfNone(value, rest)
	}
	if value.Kind != ron.String || !strings.EqualFold(value.Text, "none") {
		return false
	}
	v.Fields = slices.Delete(v.Fields, i, i+1)
	return true
}
