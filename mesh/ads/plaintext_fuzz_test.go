package ads

import (
	"strings"
	"testing"
)

// No other text in a log hides a plaintext client, and the report counts every entry.
func FuzzRead(f *testing.F) {
	const sender = `{"direction":"inbound","chain":"plain","client":"10.0.0.1:1","server":"10.0.0.2:80"}` + "\n"
	for _, seed := range []string{
		"[pod/a] " + sender, sender[:40],
		`{"direction":"inbound","chain":"mtls-80","downstream_peer_uri_san":"spiffe://a"}`,
	} {
		f.Add(seed)
	}
	f.Fuzz(func(t *testing.T, log string) {
		var s PlaintextScanner
		entries, err := s.Read(strings.NewReader(sender + log))
		if err != nil {
			return
		}
		r, err := s.Report()
		if err != nil || len(r.Senders) == 0 {
			t.Fatalf("got %+v, %v", r, err)
		}
		for _, one := range r.Senders {
			entries -= one.Entries
		}
		if entries != r.MTLS {
			t.Errorf("%d entries are not in the report", entries-r.MTLS)
		}
	})
}
