// This file tests `forgeyard ship` in CI jobs that are rerun or run late. It also tests shipping a release without deploying it.

package services

import (
	"fmt"
	"net/http"
	"strings"
	"sync"
	"testing"

	"github.com/stretchr/testify/require"

	"github.com/forgeyard/forgeyard/cmd/forgeyard/cli"
	"github.com/forgeyard/forgeyard/roles/service/model"
	"github.com/forgeyard/forgeyard/testkit/sample"
)

var commitA, commitB, commitC = strings.Repeat("a", 40), strings.Repeat("b", 40), strings.Repeat("c", 40)

// inGitLab returns a copy of the simulated CI pipeline that has the environment variables of a GitLab job.
func (p *pipeline) inGitLab(number int, commit string) *pipeline {
	return &pipeline{w: p.w, token: p.token, environ: []string{
		"CI_COMMIT_SHA=" + commit, fmt.Sprint("CI_PIPELINE_ID=", number), "CI_PROJECT_URL=https://git.example.org/shop", "CI_COMMIT_TITLE=Change the cart",
	}}
}

// directlyAndByChannel runs a test with an environment that follows no channel, and with one that does.
func directlyAndByChannel(t *testing.T, test func(t *testing.T, w *world, ci *pipeline)) {
	for _, way := range []string{"directly", "by channel"} {
		t.Run(way, func(t *testing.T) {
			inWorld(t, 1, func(t *testing.T, w *world) {
				if way == "by channel" {
					w.follow(func(*model.Settings) {})
				}
				test(t, w, w.withToken("ci", "--ship", production))
				require.NotZero(t, w.count(`SELECT count(*) FROM coordination.audit WHERE action = 'release.create'`))
				require.Zero(t, w.count(`SELECT count(*) FROM coordination.audit WHERE outcome = 'refused' AND detail LIKE '%FY-AUTH%'`))
			})
		})
	}
}

func TestShipRefusesARebuildOfARolledBackCommit(t *testing.T) {
	sample.Long(t)
	directlyAndByChannel(t, func(t *testing.T, w *world, ci *pipeline) {
		admin := &pipeline{w: w, admin: true}
		ci.inGitLab(1, commitA).exits(0, passed, w.shipping(good, "--version", "first")...)
		bad := ci.inGitLab(2, commitB)
		bad.exits(0, passed, w.shipping(good, "--version", "second")...)
		admin.exits(0, "first", "env", "rollback", production, "--wait")
		bad.uploaded = 0
		bad.exits(1, "commit bbbbbbb was rolled back", w.shipping(good)...)
		require.Zero(t, bad.uploaded)
		w.serve("first", w.Hosts...)
		ci.exits(0, "second (bbbbbbb)", "env", "history", production)
		require.Equal(t, 1, w.count(`SELECT count(*) FROM forge.notifications
			WHERE message->>'kind' = 'rollout.rolled_back' AND message->>'commit' = $1 AND message->>'title' = 'Change the cart'`, commitB))

		t.Log("a person brings the commit back, and then deploys an older release")
		admin.exits(0, passed, "env", "deploy", production, "second", "--wait-for-watch")
		bad.exits(0, passed, w.shipping(good)...)
		admin.exits(0, passed, "env", "deploy", production, "first", "--wait-for-watch")
		bad.exits(1, "FY-REL-016", w.shipping(good)...)
		bad.exits(0, passed, w.shipping(good, "--commit", "none")...)

		t.Log("the watch rolls a commit back")
		ci.exits(1, "was rolled back to", w.shipping(diesLate, "--commit", commitC)...)
		ci.exits(1, "commit ccccccc was rolled back", w.shipping(diesLate, "--commit", commitC)...)
	})
}

func TestShipRefusesASupersededCIRun(t *testing.T) {
	sample.Long(t)
	directlyAndByChannel(t, func(t *testing.T, w *world, ci *pipeline) {
		ci.inGitLab(10, commitB).exits(0, passed, w.shipping(good)...)
		ci.inGitLab(9, commitA).exits(1, "is older than pipeline 10", w.shipping(good)...)

		t.Log("the newer pipeline ships during the upload")
		slow := ci.inGitLab(11, commitA)
		slow.answered = func(r *http.Request) error {
			if r.URL.Path == "/v1/releases" {
				ci.inGitLab(12, commitC).exits(0, passed, w.shipping(good, "--version", "newest")...)
			}
			return nil
		}
		slow.exits(1, "is older than pipeline 12", w.shipping(good)...)
		w.serve("newest", w.Hosts...)
	})
}

func TestShipCreatesAReleaseWithoutDeployingIt(t *testing.T) {
	inWorld(t, 1, func(t *testing.T, w *world) {
		creator := w.withToken("creator", "--permission", "env.read:shop,release.read:shop,release.create:shop")
		job := w.shipping(good, "--version", "7")
		creator.exits(cli.ExitDenied, "lacks env.deploy", job...)
		creator.exits(0, "nothing was deployed", append(job, "--no-deploy")...)
		creator.exits(0, "release/shop/7", append(job, "--no-deploy", "-o", "name")...)
		require.Zero(t, w.rolloutCount())
		(&pipeline{w: w}).exits(0, "exists already", job...)
		require.Zero(t, w.count(`SELECT count(*) FROM coordination.audit WHERE outcome = 'refused'`))
	})
}

func TestKeptImageNeitherAdmitsAnOlderPipelineNorReplacesANewerImage(t *testing.T) {
	sample.Long(t)
	directlyAndByChannel(t, func(t *testing.T, w *world, ci *pipeline) {
		ci.inGitLab(10, commitB).exits(0, passed, w.shipping(good, "--image", "127.0.0.1:5000/shop:10")...)
		ci.exits(0, passed, w.shipping(good, "--keep-image")...)
		ci.inGitLab(9, commitA).exits(1, "FY-REL-016", w.shipping(good, "--image", "127.0.0.1:5000/shop:9")...)

		t.Log("a pipeline ships after the command's own check")
		admin := &pipeline{w: w, admin: true, answered: func(r *http.Request) error {
			if r.URL.Path == "/v1/releases" {
				ci.inGitLab(11, commitC).exits(0, passed, w.shipping(good, "--image", "127.0.0.1:5000/shop:11", "--version", "newest")...)
			}
			return nil
		}}
		admin.exits(1, "version newest is replacing", w.shipping(good, "--keep-image")...)
		w.serve("newest", w.Hosts...)
	})
}

func TestNewerOfTwoSimultaneousPipelinesWins(t *testing.T) {
	sample.Long(t)
	inWorld(t, 1, func(t *testing.T, w *world) {
		for round := range 6 {
			var ready, finished sync.WaitGroup
			ready.Add(2)
			for number := 2*round + 1; number <= 2*round+2; number++ {
				ci := (&pipeline{w: w}).inGitLab(number, fmt.Sprintf("%040d", number))
				meet := sync.OnceFunc(func() { ready.Done(); ready.Wait() })
				ci.answered = func(r *http.Request) error {
					if r.URL.Path == envPath+"/rollouts" { // The request for the rollout comes next.
						meet()
					}
					return nil
				}
				job := w.shipping(good, "--version", fmt.Sprint("p", number))
				finished.Go(func() { ci.try(t.Context(), job...) })
			}
			finished.Wait()
			require.Equal(t, fmt.Sprint("p", 2*round+2), w.environment().Live.Version)
		}
	})
}
