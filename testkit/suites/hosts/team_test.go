// This file has the part of TestOneServerByTheGuide in which CI jobs and a colleague work from another machine.

//go:build hosts

package hosts

import (
	"regexp"
	"strings"

	"github.com/stretchr/testify/require"
	"go.yaml.in/yaml/v3"
)

const (
	// likeABrowser is a shell line that limits the trusted CAs to the test lab's stand-in for a public CA, as a visitor's browser would have it.
	likeABrowser  = "export SSL_CERT_FILE=/srv/share/visitors.crt SSL_CERT_DIR=/nonexistent\n"
	colleagueAsks = likeABrowser + "forgeyard env status shop/production"
)

func (s *oneServer) teamGuide(heading string) string {
	return s.inLab.Replace(s.manual("team", heading, "sh"))
}

// nameConsole gives the console a public domain name, and checks that the firewall still blocks the daemon's port 7480.
func (s *oneServer) nameConsole() {
	command := s.teamGuide("Give the console a name")
	require.Contains(s.t, s.run(command), "https://"+serverName)
	s.requireHarmless(command)
	s.outside.run("if curl -sk -m 2 https://" + serverName + ":7480/livez; then exit 1; fi")
}

// renameConsole sets the console's domain name to the name of the new server, as the output of the restore advises.
func (s *oneServer) renameConsole(restoreOutput string) {
	require.Contains(s.t, restoreOutput, "settings.ron still names "+serverName)
	s.run("sed -i s/" + serverName + "/" + s.name + "/ fleet/settings.ron; forgeyard fleet apply")
	s.outside.await("curl -sSf -m 20 --cacert /srv/share/visitors.crt https://" + s.name + "/livez")
}

// workAsColleague plays a colleague who signs in from another machine, ships a new version and rolls
// it back. The version "first" is live again when it returns.
func (s *oneServer) workAsColleague() {
	steps := s.teamGuide("On a laptop")
	advice := s.run(s.teamGuide("A token for each person") + "sudo install -m 644 colleague.token /srv/share")
	require.Contains(s.t, advice, commandsOf(steps)[0])
	does := func(script string) string { return s.outside.run(likeABrowser + script) }
	link := regexp.MustCompile(`https://\S+/console/signin\S+`).FindString(does("cp /srv/share/colleague.token /srv/share/service.yaml .\n" + steps))
	require.True(s.t, strings.HasPrefix(link, "https://"+serverName+"/"), link)
	require.Contains(s.t, does("curl -sSfL -b /dev/null --cacert /srv/share/visitors.crt '"+link+"'"), "shop/production")

	s.root(outside, s.build("colleague")+"podman save -q -o /srv/share/colleague.tar localhost/shop:ci; chmod 644 /srv/share/colleague.tar")
	does("forgeyard ship shop/production --image /srv/share/colleague.tar")
	require.Equal(s.t, "colleague\n", s.outside.run(visit+"/up"))
	require.Equal(s.t, "42\n", does("echo 'echo $((6 * 7))' | forgeyard env exec -i shop/production -- sh 2>/dev/null"))
	does("forgeyard env logs shop/production\nforgeyard env rollback shop/production --wait")
	require.Equal(s.t, "first\n", s.outside.run(visit+"/up"))
	does("forgeyard env var set shop/production LOG_LEVEL=debug\nforgeyard env exec shop/production -- sh -c 'test $LOG_LEVEL = debug'")
	s.outside.refuses(likeABrowser+"forgeyard env exec db/production -- true", "FY-AUTH-006")
}

// githubJob generates the GitHub Actions job as the guide describes, and returns the commands that follow its build step. gitlabJob
// does the same for GitLab. The job connects to the given daemons on port 7480, or to the console's public domain if none are given.
func (s *oneServer) githubJob(daemons ...string) string {
	var workflow struct {
		Jobs map[string]struct {
			Steps []struct {
				Run string
				Env map[string]string
			}
		}
	}
	require.NoError(s.t, yaml.Unmarshal(s.jobFile("GitHub Actions", ".github/workflows/ship.yml", daemons), &workflow))
	step := workflow.Jobs["ship"].Steps[2]
	return jobVariables(step.Env["FORGEYARD_ENDPOINTS"], daemons) + step.Run
}

func (s *oneServer) gitlabJob(daemons ...string) string {
	var jobs map[string]struct {
		Variables map[string]string
		Script    []string
	}
	require.NoError(s.t, yaml.Unmarshal(s.jobFile("GitLab CI", ".gitlab-ci.yml", daemons), &jobs))
	return jobVariables(jobs["ship"].Variables["FORGEYARD_ENDPOINTS"], daemons) + strings.Join(jobs["ship"].Script[1:], "\n")
}

// jobVariables returns shell commands that export the variables that a CI job needs to call the fleet:
// the API endpoints, a token and the CA certificates.
func jobVariables(endpoints string, daemons []string) string {
	variables := "export FORGEYARD_ENDPOINTS=" + endpoints + " FORGEYARD_TOKEN=$(cat /srv/share/shop-ci.token)\n"
	if len(daemons) > 0 {
		return variables + "export FORGEYARD_CA_BASE64=$(base64 -w0 /srv/share/api-ca.crt)\n"
	}
	return variables + likeABrowser + "export CURL_CA_BUNDLE=$SSL_CERT_FILE\n"
}

func (s *oneServer) jobFile(heading, file string, daemons []string) []byte {
	recipe := s.manual("ci", heading, "sh")
	if len(daemons) > 0 {
		recipe = strings.Replace(recipe, "--console "+serverName, "--server "+strings.Join(daemons, " --server "), 1)
	}
	return []byte(s.root(outside, "cd $(mktemp -d); {\n"+recipe+"} >/dev/null; cat "+file))
}

// runJob simulates a CI job. It builds the given version, ships it by running script, and checks that the site serves that version.
func (s *oneServer) runJob(version, script string) {
	s.root(outside, s.build(version))
	s.ship(script)
	require.Equal(s.t, version+"\n", s.outside.run(visit+"/up"))
}

// ship runs a CI job whose image has already been built.
func (s *oneServer) ship(script string) {
	s.t.Log(s.root(outside, "cd $(mktemp -d); cp /srv/share/service.yaml .\n"+script))
}
