// Command push is a hook module. It starts a run for each push webhook in the format of GitHub, Gitea or GitLab.
package main

import (
	"cmp"
	"encoding/json"
	"strings"

	"github.com/forgeyard/forgeyard/roles/deploy/guest"
)

type push struct {
	Ref        string `json:"ref"`
	After      string `json:"after"`
	Repository struct {
		FullName string `json:"full_name"`
	} `json:"repository"`
	Project struct { // GitLab
		Path string `json:"path_with_namespace"`
	} `json:"project"`
}

func init() { guest.Hook(respond) }

func main() {}

func respond(d guest.Delivery) guest.Response {
	event := cmp.Or(d.Headers["x-github-event"], d.Headers["x-gitea-event"], d.Headers["x-gitlab-event"], "push")
	if event != "push" && event != "Push Hook" {
		return guest.Response{Message: "ignored: " + event + " is not a push"}
	}
	var p push
	if json.Unmarshal(d.Body, &p) != nil || p.Ref == "" || p.After == "" {
		return guest.Response{Status: 400, Message: "a push needs ref and after"}
	}
	branch, isBranch := strings.CutPrefix(p.Ref, "refs/heads/")
	// A deleted branch has a commit of zeros. Only GitHub also says "deleted".
	if !isBranch || strings.Trim(p.After, "0") == "" {
		return guest.Response{Message: "ignored: no branch has a new commit"}
	}
	// Values from the request reach the shell as variables, never as part of the script.
	return guest.Response{Message: "building " + branch, Run: &guest.Run{
		Name: "push-" + p.After[:min(len(p.After), 12)],
		Jobs: []guest.Job{{
			Name:  "build",
			Env:   map[string]string{"REPOSITORY": cmp.Or(p.Repository.FullName, p.Project.Path), "BRANCH": branch, "COMMIT": p.After},
			Steps: []guest.Step{{Argv: []string{"sh", "-c", `echo "building $REPOSITORY $BRANCH at $COMMIT"`}}},
		}},
	}}
}
