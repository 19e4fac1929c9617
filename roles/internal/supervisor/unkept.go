// This file lets a container's first process notice changes of the files that end with the container.

package supervisor

import (
	"errors"
	"io/fs"
	"maps"
	"path/filepath"
)

// UnkeptState says whether the files in Contained.Unkept still are those of the image. The zero value means that
// nothing looks at them.
type UnkeptState string

// These are the states of the files.
const (
	UnkeptIntact  UnkeptState = "intact"
	UnkeptChanged UnkeptState = "changed" // They have changed, or it is impossible to tell.
)

// maxSurveyed limits the entries of a survey, which is repeated every ReportInterval.
const maxSurveyed = 2000

// survey holds the size and the time of modification of each regular file. It is nil if it would be incomplete.
type survey map[string][2]int64

func surveyFiles(folders []string) survey {
	found, entries := survey{}, 0
	visit := func(name string, entry fs.DirEntry, err error) error {
		if entries++; entries > maxSurveyed {
			return errEnough
		}
		var info fs.FileInfo
		if err == nil && entry.Type().IsRegular() {
			if info, err = entry.Info(); err == nil {
				found[name] = [2]int64{info.Size(), info.ModTime().UnixNano()}
			}
		}
		if errors.Is(err, fs.ErrNotExist) {
			return nil
		}
		return err
	}
	for _, folder := range folders {
		if filepath.WalkDir(folder+"/", visit) != nil { // The slash follows a folder that is a link.
			return nil
		}
	}
	return found
}

func (s survey) differsFrom(first survey) bool {
	return s == nil || first == nil || !maps.Equal(s, first)
}

// watchUnkept records the files in some folders, before the command starts. If the command replaces this process,
// nothing can look at them again, so they count as changed.
func (r *reporter) watchUnkept(folders []string, isReplaced bool) {
	if len(folders) == 0 {
		return
	}
	r.unkept, r.firstSurvey, r.report.Unkept = folders, surveyFiles(folders), UnkeptIntact
	if isReplaced {
		r.report.Unkept = UnkeptChanged
	}
	r.write()
}

// checkUnkept reports the first change of those files.
func (r *reporter) checkUnkept() {
	if r.report.Unkept == UnkeptIntact && surveyFiles(r.unkept).differsFrom(r.firstSurvey) {
		r.report.Unkept = UnkeptChanged
		r.write()
	}
}
