// This file tests that the command line and the console say what a promotion will do in the channel's followers.

package services

import (
	"net/http"
	"testing"

	"github.com/stretchr/testify/require"

	"github.com/forgeyard/forgeyard/roles/service/model"
	"github.com/forgeyard/forgeyard/testkit/sample"
)

func TestPromotionSaysThatItsFollowerWillRefuse(t *testing.T) {
	sample.Long(t)
	inWorld(t, 1, func(t *testing.T, w *world) {
		w.follow(func(*model.Settings) {})
		person := w.withToken("alice", "--permission", "cluster.read,env.read,env.deploy,release.read,release.promote")
		person.typed = "y\n"
		script := &pipeline{w: w, admin: true}
		promote := func(version string) []string {
			return []string{"release", "promote", "shop", version, "--to", "stable"}
		}
		plan := func(action string, fields ...string) string {
			return textOf(w.browser().open(action, append(fields, "project", "shop", "channel", "stable")...).page)
		}

		t.Log("in a terminal, a promotion waits for the rollout")
		first, second, third := w.release(good), w.release(good), w.release(good)
		for _, version := range []string{first, second, third} {
			require.Contains(t, plan("promote", "version", version), "and then deploys "+version)
			person.exits(0, "Published", promote(version)...)
			require.Equal(t, version, answer(w.Hosts[2]))
		}

		t.Log("a repeated rollback goes further back, and is its person's")
		for _, version := range []string{second, first} {
			require.Contains(t, plan("rollback-channel"), "back to "+version+"?")
			person.exits(0, "Published", "release", "rollback", "shop/stable")
			require.Equal(t, version, answer(w.Hosts[2]))
		}
		person.exits(1, "only those that have failed", "release", "rollback", "shop/stable")
		script.exits(0, " by alice", "env", "status", production)
		script.exits(0, production+": by alice", "release", "show", "shop", third)
		history := textOf(w.browse(consolePage+"?tab=history", nil))
		require.Regexp(t, "rollback to "+first+" .{0,30} by alice", history)
		require.NotRegexp(t, "by follow|service:", history)

		t.Log("a version that was rolled back")
		refusal := "will refuse " + third + ": " + third + " was rolled back before"
		require.Contains(t, plan("promote", "version", third), refusal)
		require.NotContains(t, plan("promote", "version", third), "then deploys")
		require.Contains(t, person.exits(1, refusal, promote(third)...), "ended as refused")
		require.Contains(t, plan("rollback-channel"), "back to "+first+"?")
		w.via.Call(http.MethodPost, "/v1/channels/shop/stable", map[string]int{"approvals": 1}, nil)
		person.exits(0, "somebody else runs", promote(second)...)
		var list struct{ Promotions []struct{ ID string } }
		w.via.Call(http.MethodGet, "/v1/channels/shop/stable", nil, &list)
		require.Contains(t, plan("approve", "promotion", list.Promotions[0].ID), "will refuse "+second)

		t.Log("in a terminal, a rollout is waited for")
		broken := w.release("run: [serve]\nbefore: [false]")
		person.exits(1, "FY-SVC-010", "env", "deploy", production, broken)
		person.exits(0, "to follow it", "env", "deploy", production, broken, "--detach")
		person.exits(0, "", "env", "stop", production)
		require.Empty(t, w.Hosts[0].Running(production))
		require.Contains(t, plan("approve", "promotion", list.Promotions[0].ID), "it is stopped")
	})
}
