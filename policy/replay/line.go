package replay

import (
	"bytes"
	"regexp"
	"strings"

	"github.com/chancery-project/chancery/health/enforcement"
)

// This file tells a proxy's access-log entries from everything else that `kubectl logs` prints.

// Kind says whether a line is to be replayed.
type Kind int

// The kinds of lines.
const (
	// Entry is an entry of an access log, which may be damaged.
	Entry Kind = iota
	// Doubtful is an entry in a format with few fields, or garbage, or another container's output.
	Doubtful
	// Skipped is a message of a proxy or of Chancery, or an entry about something that policies do not decide.
	Skipped
)

// Line is a line of a log. Unless it is Skipped, it has a Record or an Err.
type Line struct {
	Kind   Kind
	Record *Record
	Err    error
	// Configured is set if a proxy that the agent configures has written it. None of that proxy's entries is Doubtful.
	Configured bool
}

var (
	// kubectlPrefix matches what --prefix and --timestamps add.
	kubectlPrefix = regexp.MustCompile(`^(\[pod/[^] ]+\] )?(\d{4}-\d\d-\d\dT[\d:.]+(Z|[+-]\d\d:\d\d)( |$))?`)
	// message matches the start of a message of Chancery, of Envoy, of Istio's agent or of kubectl.
	message = regexp.MustCompile(`^(time=\S+ level=|\{"time":"[^"]+","level":"[A-Z]+","msg":|` +
		`\[[\d-]+ [\d:.]+\]\[\d+\]\[\w+\]|\S+Z\t[a-z]+\t|Defaulted container )`)
	// textEntry matches the start of an entry in one of the text formats.
	textEntry = regexp.MustCompile(`^\[\d{4}-\d\d-\d\dT[\d:.]+Z\] "`)
	// envoyField matches a name that an application's own log is unlikely to have. The last one ends the lines of the
	// proxies that the agent configures, so it shows a line that has lost its start.
	envoyField = regexp.MustCompile(`"(response_flags|response_code_details|connection_termination_details|` +
		`downstream_[a-z_]+|upstream_host|upstream_transport_failure_reason)":|"workload":"[^"]*"\}$`)
)

// ReadLine classifies and parses a line as `kubectl logs` prints it.
func ReadLine(text []byte) Line {
	text = bytes.TrimSpace(text)
	text = text[len(kubectlPrefix.Find(text)):]
	if len(text) == 0 || message.Match(text) {
		return Line{Kind: Skipped}
	}
	var l Line
	fields, err := decode(text)
	if err != nil {
		l.Record, l.Err = Parse(text)
		if !bytes.HasPrefix(text, []byte(`{"`)) && !textEntry.Match(text) && !envoyField.Match(text) {
			l.Kind = Doubtful
		}
		return l
	}
	direction := fields["direction"]
	l.Configured = fields["start_time"] != nil && (direction == "inbound" || direction == "outbound")
	if (l.Configured && (direction == "outbound" || !isEntry(fields))) || isRevoked(fields) {
		l.Kind = Skipped
		return l
	}
	if !l.Configured && !envoyField.Match(text) {
		l.Kind = Doubtful
	}
	l.Record, l.Err = recordOf(fields)
	return l
}

// isRevoked reports whether an entry is that of a revoked caller's denial, which no policy would change.
func isRevoked(fields map[string]any) bool {
	text := func(name string) string { s, _ := fields[name].(string); return s }
	details := text("response_code_details") + text("connection_termination_details")
	return strings.HasSuffix(text("revoked"), "revoked") || strings.Contains(details, "["+enforcement.RevokedPolicy+"]")
}
