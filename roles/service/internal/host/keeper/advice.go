// This file gives advice for failures that are caused by how a host runs a service, and that the service's output does
// not explain.

package keeper

import (
	"regexp"
	"slices"
)

var (
	cannotBind  = regexp.MustCompile(`(?i)(bind|listen).*(permission denied|EACCES)|EACCES.*(bind|listen)`)
	cannotWrite = regexp.MustCompile(`(?i)permission denied|EACCES|read-only file system`)
	noAccount   = regexp.MustCompile(
		`(?i)cannot find name for user|no user exists for uid|uid not found|unknown user|uv_os_get_passwd|getpwuid|does not exist in the passwd`)
	notFirst  = regexp.MustCompile(`(?i)\b(only|must|not)\b.*\b(pid|process) 1\b`)
	contended = regexp.MustCompile(`(?i)\block|flock|already in use|EADDRINUSE|resource temporarily unavailable|already running`)
)

// withAdvice looks for known problems in a failed command's last lines of output, and appends a line of advice
// if it finds one. Pass true for "beside" if the service's previous process was still running at the same time.
func withAdvice(lines []string, beside bool) []string {
	has := func(pattern *regexp.Regexp) bool { return slices.ContainsFunc(lines, pattern.MatchString) }
	switch {
	case has(notFirst):
		return append(lines, "== advice: this image's init system must be process 1, which is Forgeyard's own by default. Add `init: false` to service.yaml")
	case has(cannotBind):
		return append(lines,
			"== advice: only root may listen on a port below 1024. Listen on $PORT, or for an image name that port in service.yaml, like `port: 80`")
	case has(noAccount):
		return append(lines,
			"== advice: with --users, the service's user id has no account. Create one on the host and give it the data folder: chown -R NAME: $FORGEYARD_DATA")
	case has(cannotWrite):
		return append(lines, "== advice: with --users, a service writes only to $FORGEYARD_DATA and to the folders that service.yaml names, "+
			"like `writable: [tmp]`, or `volumes` for files that must last")
	case beside && has(contended):
		return append(lines,
			"== advice: the old process still runs beside the new one. If they share a lock or a fixed port, add `switch: stop-first` to service.yaml")
	}
	return lines
}
