// This file implements forgeyard actors --tree: it prints each actor below its supervisor, and shows only notable details.

package clustercmd

import (
	"cmp"
	"fmt"
	"strings"
	"time"

	"github.com/forgeyard/forgeyard/cluster/model"
	"github.com/forgeyard/forgeyard/cmd/forgeyard/cli/internal/shell"
)

func drawActorTree(p *shell.Painter, f model.Forest) {
	listed, children := map[string]bool{}, map[string][]model.ActorInfo{}
	for _, i := range f.Actors {
		listed[i.Path], children[i.Parent] = true, append(children[i.Parent], i)
	}
	var draw func(i model.ActorInfo, name, indent string)
	draw = func(i model.ActorInfo, name, indent string) {
		p.Line("%s", strings.TrimRight(name+"  "+actorNotes(i, f.ObservedAt), " "))
		for n, child := range children[i.Path] {
			branch, below := "├─ ", "│  "
			if n == len(children[i.Path])-1 {
				branch, below = "└─ ", "   "
			}
			draw(child, indent+branch+cmp.Or(child.Key, strings.TrimPrefix(child.Path, i.Path+"/")), indent+below)
		}
	}
	for _, i := range f.Actors {
		if !listed[i.Parent] { // An actor without a listed parent is the root, or the top of the subtree that --path selects.
			draw(i, i.Path, "")
		}
	}
}

func actorNotes(i model.ActorInfo, now time.Time) string {
	var notes []string
	switch {
	case i.State != "running":
		notes = append(notes, i.State)
	case i.Kind == model.KindRole:
		notes = append(notes, "epoch "+epochText(i), cmp.Or(guardText(i), "starting"))
	case i.Kind == model.KindWorker:
		notes = append(notes, "running for "+shell.Span(max(1, now.Sub(i.StartedAt).Milliseconds())))
	}
	if i.MailboxDepth > 0 {
		notes = append(notes, fmt.Sprintf("mailbox: %d", i.MailboxDepth))
	}
	if i.Restarts > 0 {
		notes = append(notes, fmt.Sprintf("restarts: %d", i.Restarts))
	}
	if i.Failures > 1 {
		notes = append(notes, fmt.Sprintf("failures in a row: %d", i.Failures))
	}
	if i.LastFailure != "" {
		notes = append(notes, "last failure: "+strings.Join(strings.Fields(i.LastFailure), " "))
	}
	if notes == nil {
		return ""
	}
	return "(" + strings.Join(notes, ", ") + ")"
}
