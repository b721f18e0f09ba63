package ads

import (
	"bufio"
	"bytes"
	"cmp"
	"encoding/json"
	"errors"
	"fmt"
	"io"
	"maps"
	"net/netip"
	"regexp"
	"slices"
	"strings"
	"time"

	"github.com/chancery-project/chancery/internal/clock"
	"github.com/chancery-project/chancery/internal/infile"
	"github.com/chancery-project/chancery/internal/text"
)

// This file finds the clients that do not use mesh mTLS, in the access logs of proxies that the agent configures.

const (
	maxLine    = 1 << 20
	maxSenders = 100_000
)

// Values of the field "event" in the lines for connections that a proxy did not accept.
const (
	EventRefused         = "refused" // by STRICT
	EventHandshakeFailed = "handshake_failed"
	EventDropped         = "dropped" // during the inspection; see inspection.go
)

// PlaintextSender is a client that reached a port of a workload without mesh mTLS, or tried to.
type PlaintextSender struct {
	Workload string     `json:"workload"`
	Port     uint16     `json:"port"`
	Client   netip.Addr `json:"client"`
	Entries  int        `json:"entries"`
	// Refused counts those of the Entries that STRICT refused.
	Refused int `json:"refused"`
	// Last is when its latest request or connection began.
	Last time.Time `json:"last,omitzero"`
}

// PlaintextReport is the result of reading logs.
type PlaintextReport struct {
	Senders []PlaintextSender `json:"senders"`
	// Workloads are those with inbound traffic in the logs. The report says nothing about others.
	Workloads []string `json:"workloads"`
	// MTLS counts the entries of clients with an identity.
	MTLS int `json:"mtlsEntries"`
	// Damaged counts the lines that seem to be inbound entries but cannot be read.
	Damaged int `json:"damagedLines"`
}

// PlaintextScanner collects entries. The zero value is ready.
type PlaintextScanner struct {
	senders       map[PlaintextSender]*PlaintextSender // by workload, port and client
	workloads     map[string]bool
	mtls, damaged int
}

type accessLogEntry struct {
	Direction string    `json:"direction"`
	Namespace string    `json:"namespace"`
	Workload  string    `json:"workload"`
	Chain     string    `json:"chain"`
	Start     time.Time `json:"start_time"`
	Peer      string    `json:"downstream_peer_uri_san"`
	Remote    string    `json:"downstream_direct_remote_address"`
	Local     string    `json:"downstream_local_address"`
	Details   string    `json:"response_code_details"`
	// An open or refused connection has these instead.
	Event  string `json:"event"`
	Client string `json:"client"`
	Server string `json:"server"`
}

// strictRule is how Envoy names the rule that denies plaintext requests on connections from before STRICT.
var strictRule = regexp.MustCompile(`-peerauthentication\[[^]]*]-strict`)

// Read adds a log, and returns the number of its inbound entries. It skips other lines, such as Envoy's own log, and
// prefixes such as those of `kubectl logs --prefix --timestamps`.
func (s *PlaintextScanner) Read(r io.Reader) (entries int, err error) {
	if s.senders == nil {
		s.senders = map[PlaintextSender]*PlaintextSender{}
		s.workloads = map[string]bool{}
	}
	lines := bufio.NewScanner(infile.TextReader(r))
	lines.Buffer(nil, maxLine)
	for lines.Scan() {
		if s.add(lines.Bytes()) {
			entries++
		}
		if len(s.senders) > maxSenders {
			return entries, fmt.Errorf("more than %d plaintext senders; read fewer logs at once", maxSenders)
		}
	}
	if errors.Is(lines.Err(), bufio.ErrTooLong) {
		return entries, fmt.Errorf("a line is longer than %d bytes; this is not an access log", maxLine)
	}
	return entries, lines.Err()
}

// add counts one line, and reports whether it is an inbound entry.
func (s *PlaintextScanner) add(line []byte) bool {
	start := bytes.IndexByte(line, '{')
	if start < 0 || !bytes.Contains(line, []byte(`"chain"`)) {
		return false
	}
	var e accessLogEntry
	if json.Unmarshal(line[start:], &e) != nil {
		s.damaged++
		return false
	}
	if e.Direction != "inbound" || e.Event == EventHandshakeFailed || e.Event == EventDropped {
		return false
	}
	workload := e.Namespace + "/" + e.Workload
	if strings.HasPrefix(e.Chain, "mtls-") && e.Event != EventRefused {
		if !strings.HasPrefix(e.Peer, "spiffe://") {
			return false // a failed handshake, which has a line of its own
		}
		s.mtls++
		s.workloads[workload] = true
		return true
	}
	client, clientErr := netip.ParseAddrPort(cmp.Or(e.Remote, e.Client))
	server, serverErr := netip.ParseAddrPort(cmp.Or(e.Local, e.Server))
	if clientErr != nil || serverErr != nil {
		s.damaged++
		return false
	}
	key := PlaintextSender{Workload: workload, Port: server.Port(), Client: client.Addr().Unmap()}
	sender := s.senders[key]
	if sender == nil {
		sender = new(key)
		s.senders[key] = sender
	}
	if e.Event == EventRefused || strictRule.MatchString(e.Details) {
		sender.Refused++
	}
	sender.Entries++
	sender.Last = clock.Later(sender.Last, e.Start)
	s.workloads[workload] = true
	return true
}

// Report returns what was read. It is an error if no sender was found and the logs do not show that there is none.
func (s *PlaintextScanner) Report() (*PlaintextReport, error) {
	r := &PlaintextReport{
		Senders: []PlaintextSender{}, Workloads: slices.Sorted(maps.Keys(s.workloads)), MTLS: s.mtls, Damaged: s.damaged,
	}
	for _, sender := range s.senders {
		r.Senders = append(r.Senders, *sender)
	}
	slices.SortFunc(r.Senders, func(a, b PlaintextSender) int {
		return cmp.Or(cmp.Compare(a.Workload, b.Workload), cmp.Compare(a.Port, b.Port), a.Client.Compare(b.Client))
	})
	switch {
	case len(r.Senders) > 0: // the senders that were found are certain, even if other lines are damaged
	case s.damaged > 0:
		return nil, fmt.Errorf("%s damaged, and could hide a plaintext client",
			text.Phrase(s.damaged, "access log line is", "access log lines are"))
	case s.mtls == 0:
		return nil, errors.New("the input has no inbound requests or connections, so it shows nothing; " +
			"pass the output of the receiving pods' Envoys")
	}
	return r, nil
}
