package cluster

import (
	"cmp"
	"fmt"
	"os"
	"path/filepath"
	"regexp"
	"slices"
	"strings"
	"testing"
	"time"

	"github.com/chancery-project/chancery/test/process"
)

const clock = "15:04:05.000"

// logLine is a line that a container printed.
type logLine struct {
	at           time.Time
	source, text string
}

var (
	warning = regexp.MustCompile(`(?i)\b(warn|warning|error|critical|panic|fatal)\b`)
	// stamp matches the time that a program prints itself, which would take up the width of the summary.
	stamp = regexp.MustCompile(`^time=\S+ |"time":"[^"]*",|^\[\d{4}-[^]]*\]\[\d+\]`)
)

// reportFailure prints the pod logs of all nodes around the first lost request of a failed test, or else those of its
// last step. The most relevant lines are repeated at the end of the test run.
func (n *node) reportFailure() {
	destroyed := n.on(1).console == nil
	// A parent test fails with its subtests, which have reported.
	if !n.Failed() || destroyed || (n.T == n.owner && n.reported) {
		return
	}
	n.reported = true
	from := n.stepStarted
	at := time.Now()
	if lost := n.failedAt.Swap(nil); lost != nil {
		from = lost.Add(-time.Minute)
		at = *lost
	}
	var lines []logLine
	for _, h := range n.hosts {
		lines = append(lines, podLogs(h.name(), n.disk(h)+"/log/kept", from, at.Add(5*time.Second))...)
	}
	out, _ := n.on(1).try(`set +e; kubectl --request-timeout 10s get pods -A -o wide
		kubectl --request-timeout 10s events -A --types=Warning | tail -15; tail -n 5 /var/log/node/*.log | cut -c-300`)
	n.Log(out)
	n.Logf("pod logs:\n%s", excerpt(lines, at, 25, 400))
	process.LogSummary(n, "pod logs around "+at.UTC().Format(clock)+":\n"+excerpt(lines, at, 5, 30))
}

// podLogs reads the lines of a period from the kubelet's directories NAMESPACE_POD_UID/CONTAINER.
func podLogs(node, dir string, from, to time.Time) []logLine {
	return containerLogs(node, dir+"/*/*", from, to)
}

// containerLogs reads only the containers' directories that match a pattern.
func containerLogs(node, pattern string, from, to time.Time) (lines []logLine) {
	files, _ := filepath.Glob(pattern + "/*.log")
	for _, file := range files {
		container := filepath.Dir(file)
		pod := strings.Split(filepath.Base(filepath.Dir(container)), "_")[1]
		source := fmt.Sprintf("%s %s/%s", node, pod, filepath.Base(container))
		data, err := os.ReadFile(file)
		if err != nil {
			lines = append(lines, logLine{to, source, "error: " + err.Error()})
		}
		for line := range strings.Lines(string(data)) {
			fields := strings.SplitN(strings.TrimSpace(line), " ", 4) // time, stream, flags, text
			at, err := time.Parse(time.RFC3339Nano, fields[0])
			if err == nil && len(fields) == 4 && !at.Before(from) && !at.After(to) {
				lines = append(lines, logLine{at, source, stamp.ReplaceAllString(fields[3], "")})
			}
		}
	}
	return lines
}

// excerpt formats a limited number of lines in the order of time. It prefers warnings, and then lines close to at.
func excerpt(lines []logLine, at time.Time, perSource, total int) string {
	var warnings, others, chosen []logLine
	for _, l := range slices.SortedStableFunc(slices.Values(lines), func(a, b logLine) int {
		return cmp.Compare(a.at.Sub(at).Abs(), b.at.Sub(at).Abs())
	}) {
		if warning.MatchString(l.text) {
			warnings = append(warnings, l)
		} else {
			others = append(others, l)
		}
	}
	count := map[string]int{}
	seen := map[string]bool{}
	for _, l := range slices.Concat(warnings, others) {
		if len(chosen) < total && count[l.source] < perSource && !seen[l.source+l.text] {
			chosen = append(chosen, l)
			count[l.source]++
			seen[l.source+l.text] = true
		}
	}
	slices.SortStableFunc(chosen, func(a, b logLine) int { return a.at.Compare(b.at) })
	var text strings.Builder
	for _, l := range chosen {
		fmt.Fprintf(&text, "%s %s: %.450s\n", l.at.UTC().Format(clock), l.source, l.text)
	}
	return text.String()
}

func TestFailureExcerpt(t *testing.T) {
	dir := t.TempDir()
	for file, log := range map[string]string{
		"chancery_chancery-0_uid/server/0.log": `2026-01-01T09:00:00Z stderr F level=ERROR msg=before
2026-01-01T10:00:01Z stderr F time=2026-01-01T10:00:01Z level=WARN msg=cause
2026-01-01T10:00:20Z stderr F level=INFO msg=far
2026-01-01T10:00:29Z stderr F level=INFO msg=near
2026-01-01T10:02:00Z stderr F level=ERROR msg=after
`,
		"demo_web_uid/envoy/1.log": `2026-01-01T10:00:28Z stderr F repeated
2026-01-01T10:00:31Z stderr F repeated
2026-01-01T10:0`,
	} {
		file = filepath.Join(dir, file)
		if err := os.MkdirAll(filepath.Dir(file), 0o700); err != nil {
			t.Fatal(err)
		}
		if err := os.WriteFile(file, []byte(log), 0o600); err != nil {
			t.Fatal(err)
		}
	}
	at := time.Date(2026, 1, 1, 10, 0, 30, 0, time.UTC)
	const want = `10:00:01.000 n2 chancery-0/server: level=WARN msg=cause
10:00:29.000 n2 chancery-0/server: level=INFO msg=near
10:00:31.000 n2 web/envoy: repeated
`
	if got := excerpt(podLogs("n2", dir, at.Add(-time.Minute), at.Add(time.Minute)), at, 2, 10); got != want {
		t.Errorf("got\n%swant\n%s", got, want)
	}
}
