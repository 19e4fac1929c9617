// Package joblog turns a job's log into what a page shows: numbered lines with colours, steps, the place of the failure
// and the hits of a search. It reads a log as a stream and never holds all of it.
package joblog

import (
	"bytes"
	"io"
	"regexp"
	"slices"
	"sort"
	"sync"
)

// Source writes a job's log to w, from the byte offset up to the log's current end. If a write fails, it stops and returns that error.
type Source func(offset int64, w io.Writer) error

// Step is a named step of the job, from the line that announces it to the next step.
type Step struct {
	Name        string
	First, Last int // line numbers, from 1
}

// mark is the byte offset at which a line begins.
type mark struct {
	line   int
	offset int64
}

// Outline is a snapshot of a log's index.
type Outline struct {
	Size    int64 // bytes
	Lines   int   // Lines includes an unfinished last line.
	Steps   []Step
	Failure int // the first line of the last step that reports a failed test, or 0
	marks   []mark
}

// Index indexes the lines and steps of a job log as the log grows. It is safe for concurrent use.
type Index struct {
	mu      sync.Mutex
	outline Outline  // Its field Lines counts only the lines that have ended.
	coming  []string // the job's steps whose headings have not appeared in the log yet
	head    []byte   // the beginning of the unfinished line
}

// NewIndex makes the index of a log whose job has steps of these names. Output that announces any other step is treated
// as ordinary text.
func NewIndex(steps []string) *Index {
	return &Index{coming: steps, outline: Outline{marks: []mark{{line: 1}}}}
}

// Update extends the index to cover the log's new data. It reads nothing if the index already covers
// `size` bytes. After an error, the next call resumes where this one stopped.
func (x *Index) Update(read Source, size int64) (o Outline, err error) {
	x.mu.Lock()
	defer x.mu.Unlock()
	if x.outline.Size < size {
		err = read(x.outline.Size, writerFunc(x.add))
	}
	o = x.outline
	if len(x.head) > 0 {
		o.Lines++
	}
	o.Steps = slices.Clone(o.Steps)
	for i, last := len(o.Steps)-1, o.Lines; i >= 0; i-- {
		o.Steps[i].Last, last = last, o.Steps[i].First-1
	}
	return o, err
}

// writerFunc adapts a function to io.Writer. The function consumes all of its input or fails.
type writerFunc func([]byte) error

func (f writerFunc) Write(p []byte) (int, error) { return len(p), f(p) }

// maxHead is how much of a line that spans two writes is examined, in bytes.
const maxHead = 4 << 10

var newline = []byte{'\n'}

func (x *Index) add(p []byte) error {
	keep := func(part []byte) { x.head = append(x.head, part[:min(len(part), maxHead-len(x.head))]...) }
	first, last := bytes.IndexByte(p, '\n'), bytes.LastIndexByte(p, '\n')
	if first >= 0 {
		keep(p[:first])
		x.scan(append(x.head, '\n'))
		x.scan(p[first+1 : last+1])
		x.head = x.head[:0]
		x.outline.marks = append(x.outline.marks, mark{x.outline.Lines + 1, x.outline.Size + int64(last) + 1})
	}
	keep(p[last+1:])
	x.outline.Size += int64(len(p))
	return nil
}

// stepPrefix marks the start of a step in a job's log. It may appear in the middle of a line, if the
// previous step's output did not end with a newline.
const stepPrefix = "== step "

// failedTest matches the failure messages of the test runners of Go, Python, JavaScript, Rust and Java. It does not match "0 FAILED".
var failedTest = regexp.MustCompile(`(^|[^0] |[^\w ]|\d0 )FAIL(ED|URE)?($|[^\w:=]|: *($|[^0 ]))`)

// scan adds a block of log text to the index. The block must consist of complete lines.
func (x *Index) scan(lines []byte) {
	o := &x.outline
	from := 0 // where the last step's output begins
	eachLineWith(lines, stepPrefix, func(start, end int) bool {
		_, name, _ := bytes.Cut(lines[start:end], []byte(stepPrefix))
		if i := slices.Index(x.coming, string(name)); i >= 0 {
			o.Steps = append(o.Steps, Step{Name: x.coming[i], First: o.Lines + 1 + bytes.Count(lines[:start], newline)})
			x.coming, o.Failure, from = x.coming[i+1:], 0, end
		}
		return len(x.coming) > 0
	})
	if o.Failure == 0 {
		eachLineWith(lines[from:], "FAIL", func(start, end int) bool {
			if failedTest.Match(appendVisible(nil, lines[from+start:from+min(end, start+maxHead)])) {
				o.Failure = o.Lines + 1 + bytes.Count(lines[:from+start], newline)
			}
			return o.Failure == 0
		})
	}
	o.Lines += bytes.Count(lines, newline)
}

// eachLineWith calls the function found with the offsets of each line that contains text. It stops when found returns false.
func eachLineWith(lines []byte, text string, found func(start, end int) bool) {
	for at, wanted := 0, []byte(text); at < len(lines); {
		i := bytes.Index(lines[at:], wanted)
		if i < 0 {
			return
		}
		start, end := at+bytes.LastIndexByte(lines[at:at+i], '\n')+1, len(lines)
		if n := bytes.IndexByte(lines[at+i:], '\n'); n >= 0 {
			end = at + i + n
		}
		at = end + 1
		if !found(start, end) {
			return
		}
	}
}

// before returns the nearest index entry at or before the given line. An entry maps a line number to its byte offset.
func (o Outline) before(line int) mark {
	return o.marks[max(0, sort.Search(len(o.marks), func(i int) bool { return o.marks[i].line > line })-1)]
}
