// This file tests messages that are posted to an actor while it is being spawned.

package actors

import (
	"log/slog"
	"sync"
	"testing"
	"testing/synctest"
	"time"

	"github.com/asynkron/protoactor-go/actor"
	"github.com/stretchr/testify/require"
)

// invoker is a fake actor behind a mailbox.
type invoker struct {
	mu   sync.Mutex
	seen []any
}

func (i *invoker) InvokeSystemMessage(msg any) { i.InvokeUserMessage(msg) }
func (i *invoker) InvokeUserMessage(msg any) {
	i.mu.Lock()
	defer i.mu.Unlock()
	i.seen = append(i.seen, msg)
}
func (*invoker) EscalateFailure(any, any) {}

// protoactor registers an actor's name before its mailbox is ready. A message sent in that window must
// not cause a panic, and must be handled after the Started message.
func TestActorReceivesStartedBeforeMessagesSentDuringSpawn(t *testing.T) {
	synctest.Test(t, func(t *testing.T) {
		s := &System{cfg: Config{Now: time.Now}, log: slog.New(slog.DiscardHandler)}
		m, actorSide := newMailbox(s, &record{}), &invoker{}
		var senders sync.WaitGroup
		senders.Go(func() { m.PostUserMessage(&tick{}) })
		senders.Go(func() { m.PostSystemMessage(&actor.Stop{}) })
		synctest.Wait()
		m.RegisterHandlers(actorSide, actor.NewDefaultDispatcher(300))
		synctest.Wait()
		m.PostSystemMessage(&actor.Started{})
		m.Start()
		senders.Wait()
		synctest.Wait()
		require.Len(t, actorSide.seen, 3)
		require.IsType(t, &actor.Started{}, actorSide.seen[0])
	})
}
