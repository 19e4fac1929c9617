// This file reads a log in pages. Each call does a bounded amount of work, and returns a cursor from which the next one
// continues.
//
// A search first goes backwards, to find the oldest line that it is to return, and then forwards.

package output

import (
	"bytes"
	"cmp"
	"context"
	"fmt"
	"math"
	"regexp"
	"slices"
	"strings"
	"time"
	"unicode/utf8"

	"github.com/forgeyard/forgeyard/roles/service/internal/wire"
	"github.com/forgeyard/forgeyard/roles/service/model"
)

const (
	// blockSize is how much is read at once. It is more than the longest line.
	blockSize = 256 << 10
	// scanBytes and scanTime limit one call of Search, so that it returns long before the daemon's request times out.
	scanBytes, scanTime = 256 << 20, 500 * time.Millisecond
	// disorder is how far out of order a search expects a log's timestamps to be at most. Timestamps go backwards when the clock is corrected.
	disorder = time.Minute
	// allLines is the number of lines that a search without a limit wants.
	allLines = math.MaxInt32
)

// Page is a part of a search's result.
type Page struct {
	Text string
	Next string // the cursor from which to continue the search
	More bool   // true if existing lines remain to be searched; if false, Next continues with newly written lines
	Note string // a remark about missing lines, if any
}

// cursor is the state of a search.
type cursor struct {
	at     int64 // the log position at which the search continues
	wanted int64 // the number of lines still to find while searching backwards, and 0 afterwards
	oldest int64 // the position of the oldest match so far
	end    int64 // the position at which the search stops; 0 means that it follows the log
}

func (c cursor) String() string { return fmt.Sprintf("%x.%x.%x.%x", c.at, c.wanted, c.oldest, c.end) }

// filter selects the lines that match a query.
type filter struct {
	model.LogQuery
	since, until, stopAt string
	grep                 *regexp.Regexp
	sieve                sieve
	// otherProcess is what lies between the time and the text of the last line that had another process than the query.
	// Most lines repeat it, so they need no parsing.
	otherProcess []byte
}

func newFilter(q model.LogQuery) (f filter, err error) {
	f.LogQuery = q
	if !q.Since.IsZero() {
		f.since, f.stopAt = q.Since.UTC().Format(model.LogTime), q.Since.Add(-disorder).UTC().Format(model.LogTime)
	}
	if !q.Until.IsZero() {
		f.until = q.Until.UTC().Format(model.LogTime)
	}
	if q.Grep != "" {
		f.grep, err = regexp.Compile(q.Grep)
		f.sieve = newSieve(q.Grep)
	}
	return f, err
}

func timeOf(line []byte) []byte {
	line = bytes.TrimPrefix(line, []byte(`{"time":"`))
	return line[:min(len(line), len(model.LogTime))]
}

func (f *filter) matches(line []byte) bool {
	behindTime := line[min(len(line), len(model.LogTime)):]
	if len(f.otherProcess) > 0 && bytes.HasPrefix(behindTime, f.otherProcess) {
		return false
	}
	if at := timeOf(line); string(at) < f.since || f.until != "" && string(at) > f.until {
		return false
	}
	if f.grep == nil && f.Process == "" {
		return true
	}
	process, text := "", strings.TrimSuffix(string(line), "\n")
	if !f.Requests {
		_, _, process, text = model.SplitLogLine(text)
	}
	if name, _, _ := strings.Cut(process, "."); f.Process != "" && f.Process != process && f.Process != name && (process != "" || f.Process != model.Web) {
		f.otherProcess = append(f.otherProcess[:0], behindTime[:bytes.IndexByte(behindTime, '\t')+1]...)
		return false
	}
	return f.grep == nil || f.grep.MatchString(withoutColours(text))
}

// Search returns the next page of the last n lines that match a query, or of all matching lines if n is 0.
// The parameter after is "" for the first page, and then the Next of the previous page.
func (l *Log) Search(q model.LogQuery, n int, after string) (Page, error) {
	return l.SearchUpTo(wire.MaxLogBytes, q, n, after)
}

// SearchUpTo is like Search with pages of so many bytes.
func (l *Log) SearchUpTo(pageSize int, q model.LogQuery, n int, after string) (Page, error) {
	f, err := newFilter(q)
	if err != nil {
		return Page{}, err
	}
	s := search{snapshot: l.snapshot(), filter: f, deadline: time.Now().Add(scanTime), pageSize: pageSize}
	defer s.close()
	if after == "" {
		s.begin(n)
	} else if _, err := fmt.Sscanf(after, "%x.%x.%x.%x", &s.at, &s.wanted, &s.oldest, &s.cursor.end); err != nil || s.at > s.snapshot.end() {
		s.cursor = cursor{at: s.began} // Start over, because the cursor comes from an earlier keeper, or the log has been deleted since.
	}
	if err := s.backwards(); err != nil {
		return Page{}, err
	}
	if s.wanted == 0 {
		err = s.forwards()
	}
	s.page.Text, s.page.Next = s.text.String(), s.cursor.String()
	if !utf8.ValidString(s.page.Text) { // This check is ten times as quick as the repair.
		s.page.Text = strings.ToValidUTF8(s.page.Text, "?")
	}
	s.page.More = s.cursor.end != 0 || s.at < s.snapshot.end() && after != "" && s.spent()
	return s.page, err
}

// Await waits until the log has lines behind the cursor `after`, and reports whether it has.
func (l *Log) Await(ctx context.Context, after string) bool {
	var at int64
	_, _ = fmt.Sscanf(after, "%x.", &at) // A malformed cursor is at no end, and Search then starts over.
	select {
	case <-l.grownFrom(at):
		return true
	case <-ctx.Done():
		return false
	}
}

// Read returns the log lines that follow the cursor `after`. If the cursor is empty, it returns the
// last n lines, limited to one page. It serves daemons that do not paginate.
func (l *Log) Read(n int, after string) (Page, error) {
	if after == "" {
		s := search{snapshot: l.snapshot(), deadline: time.Now().Add(time.Hour), fit: true}
		s.begin(n)
		err := s.backwards()
		s.close()
		if err != nil {
			return Page{}, err
		}
		after = s.cursor.String()
	}
	page, err := l.Search(model.LogQuery{}, 0, after)
	var text strings.Builder
	if page.Note != "" {
		text.WriteString("== " + page.Note + "\n")
	}
	for _, line := range (model.HostLog{Text: page.Text}).Lines() {
		text.WriteString(line.String() + "\n")
	}
	return Page{Text: text.String(), Next: page.Next}, err
}

// search is one call of Search.
type search struct {
	snapshot
	filter
	cursor
	deadline time.Time
	pageSize int
	scanned  int
	block    []byte // the buffer of read
	starts   []int  // the buffer of candidates
	fit      bool   // fit stops a backward search once the matching lines fill one page of results.
	text     strings.Builder
	full     bool
	page     Page
}

func (s *search) spent() bool {
	return s.full || s.scanned >= scanBytes || time.Now().After(s.deadline)
}

// read returns a part of one segment, which is valid until the next call.
func (s *search) read(i int, from, to int64) ([]byte, error) {
	s.block = slices.Grow(s.block[:0], int(to-from))
	block := s.block[:to-from]
	s.scanned += len(block)
	if _, err := s.files[i].ReadAt(block, from-s.segments[i].start); err != nil {
		return nil, fmt.Errorf("a file of the log was changed by another program: %w", err)
	}
	return block, nil
}

func (s *search) backwards() error {
	first := "" // the timestamp of the oldest line seen so far
	for i := len(s.segments) - 1; s.wanted > 0 && !s.spent(); {
		if i < 0 {
			s.turn()
			if s.start() > 1 {
				s.page.Note = "the lines before " + cmp.Or(first, "these") + " are no longer kept"
			}
			break
		}
		part := s.segments[i]
		if s.at = min(s.at, part.end()); s.at <= part.start {
			i--
			continue
		}
		from := max(part.start, s.at-blockSize)
		block, err := s.read(i, from, s.at)
		if err != nil {
			return err
		}
		if cut := bytes.IndexByte(block, '\n') + 1; from > part.start && cut < len(block) { // Skip the first line, because its start is missing.
			block = block[cut:]
		}
		first = string(timeOf(block[:endOfLine(block, 0)]))
		s.countBack(block)
		if s.wanted > 0 && first < s.stopAt {
			s.turn()
		}
	}
	return nil
}

// candidates returns the offsets of the lines in a block that may match. They are valid until the next call.
func (s *search) candidates(block []byte) []int {
	s.starts = s.sieve.lines(s.starts[:0], block)
	return s.starts
}

// countBack counts the matches in the block that ends at the cursor, and turns the search once it has enough.
func (s *search) countBack(block []byte) {
	base := s.at - int64(len(block))
	if s.at = base; s.wanted == allLines && !s.fit { // Only the way forwards needs to look at the lines.
		s.oldest = base
		return
	}
	for _, start := range slices.Backward(s.candidates(block)) {
		line, at := block[start:endOfLine(block, start)], base+int64(start)
		if string(timeOf(line)) < s.stopAt || s.fit && s.cursor.end-at > wire.MaxLogBytes {
			s.turn()
			return
		}
		if !s.matches(line) {
			continue
		}
		s.oldest = at
		if s.wanted--; s.wanted == 0 {
			s.turn()
			return
		}
	}
}

// begin positions the cursor at the end of the log, to search backwards for the last n matching lines, or for all if n is 0.
func (s *search) begin(n int) {
	end := s.snapshot.end()
	s.cursor = cursor{at: end, wanted: int64(cmp.Or(n, allLines)), oldest: end, end: end}
}

// turn ends the backward search, and starts reading forwards from the oldest match.
func (s *search) turn() { s.cursor = cursor{at: s.oldest, end: s.cursor.end} }

func (s *search) forwards() error {
	limit := s.snapshot.end()
	if s.cursor.end != 0 {
		limit = min(limit, s.cursor.end)
	}
	for i := 0; s.at < limit && !s.spent(); {
		part := s.segments[i]
		if s.at < part.start {
			s.page.Note = fmt.Sprintf("%d bytes of the log were deleted before they could be read", part.start-s.at)
			s.at = part.start
		}
		if s.at >= part.end() || s.at >= limit {
			i++
			continue
		}
		block, err := s.read(i, s.at, min(s.at+blockSize, part.end(), limit))
		if err != nil {
			return err
		}
		if whole := bytes.LastIndexByte(block, '\n') + 1; whole > 0 {
			block = block[:whole]
		}
		s.at += int64(s.collect(block))
	}
	if s.at >= limit {
		s.cursor.end = 0
	}
	return nil
}

// collect adds the matches in a block to the page, and returns how many bytes it has dealt with.
func (s *search) collect(block []byte) int {
	for _, start := range s.candidates(block) {
		line := block[start:endOfLine(block, start)]
		if len(line) >= wire.MaxLogBytes || !s.matches(line) {
			continue
		}
		if s.full = s.text.Len()+len(line) > s.pageSize; s.full {
			return start
		}
		if s.text.Len() == 0 && s.sieve == nil {
			s.text.Grow(int(min(int64(s.pageSize), s.snapshot.end()-s.at)))
		}
		s.text.Write(bytes.TrimSuffix(line, []byte("\n")))
		s.text.WriteByte('\n')
	}
	return len(block)
}
