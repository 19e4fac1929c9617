// This file follows a log from one timeline to the next, which begins with each failover.

package pglog

import (
	"context"
	"fmt"
	"slices"
	"strings"

	"github.com/jackc/pglogrepl"
)

// firstTimeline is the timeline of a server that was never promoted. It has no history file.
const firstTimeline = 1

// lineage has the starts of some timelines, of which each descends from those with lower numbers.
type lineage []object

// endOf returns the position at which a later timeline branches off, or everything.
func (l lineage) endOf(timeline int32) Position {
	end := everything
	for _, b := range l {
		if b.timeline > timeline {
			end = min(end, b.start)
		}
	}
	return end
}

// at returns the start of the timeline that has the byte at a position.
func (l lineage) at(p Position) object {
	found := object{timeline: firstTimeline}
	for _, b := range l {
		if b.start <= p && b.timeline > found.timeline {
			found = b
		}
	}
	return found
}

// parseLineage reads the history file of a timeline. Each line names an ancestor, and where that has ended.
func parseLineage(timeline int32, file string) (l lineage, err error) {
	for line := range strings.Lines(file) {
		fields := strings.Fields(line)
		if len(fields) < 2 || strings.HasPrefix(fields[0], "#") {
			continue
		}
		var ancestor int32
		var end Position
		if _, err := fmt.Sscan(fields[0], &ancestor); err != nil || end.Scan(fields[1]) != nil {
			return nil, fmt.Errorf("the history of the timeline %d has the line %.80q", timeline, line)
		}
		if len(l) > 0 {
			l[len(l)-1].timeline = ancestor
		}
		l = append(l, object{start: end, end: end, time: noTime, timeline: timeline})
	}
	return l, nil
}

func (s *stream) historyFile(ctx context.Context, timeline int32) ([]byte, error) {
	if timeline == firstTimeline {
		return nil, nil
	}
	found, err := pglogrepl.TimelineHistory(ctx, s.conn, timeline)
	return found.Content, err
}

// follow finds the end of the stored log that a server on a timeline continues, and returns the start of the timeline
// there. A former primary may have sent more than its successor has got, and that part is not continued.
//
// A timeline's start is stored after all of the log before it, because it voids a piece that reaches beyond it.
func (s *stream) follow(ctx context.Context, timeline int32) (branch object, err error) {
	file, err := s.historyFile(ctx, timeline)
	if err != nil {
		return branch, err
	}
	own, err := parseLineage(timeline, string(file))
	if err != nil {
		return branch, err
	}
	stored, err := s.shelf.list(ctx, branches, 0, nil)
	if err != nil {
		return branch, err
	}
	isIn := func(l lineage, b object) bool {
		return slices.ContainsFunc(l, func(other object) bool { return other.name() == b.name() })
	}
	if slices.ContainsFunc(stored, func(b object) bool { return !isIn(own, b) }) {
		return branch, errDiverged
	}
	if s.tail.end == 0 || s.tail.end > own.endOf(s.tail.timeline) {
		found, err := s.findTail(ctx, own)
		if err != nil {
			return branch, err
		}
		*s.tail = found
	}
	branch = own.at(s.tail.end)
	if branch.timeline != firstTimeline && !isIn(stored, branch) {
		if file, err = s.historyFile(ctx, branch.timeline); err == nil {
			err = s.shelf.put(ctx, s.History.Key, branches, branch, file)
		}
	}
	s.tail.timeline, s.until = branch.timeline, own.endOf(branch.timeline)
	return branch, err
}
