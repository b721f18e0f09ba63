package cli

import (
	"fmt"
	"io"

	"github.com/chancery-project/chancery/internal/collect"
	"github.com/chancery-project/chancery/internal/process"
)

// Table is a header, followed by rows with as many cells.
type Table [][]string

// Add adds a row. Its cells may be untrusted.
func (t *Table) Add(cells ...any) {
	*t = append(*t, collect.Map(cells, func(cell any) string { return process.Printable(fmt.Sprint(cell)) }))
}

// Print aligns the columns. Those that do not fit a terminal continue on the next line, in the same place in each row.
func (t Table) Print(out io.Writer) error {
	const gap, indent = 2, 4
	widths := make([]int, len(t[0]))
	for _, row := range t {
		for i, cell := range row {
			widths[i] = max(widths[i], columns(cell))
		}
	}
	terminal, limit, _ := Terminal(out)
	for _, row := range t {
		lines := []string{row[0]}
		end := widths[0] // of the previous column
		for i := 1; i < len(row); i++ {
			start := end + gap
			if terminal != nil && start+widths[i] > limit {
				lines = append(lines, "")
				start = max(0, min(indent, limit-widths[i]))
			}
			lines[len(lines)-1] = fmt.Sprintf("%-*s%s", start, lines[len(lines)-1], row[i])
			end = start + widths[i]
		}
		for _, line := range lines {
			if err := PrintWrapped(out, line, indent); err != nil {
				return err
			}
		}
	}
	return nil
}
