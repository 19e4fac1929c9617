// This file tests that the default post-deployment watch period detects a version whose requests hang.

package services

import (
	"net/http"
	"sync"
	"testing"

	"github.com/stretchr/testify/require"

	"github.com/forgeyard/forgeyard/roles/service/model"
	"github.com/forgeyard/forgeyard/testkit/sample"
)

func TestShipFailsForAVersionThatHangs(t *testing.T) {
	sample.Long(t)
	for name, c := range map[string]struct {
		visitedBefore bool
		answerAfter   string
		exit          int
		says          string
	}{
		"a page that was quick":        {true, "1h", 1, "was rolled back"},
		"an endpoint that is unknown":  {false, "1h", 1, "requests got no answer"},
		"long polls outlast the watch": {false, "50s", 0, passed},
	} {
		t.Run(name, func(t *testing.T) {
			inWorld(t, 1, func(t *testing.T, w *world) {
				w.set(func(s *model.Settings) { s.Rollout = model.Policy{} })
				old := w.try(good, model.Live).Version
				if c.visitedBefore {
					w.serve(old, w.Hosts...)
				}
				var visitors sync.WaitGroup
				ci := w.withToken("ci", "--ship", production)
				ci.answered = func(*http.Request) error {
					if h := w.environment().Hosts[0]; h.Watching && h.Version != old {
						ci.answered = nil
						for range 40 {
							visitors.Go(func() { w.Hosts[0].Request(production) })
						}
					}
					return nil
				}
				ci.exits(c.exit, c.says, w.shipping("run: [serve, answer-after="+c.answerAfter+"]"+probed)...)
				require.Nil(t, ci.answered, "the visitors have come")
				visitors.Wait()
				if c.exit != 0 {
					w.serve(old, w.Hosts...)
				}
			})
		})
	}
}
