// Command benchtable copies the output of `go test -bench` and ends it with one table of the main figures and their goals.
package main

import (
	"bufio"
	"flag"
	"fmt"
	"io"
	"os"
	"regexp"
	"slices"
	"strconv"
	"strings"
	"text/tabwriter"
)

func main() {
	measured := flag.Bool("measured", false, "leave out the rows that were not measured")
	flag.Parse()
	results, err := read(io.TeeReader(os.Stdin, os.Stdout))
	if err == nil {
		fmt.Println()
		compare(results)
		shown := slices.DeleteFunc(slices.Clone(rows), func(r row) bool { _, ok := results[r.metric]; return *measured && !ok })
		err = write(os.Stdout, shown, results)
	}
	if err != nil {
		fmt.Fprintln(os.Stderr, "benchtable:", err)
		os.Exit(1)
	}
}

// metric names one figure that a benchmark reports.
type metric struct{ benchmark, unit string }

// resultLine matches a benchmark's result line, and captures its name without the CPU count, and the text after the number of iterations.
var resultLine = regexp.MustCompile(`^Benchmark(\S+?)(?:-\d+)?\s+\d+\s+(.+)$`)

func read(r io.Reader) (map[metric]float64, error) {
	results := map[metric]float64{}
	lines := bufio.NewScanner(r)
	lines.Buffer(nil, 1<<24)
	for lines.Scan() {
		m := resultLine.FindStringSubmatch(lines.Text())
		if m == nil {
			continue
		}
		for fields := strings.Fields(m[2]); len(fields) >= 2; fields = fields[2:] {
			if v, err := strconv.ParseFloat(fields[0], 64); err == nil {
				results[metric{m[1], fields[1]}] = v
			}
		}
	}
	return results, lines.Err()
}

// compare adds the ratios of figures that two benchmarks have measured.
func compare(results map[metric]float64) {
	for name, of := range ratios {
		if a, b := results[of[0]], results[of[1]]; a > 0 && b > 0 {
			results[name] = a / b
		}
	}
}

func write(w io.Writer, rows []row, results map[metric]float64) error {
	table := tabwriter.NewWriter(w, 0, 0, 2, ' ', 0)
	fmt.Fprintln(table, "figure\tmeasured\tgoal")
	for _, r := range rows {
		v, ok := results[r.metric]
		measured, verdict := number(v)+r.suffix, r.goal.verdict(v)
		if !ok {
			measured, verdict = "not measured", ""
		}
		fmt.Fprintf(table, "%s\t%s\t%s\n", r.title, measured, strings.TrimSpace(r.goal.text(r.suffix)+"  "+verdict))
	}
	return table.Flush()
}

func number(v float64) string {
	switch {
	case v >= 100:
		return fmt.Sprintf("%.0f", v)
	case v >= 10:
		return fmt.Sprintf("%.1f", v)
	}
	return fmt.Sprintf("%.2f", v)
}
