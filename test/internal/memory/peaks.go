// Package memory measures how much memory a process has needed, on Linux.
package memory

import (
	"fmt"
	"os"
	"strings"
)

// Peaks measures processes without the pages of their programs. How many of those are resident depends on the page
// cache, and the kernel may drop some after the peak. So Peaks keeps the most that it has seen, in KiB by process ID.
type Peaks map[int]int

// MiB returns the most memory that a running process has had.
func (p Peaks) MiB(pid int) (int, error) {
	status, err := os.ReadFile(fmt.Sprintf("/proc/%d/status", pid))
	if err != nil {
		return 0, err
	}
	var peak, program int
	for field, kiB := range map[string]*int{"VmHWM": &peak, "RssFile": &program} {
		_, rest, _ := strings.Cut(string(status), field+":")
		if _, err := fmt.Sscan(rest, kiB); err != nil {
			return 0, fmt.Errorf("reading %s of process %d: %w", field, pid, err)
		}
	}
	p[pid] = max(p[pid], program)
	return (peak - p[pid]) >> 10, nil
}
