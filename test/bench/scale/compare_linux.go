package main

import (
	"bytes"
	"fmt"
	"io"
	"os"
	"path/filepath"
	"strconv"
	"strings"

	"github.com/chancery-project/chancery/test/bench/internal/statistics"
)

// compare measures this code and the baseline in turns, and prints the median of each figure.
func compare() int {
	old := *baseline // empty with -template, whose baseline is this code without it
	if old != "" {
		if !strings.Contains(old, "/") {
			old = filepath.Join(os.Getenv("CHANCERY_TOOLS"), old, "chancery")
		}
		if _, err := os.Stat(old); err != nil {
			fmt.Fprintln(os.Stderr, "-baseline:", err)
			return 1
		}
		old = must(filepath.Abs(old))
	}
	var names []string
	figures := map[string]*[2][]float64{}
	for range *rounds {
		for i, binary := range []string{"", old} {
			var out bytes.Buffer
			variant := fmt.Sprint("-template=", *templated && i == 0)
			if code := isolate(binary, io.MultiWriter(os.Stdout, &out), variant); code != 0 {
				return code
			}
			lines := strings.Split(strings.TrimSpace(out.String()), "\n")
			for figure := range strings.FieldsSeq(lines[len(lines)-1]) {
				name, text, _ := strings.Cut(figure, "=")
				value, err := strconv.ParseFloat(text, 64)
				if err != nil {
					continue
				}
				if figures[name] == nil {
					figures[name] = new([2][]float64)
					names = append(names, name)
				}
				figures[name][i] = append(figures[name][i], value)
			}
		}
	}
	fmt.Printf("\n%-24s %10s %10s\n", fmt.Sprintf("median of %d", *rounds), "this code", "baseline")
	for _, name := range names {
		fmt.Printf("%-24s %10g %10g\n", name, statistics.Median(figures[name][0]), statistics.Median(figures[name][1]))
	}
	if peak := figures["server_peak_mib"]; *templated && statistics.Median(peak[0]) > 1.1*statistics.Median(peak[1]) {
		fmt.Println("FAILED: the template costs more than 10% of the server's memory")
		return 1
	}
	return 0
}
