// This file tests that the command line and the console call a shipped version by its name.

package services

import (
	"net/http"
	"strings"
	"testing"

	"github.com/stretchr/testify/require"

	"github.com/forgeyard/forgeyard/cmd/forgeyard/cli"
	release "github.com/forgeyard/forgeyard/roles/release/model"
	"github.com/forgeyard/forgeyard/roles/service/model"
	"github.com/forgeyard/forgeyard/testkit/sample"
)

// ofCommit returns a pipeline that ships a commit with the given subject.
func (p *pipeline) ofCommit(digit, subject string) *pipeline {
	environ := []string{"CI_COMMIT_SHA=" + strings.Repeat(digit, 40), "CI_COMMIT_TITLE=" + subject}
	return &pipeline{w: p.w, token: p.token, admin: p.admin, environ: environ}
}

func TestCommandsCallAVersionByItsSubjectExceptForScripts(t *testing.T) {
	sample.Long(t)
	inWorld(t, 1, func(t *testing.T, w *world) {
		ci := w.withToken("ci", "--ship", production)
		out := ci.ofCommit("a", "Open the shop").exits(0, passed, w.shipping(good)...)
		hash := w.environment().Live.Version
		first := "Open the shop (" + hash + ")"
		require.Contains(t, out, "release shop "+first+" has")
		require.Contains(t, out, first+" "+passed)
		require.Contains(t, out, "live  "+production+"  deploy "+first)

		out = ci.ofCommit("b", "Add coupons").exits(1, "was rolled back to "+first, w.shipping(diesLate)...)
		require.Regexp(t, `Add coupons \([0-9a-f]{12}\) has failed its watch`, out)
		w.serve(hash, w.Hosts...)

		ci.exits(0, first+", revision", "env", "status", production)
		ci.exits(0, first, "env", "list")
		ci.exits(0, "rollback "+first, "env", "receipt", production)
		out = ci.exits(0, "Open the shop ("+hash+", aaaaaaa)", "env", "history", production)
		require.Contains(t, out, "Add coupons (")

		for _, format := range []string{"json", "yaml", "name"} {
			for _, command := range []string{"status", "history"} {
				require.NotContains(t, ci.exits(0, "", "env", command, production, "-o", format), "Open the shop")
			}
		}

		t.Log("a restart keeps the name of what runs, and a long subject does not push a table's columns out")
		w.decide(model.Restart, "")
		ci.exits(0, "restart "+first, "env", "receipt", production)
		long := strings.Repeat("x", 150)
		ci.ofCommit("c", long).exits(0, long[:71]+"… (", w.shipping(good)...)
		require.NotContains(t, ci.exits(0, long[:23]+"… (", "env", "history", production), long[:24])
		ci.exits(0, long[:71], "env", "history", production, "-o", "wide")

		t.Log("a token that may not read releases gets the hash")
		reader := w.withToken("reader", "--permission", "env.read:shop")
		require.NotContains(t, reader.exits(0, hash, "env", "history", production), "Open the shop")
	})
}

func TestConsoleNamesVersionsOnThePagesOfAPromotion(t *testing.T) {
	sample.Long(t)
	inWorld(t, 1, func(t *testing.T, w *world) {
		w.follow(unwatched)
		ci := &pipeline{w: w}
		ci.ofCommit("a", "Open the <b>shop").exits(0, passed, w.shipping(good)...)
		first := "Open the &lt;b&gt;shop (" + w.environment().Live.Version + ")"
		w.via.Call(http.MethodPost, "/v1/channels/shop/stable", release.ChannelRequest{Approvals: new(1)}, nil)
		ci.ofCommit("b", "Add coupons").exits(cli.ExitUnknown, "approval", w.shipping(good, "--timeout", "5s")...)
		var history release.History
		w.via.Call(http.MethodGet, "/v1/channels/shop/stable", nil, &history)
		id, second := history.Channel.InFlight, "Add coupons ("+history.Promotions[0].Version+")"

		require.Contains(t, w.browse("/console/promotions/"+id, nil), second+" to the channel stable")
		list := w.browse("/console/releases", nil)
		require.Regexp(t, `shop Add coupons <span class="hash">\w+</span> to the channel stable`, list)
		require.Contains(t, list, "from "+first)
		require.NotContains(t, list, "<b>")
		require.Contains(t, w.press("approve", "promotion", id).page, "Approve shop "+second)
		require.Contains(t, w.press("reject", "promotion", id).page, "the channel keeps "+first)
	})
}

func TestAdviceAfterARollbackNamesVersionsButKeepsItsCommand(t *testing.T) {
	sample.Long(t)
	inWorld(t, 1, func(t *testing.T, w *world) {
		s := w.openShop()
		ship := func(digit, subject, service string) string {
			job := append([]string{"ship", storefront}, w.shipping(service)[2:]...)
			s.admin.ofCommit(digit, subject).exits(0, passed, job...)
			return subject + " (" + s.status().Live.Version + ")"
		}
		working := ship("a", "Open the shop", good)
		hash := s.status().Live.Version
		bad := ship("b", "Drop a column", "before: [true]\n"+good)
		out := s.admin.exits(0, "the migration of "+bad+" is not undone", "env", "rollback", storefront, "--wait")
		require.Contains(t, out, "and runs "+working)
		require.Regexp(t, `(?m)forgeyard env undo `+storefront+`( --to `+hash+`)?$`, out)
	})
}
